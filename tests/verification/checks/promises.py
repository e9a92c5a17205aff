"""Checks that a leader honours the renewals, keep-alives and TTL changes that it acknowledged (L3, L4).

A client's safety margin hides a broken promise unless other faults coincide with it. These checks
detect it as soon as the offending command is applied on the leader that promised, in the same term.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from raftlock_wire.answers import Answer, LeaseAnswer, LeaseState
from raftlock_wire.effects import Effect
from raftlock_wire.requests import ChangeTtl, ExpireLock, ExpireSession, KeepAlive
from raftlock_wire.status import Status
from tests.verification.checks.invariants import Violation
from tests.verification.sim.world.node import SimNode

if TYPE_CHECKING:
    from raftlock.locks import Applied, LockTable
    from raftlock.locks.state_machine import Group
    from raftlock.replica.leader.read_index import Read, RenewItem
    from raftlock.replica.leases.deadlines import Deadlines

type Tenure = tuple[int, int, int]
"""(node, life, term)"""


class PromiseChecks:
    """Tracks until when, on its lease clock, the newest leader has promised each lease."""

    def __init__(self, nodes: Mapping[int, SimNode]) -> None:
        self._nodes = nodes
        self._tenure: Tenure = (0, 0, 0)
        self._until_us: dict[int, int] = {}
        """The promised time by token or negated session id, for the newest leader that promised anything."""

    def _enter(self, leases: Deadlines) -> bool:
        """Switch to the leader that owns `leases`. Return False if a newer leader has been seen."""
        for node in self._nodes.values():
            replica = node.replica
            if replica is not None and replica.leadership.leases is leases:
                tenure = (int(node.node_id), node.life, int(replica.raft.term))
                if tenure != self._tenure and tenure[2] > self._tenure[2]:
                    self._tenure = tenure
                    self._until_us = {}
                return tenure == self._tenure
        return False

    def renewed(self, leases: Deadlines, item: RenewItem, answer: LeaseAnswer) -> None:
        """Record the answer for one lease of a renewal."""
        if answer.status != Status.OK:
            return
        assert isinstance(answer, LeaseState)
        if answer.ttl_ms and self._enter(leases):
            self._promise(item.token, item.receipt_us + answer.ttl_ms * 1_000)

    def kept_alive(self, leases: Deadlines, table: LockTable, read: Read, answer: Answer) -> None:
        """Record the answer to a read, if it is a successful keep-alive."""
        request = read.request
        if type(request) is KeepAlive and answer.status == Status.OK and self._enter(leases):
            session = table.session(request.session)
            assert session is not None
            self._promise(-request.session, read.receipt_us + session.ttl_ms * 1_000)

    def _promise(self, key: int, until_us: int) -> None:
        self._until_us[key] = max(until_us, self._until_us.get(key, 0))

    def _is_promisers_table(self, table: LockTable) -> bool:
        node_id, life, term = self._tenure
        node = self._nodes.get(node_id)
        if node is None or node.life != life or node.replica is None:
            return False
        replica = node.replica
        return replica.table is table and replica.serving and replica.raft.term == term

    def applied(self, table: LockTable, groups: Sequence[Group], applied: Applied) -> None:
        """Record the TTL changes in an entry, and check its expiries against the promises."""
        if not groups or not self._is_promisers_table(table):
            return
        ended = {
            (group, position)
            for effect, group, position, *_ in applied.effects
            if effect in (Effect.ENDED, Effect.SESSION_ENDED, Effect.KEY_LEASE_ENDED)
        }
        for group, (_, _, *requests) in enumerate(groups):
            for position, request in enumerate(requests):
                if type(request) is ChangeTtl:
                    if applied.answers[group][position].status == Status.OK:
                        self._until_us[request.token] = table.stamp_us + request.ttl_ms * 1_000
                elif type(request) in (ExpireLock, ExpireSession) and (group, position) in ended:
                    self._check_expiry(request, table.stamp_us)

    def _check_expiry(self, expire: ExpireLock | ExpireSession, stamp_us: int) -> None:
        key = expire.token if isinstance(expire, ExpireLock) else -expire.session
        until_us = self._until_us.get(key, 0)
        if stamp_us < until_us:
            raise Violation(
                "promises kept",
                f"node {self._tenure[0]} applied {expire} at {stamp_us} us on its lease clock, "
                f"but had promised it until {until_us}",
            )
