"""Checks that a leader honours the renewals, keep-alives and TTL changes that it acknowledged (L3, L4).

A client's safety margin hides a broken promise unless other faults coincide with it. These checks
detect it as soon as the offending command is applied on the leader that promised, in the same term.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from raftlock.testing.checks.invariants import Violation
from raftlock.testing.sim.world.node import SimNode
from raftlock_wire.effects import Effect
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.locks import Applied, LockTable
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

    def renewed(self, leases: Deadlines, item: RenewItem, answer: tuple[Any, ...]) -> None:
        """Record the answer for one lease of a renewal."""
        if answer[0] == Status.OK and answer[3] and self._enter(leases):
            self._promise(item.token, item.receipt_us + answer[3] * 1_000)

    def kept_alive(
        self, leases: Deadlines, table: LockTable, read: Read, answer: tuple[Any, ...]
    ) -> None:
        """Record the answer to a read, if it is a successful keep-alive."""
        if read.request[0] == Op.KEEP_ALIVE and answer[1] == Status.OK and self._enter(leases):
            view = table.session(read.request[2])
            assert view is not None
            self._promise(-read.request[2], read.receipt_us + view.ttl_ms * 1_000)

    def _promise(self, key: int, until_us: int) -> None:
        self._until_us[key] = max(until_us, self._until_us.get(key, 0))

    def _is_promisers_table(self, table: LockTable) -> bool:
        node_id, life, term = self._tenure
        node = self._nodes.get(node_id)
        if node is None or node.life != life or node.replica is None:
            return False
        replica = node.replica
        return replica.table is table and replica.serving and replica.raft.term == term

    def changed(self, table: LockTable, request: tuple[Any, ...], answer: tuple[Any, ...]) -> None:
        """Record an applied command, if it is a successful TTL change."""
        if (
            request[0] == Op.CHANGE_TTL
            and answer[1] == Status.OK
            and self._is_promisers_table(table)
        ):
            self._until_us[request[3]] = table.stamp_us + request[4] * 1_000

    def applied(self, table: LockTable, groups: Sequence[Any], applied: Applied) -> None:
        """Check the expiries in an entry against the promises."""
        if not applied.effects or not self._is_promisers_table(table):
            return
        for effect, group, position, *_ in applied.effects:
            request = groups[group][2 + position]
            if (effect, request[0]) == (Effect.ENDED, Op.EXPIRE_LOCK):
                key = request[3]
            elif (effect, request[0]) == (Effect.SESSION_ENDED, Op.EXPIRE_SESSION):
                key = -request[2]
            else:
                continue
            until_us = self._until_us.get(key, 0)
            if table.stamp_us < until_us:
                raise Violation(
                    "promises kept",
                    f"node {self._tenure[0]} expired {request[2:]} at {table.stamp_us} us on its lease clock, "
                    f"but had promised it until {until_us}",
                )
