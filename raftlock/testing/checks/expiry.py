"""When leases, offers, sessions and waits end: never early, and soon after their time (guarantees 3 and 4).

Deadlines are worked out from the model and from the frames that nodes receive and send. The leader's own timers are
not consulted, so a deadline that it sets wrongly shows, whether or not any client is harmed by it in this run.
"""

from bisect import bisect_left
from collections.abc import Container, Iterable
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from raftlock.replica import peer_messages
from raftlock.replica.leases.clock import STALL_US
from raftlock.replica.replica import Replica
from raftlock.testing.checks.invariants import Violation
from raftlock.testing.checks.leases import LATE_US, ROUNDING_US
from raftlock.testing.checks.model import Command, ModelChecks
from raftlock.testing.model import Request, State, Timer
from raftlock.testing.sim.profiles import RATE_SPREAD
from raftlock.testing.sim.world.node import SimNode
from raftlock.testing.sim.world.world import World
from raftlock_wire.codec import unpack
from raftlock_wire.messages import Op

OF_SESSION = frozenset({Op.KEEP_ALIVE, Op.ACQUIRE, Op.CANCEL})
"""Requests that may keep their session alive."""
CHORES = frozenset(
    {Op.EXPIRE_LOCK, Op.EXPIRE_SESSION, Op.WAIT_TIMEOUT, Op.SWEEP_SESSION, Op.SWEEP_RESOURCE}
)
SCAN_EVERY_US = 20_000
COMMIT_US_MAX = 15_000
"""A leader that takes longer to commit and apply an entry counts as held up. Without faults it takes about 2 ms."""

type Lease = tuple[int, int]
"""(token, rev), or (minus a session's id, 0)"""


@dataclass(slots=True, kw_only=True)
class Leadership:
    """What one serving leader has been through. Times are on its lease clock."""

    replica: Replica
    term: int
    held_up_us: int
    """When it last could not be expected to end anything on time."""
    awaited: tuple[int, int] = (0, 0)
    """An index of its log, and since when that has waited to be applied."""
    scanned_us: int = 0
    seen_us: dict[Timer, int] = field(default_factory=dict)
    """When it had applied the entry that started each timer."""
    renewed_us: dict[int, int] = field(default_factory=dict)
    """By token, or minus a session's id: when it last received something that may extend it."""


class ExpiryChecks:
    """The earliest and the latest end of every timer of the model."""

    def __init__(self, world: World, models: ModelChecks) -> None:
        self._world = world
        self._models = models
        self._renewed_us: dict[Lease, int] = {}
        """The real time at which the last renewal arrived that was answered OK."""
        self._expired: dict[Lease, tuple[Timer, int]] = {}
        self._leaderships: dict[int, Leadership] = {}
        self._chores_us: list[int] = []
        """The log times of the entries in which a leader ended or swept something."""

    # never early

    def applied(self, stamp_us: int, commands: Iterable[Command]) -> None:
        """Check what the newest entry, of this log time, has ended."""
        if any(command.request[0] in CHORES for command in commands):
            self._chores_us.append(stamp_us)
        for timer in self._models.model.expired:
            if stamp_us < timer.stamp_us + timer.length_ms * 1_000:
                raise Violation("never early", f"{timer} is ended at {stamp_us} us of log time")
            if timer.kind != "wait":
                lease = (-timer.key, 0) if timer.kind == "session" else (timer.key, timer.rev)
                self._expired[lease] = (timer, self._world.now_us)
                self._check_promise(lease)

    def renewed(self, token: int, rev: int, arrived_us: int) -> None:
        """Learn that a renewal was answered OK."""
        self._renewed_us[token, rev] = max(arrived_us, self._renewed_us.get((token, rev), 0))
        self._check_promise((token, rev))

    def kept_alive(self, session: int, arrived_us: int) -> None:
        """Learn that a keep-alive was answered OK."""
        self.renewed(-session, 0, arrived_us)

    def _check_promise(self, lease: Lease) -> None:
        if lease not in self._expired or lease not in self._renewed_us:
            return
        timer, ended_us = self._expired[lease]
        lasted_us = ended_us - self._renewed_us[lease]
        if lasted_us * (1 + RATE_SPREAD) + ROUNDING_US < timer.length_ms * 1_000:
            raise Violation(
                "never early", f"{timer} ends {lasted_us} us after a renewal that was answered OK"
            )

    # bounded late

    def forwarded(self, node: SimNode, payload: bytes) -> None:
        """Learn that a node has read what a follower forwards. The follower has checked the sessions."""
        if payload[1] == peer_messages.FORWARD:
            message: Any = peer_messages.decode(payload)
            for _, principal, _, frame in message[1]:
                self.arrived(node, principal, unpack(frame), None)

    def arrived(
        self,
        node: SimNode,
        principal: str,
        requests: Iterable[Request],
        attached: Container[int] | None,
    ) -> None:
        """Learn that a node has read requests. Only those that may extend something excuse a later end."""
        leadership = self._leaderships.get(node.node_id)
        if leadership is None or leadership.replica is not node.replica:
            return
        # The receipt is the clock's next reading, which is at most so much later.
        receipt_us = leadership.replica.clock.stamp_us + STALL_US
        states = self._models.states(leadership.replica.applied_index, self._models.index)
        for request in requests:
            if request[0] == Op.RENEW:
                for resource, token in request[2]:
                    grants = filter(None, [state.held(resource, token) for state in states])
                    if any(grant.principal == principal and not grant.ending for grant in grants):
                        leadership.renewed_us[token] = receipt_us
            elif request[0] in OF_SESSION and (attached is None or request[2] in attached):
                leadership.renewed_us[-request[2]] = receipt_us

    def after_turn(self, node: SimNode) -> None:
        """Check that a leader which nothing holds up has left nothing overdue."""
        replica = node.replica
        if replica is None or not replica.serving:
            self._leaderships.pop(node.node_id, None)
            return
        now_us, term = replica.clock.stamp_us, replica.raft.term
        leadership = self._leaderships.get(node.node_id)
        if leadership is None or leadership.replica is not replica or leadership.term != term:
            leadership = self._leaderships[node.node_id] = Leadership(
                replica=replica, term=term, held_up_us=now_us
            )
        if self._is_held_up(leadership, now_us):
            leadership.held_up_us = now_us
        if now_us >= leadership.scanned_us + SCAN_EVERY_US:
            leadership.scanned_us = now_us
            [state] = self._models.states(replica.applied_index, replica.applied_index)
            self._scan(leadership, state, now_us)

    @staticmethod
    def _is_held_up(leadership: Leadership, now_us: int) -> bool:
        """Return whether a leader lacks what guarantee 4 presumes: a prompt quorum and a writable disk."""
        replica = leadership.replica
        index, since_us = leadership.awaited
        # Nothing is proposed while the log is being written, be it only a seal.
        if replica.applied_index >= index and (
            replica.log_writer.since_us is None or index < replica.raft.last_index
        ):
            leadership.awaited = (replica.raft.last_index, now_us)
        elif now_us - since_us > COMMIT_US_MAX:
            return True
        # A new leader arms its timers in slices, which a run may have made tiny.
        arming = replica.leadership.leases.wants_turn
        return arming or replica.raft.transferring or not replica.log_writer.room

    def _backlog_us(self, since_us: int) -> int:
        """Return the time that went to ending things in one entry after another: a run may let an entry hold only one."""
        stamps = self._chores_us[bisect_left(self._chores_us, since_us) :]
        return sum(b - a for a, b in pairwise(stamps) if b - a <= 2 * COMMIT_US_MAX)

    def _scan(self, leadership: Leadership, state: State, now_us: int) -> None:
        seen = leadership.seen_us
        leadership.seen_us = {timer: seen.get(timer, now_us) for timer in state.timers()}
        for timer, seen_us in leadership.seen_us.items():
            if timer.kind == "logged lease":
                from_us = timer.stamp_us
            elif timer.kind in ("lease", "session"):
                key = timer.key if timer.kind == "lease" else -timer.key
                from_us = max(seen_us, leadership.renewed_us.get(key, 0))
            else:
                from_us = seen_us
            due_us = max(from_us + timer.length_ms * 1_000, seen_us, leadership.held_up_us)
            late_us = now_us - due_us - LATE_US
            if late_us > 0 and late_us > self._backlog_us(due_us):
                raise Violation(
                    "bounded late", f"{timer} has not ended {now_us - due_us} us after it was due"
                )
