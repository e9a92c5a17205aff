"""Checks that leases, offers, sessions and waits never end early, nor much late (guarantees 3 and 4).

Deadlines are derived from the model and from the frames that nodes exchange, never from the
leader's own timers. A wrong deadline is thus detected even if it harms no client in this run.
"""

from bisect import bisect_left
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

from raftlock.replica.leases.clock import STALL_US
from raftlock.replica.replica import Replica
from raftlock_wire.messages import Op
from tests.verification.checks.claims import Holdings, Key
from tests.verification.checks.deadlocks import on_certain_cycles
from tests.verification.checks.frames import Sent, forwarded_in
from tests.verification.checks.invariants import Violation
from tests.verification.checks.leases import LATE_US, ROUNDING_US
from tests.verification.checks.model import Command, ModelChecks
from tests.verification.model import State, Timer
from tests.verification.sim.profiles import RATE_SPREAD
from tests.verification.sim.world.node import SimNode
from tests.verification.sim.world.world import World

SESSION_OPS = frozenset({Op.KEEP_ALIVE, Op.ACQUIRE, Op.ACQUIRE_CLAIMS, Op.CANCEL})
"""Requests that may keep their session alive."""
EXPIRY_OPS = frozenset(
    {Op.EXPIRE_LOCK, Op.EXPIRE_SESSION, Op.WAIT_TIMEOUT, Op.SWEEP_SESSION, Op.SWEEP_RESOURCE}
)
SCAN_EVERY_US = 20_000
DEADLOCK_US_MAX = 500_000
"""How long a cycle may last. The leader waits before it searches, and may have others to break first."""
COMMIT_US_MAX = 15_000
"""A leader that takes longer to commit and apply an entry counts as delayed.

Without faults it takes about 2 ms.
"""

type Lease = tuple[int, int]
"""(token, rev) for a lock, or (-session id, 0) for a session."""


@dataclass(slots=True, kw_only=True)
class Leadership:
    """Observations of one serving leader. Times are on its lease clock."""

    replica: Replica
    term: int
    delayed_us: int
    """The last time at which it was too delayed to be expected to expire anything on time."""
    awaited: tuple[int, int] = (0, 0)
    """A log index, and the time since which it has been waiting to be applied."""
    scanned_us: int = 0
    state: State | None = None
    """The model's state at the last scan."""
    seen_us: dict[Timer, int] = field(default_factory=dict)
    """When the leader was first seen to have applied the entry that started each timer."""
    renewed_us: dict[int, int] = field(default_factory=dict)
    """By token or negated session id: when the leader last received a request that may extend it."""


class ExpiryChecks:
    """Checks the earliest and the latest end of every timer in the model."""

    def __init__(self, world: World, models: ModelChecks, holdings: Holdings) -> None:
        self._world = world
        self._models = models
        self._holdings = holdings
        self._deadlocked_us: dict[Key, int] = {}
        """The stamp of the entry since which each waiter has been on a cycle of certain edges."""
        self._renewed_us: dict[Lease, int] = {}
        """The true arrival time of the last renewal that was answered OK."""
        self._expired: dict[Lease, tuple[Timer, int]] = {}
        self._leaderships: dict[int, Leadership] = {}
        self._expiry_stamps_us: list[int] = []
        """The stamps of the entries in which a leader expired or swept something."""

    # Never early

    def applied(self, stamp_us: int, commands: Sequence[Command]) -> None:
        """Check the timers that the newest entry ended. `stamp_us` is the entry's stamp."""
        if any(command.request[0] in EXPIRY_OPS for command in commands):
            self._expiry_stamps_us.append(stamp_us)
        if commands:
            since, on_cycles = self._deadlocked_us, on_certain_cycles(self._holdings)
            self._deadlocked_us = {key: since.get(key, stamp_us) for key in on_cycles}
        for timer in self._models.model.expired:
            if stamp_us < timer.stamp_us + timer.length_ms * 1_000:
                raise Violation("never early", f"{timer} ended at log time {stamp_us} us")
            if timer.kind != "wait":
                lease = (-timer.key, 0) if timer.kind == "session" else (timer.key, timer.rev)
                self._expired[lease] = (timer, self._world.now_us)
                self._check_promise(lease)

    def renewed(self, token: int, rev: int, arrived_us: int) -> None:
        """Record a renewal that was answered OK."""
        self._renewed_us[token, rev] = max(arrived_us, self._renewed_us.get((token, rev), 0))
        self._check_promise((token, rev))

    def kept_alive(self, session: int, arrived_us: int) -> None:
        """Record a keep-alive that was answered OK, or a keyed acquire that was applied in its session."""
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

    # Bounded lateness

    def forwarded(self, node: SimNode, payload: bytes) -> None:
        """Record requests that a follower forwarded.

        The follower has already checked their sessions.
        """
        if requests := list(forwarded_in(payload)):
            self.arrived(node, requests, None)

    def arrived(
        self, node: SimNode, requests: Iterable[Sent], attached: Container[int] | None
    ) -> None:
        """Record requests that a node has read.

        Only those that can extend a lease excuse a later expiry.
        """
        leadership = self._leaderships.get(node.node_id)
        if leadership is None or leadership.replica is not node.replica:
            return
        # The receipt time is the lease clock's next reading, which is at most STALL_US later.
        receipt_us = leadership.replica.clock.stamp_us + STALL_US
        states = self._models.states(leadership.replica.applied_index, self._models.index)
        for (principal, _), request in requests:
            if request[0] == Op.RENEW:
                for resource, token in request[2]:
                    grants = filter(None, [state.held(resource, token) for state in states])
                    if any(grant.principal == principal and not grant.ending for grant in grants):
                        leadership.renewed_us[token] = receipt_us
            elif request[0] == Op.KEEP_LEASE:
                for lease in filter(None, [state.keys.leases.get(request[2]) for state in states]):
                    if lease.principal == principal:
                        leadership.renewed_us[lease.token] = receipt_us
            elif request[0] in (Op.ACQUIRE_KEYED, Op.CANCEL_KEYED):
                for session in filter(None, [state.session_of(request[2]) for state in states]):
                    leadership.renewed_us[-session] = receipt_us
            elif request[0] in SESSION_OPS and (attached is None or request[2] in attached):
                leadership.renewed_us[-request[2]] = receipt_us

    def after_turn(self, node: SimNode) -> None:
        """Check that a leader which is not delayed has no overdue timer."""
        replica = node.replica
        if replica is None or not replica.serving:
            self._leaderships.pop(node.node_id, None)
            return
        now_us, term = replica.clock.stamp_us, replica.raft.term
        leadership = self._leaderships.get(node.node_id)
        if leadership is None or leadership.replica is not replica or leadership.term != term:
            leadership = self._leaderships[node.node_id] = Leadership(
                replica=replica, term=term, delayed_us=now_us
            )
            if self._deadlocked_us:
                self._world.saw("a deadlock outlives its leader")
        if self._is_delayed(leadership, now_us):
            leadership.delayed_us = now_us
        if now_us >= leadership.scanned_us + SCAN_EVERY_US:
            leadership.scanned_us = now_us
            [state] = self._models.states(replica.applied_index, replica.applied_index)
            self._scan(leadership, state, now_us)
            if replica.applied_index == self._models.index:
                self._scan_deadlocks(leadership, now_us)

    @staticmethod
    def _is_delayed(leadership: Leadership, now_us: int) -> bool:
        """Return whether a leader lacks what guarantee 4 assumes: a prompt quorum and a writable disk."""
        replica = leadership.replica
        index, since_us = leadership.awaited
        # Nothing is proposed during a log write, even if that write is only a seal.
        if replica.applied_index >= index and (
            replica.log_writer.since_us is None or index < replica.raft.last_index
        ):
            leadership.awaited = (replica.raft.last_index, now_us)
        elif now_us - since_us > COMMIT_US_MAX:
            return True
        # A new leader arms its timers in slices, which may be tiny in this run.
        arming = replica.leadership.leases.wants_turn
        transfers = replica.raft.transferring or replica.transfers.in_progress
        return arming or transfers or not replica.log_writer.room

    def _backlog_us(self, since_us: int) -> int:
        """Return the time spent on back-to-back expiry entries, which small bounds can limit to one
        expiry each.
        """
        stamps = self._expiry_stamps_us[bisect_left(self._expiry_stamps_us, since_us) :]
        return sum(b - a for a, b in pairwise(stamps) if b - a <= 2 * COMMIT_US_MAX)

    def _scan(self, leadership: Leadership, state: State, now_us: int) -> None:
        if state is not leadership.state:
            leadership.state, seen = state, leadership.seen_us
            leadership.seen_us = {timer: seen.get(timer, now_us) for timer in state.timers()}
        for timer, seen_us in leadership.seen_us.items():
            if timer.kind == "logged lease":
                from_us = timer.stamp_us
            elif timer.kind in ("lease", "session"):
                key = timer.key if timer.kind == "lease" else -timer.key
                from_us = max(seen_us, leadership.renewed_us.get(key, 0))
            else:
                from_us = seen_us
            due_us = max(from_us + timer.length_ms * 1_000, seen_us, leadership.delayed_us)
            late_us = now_us - due_us - LATE_US
            if late_us > 0 and late_us > self._backlog_us(due_us):
                raise Violation(
                    "bounded late", f"{timer} has not ended {now_us - due_us} us after it was due"
                )

    def _scan_deadlocks(self, leadership: Leadership, now_us: int) -> None:
        for key, since_us in self._deadlocked_us.items():
            if now_us - max(since_us, leadership.delayed_us) > DEADLOCK_US_MAX:
                text = f"{key} has been on a cycle for {now_us - since_us} us: {self._holdings.waiters}"
                raise Violation("deadlocks are found", text)
