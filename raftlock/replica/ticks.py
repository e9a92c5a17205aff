"""Schedules turns, and decides which are *ticks*: turns that also check deadlines and do background work.

Under light load a node runs a thousand turns a second, and checking every timer would dominate each
of them. A deadline that a tick has seen wakes the node on time. One that is added between ticks is
seen by the next tick, at most two intervals after the previous one. Only the protocol's guarantee 4
depends on this delay, and it allows 250 ms.
"""

from collections.abc import Sequence
from typing import Protocol

from raftlock.raft import Raft
from raftlock.replica.admission.admission import Admission
from raftlock.replica.apply.applier import Applier
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.proposer import Proposer
from raftlock.replica.leases.clock import LeaseClock
from raftlock_wire.codec import array_header, pack
from raftlock_wire.requests import KeepAlive

TURN_EVERY_US = 30_000
"""A leader never sleeps longer than this, so a longer gap on the lease clock means a stall (L7)."""
PUT_OFF_SIZE = 16 << 10
"""Once this many bytes of frames are queued, they get a turn even if all are keep-alives."""
_KEEP_ALIVE_HEAD = array_header(1) + array_header(3) + pack(KeepAlive.code)
"""The first bytes of a frame that holds nothing but one keep-alive."""


class Timed(Protocol):
    """A component with a timer."""

    @property
    def wake_us(self) -> int | None:
        """Return when it next needs a turn, or None."""


class Ticks:
    """The schedule of a replica's turns, in the node's monotonic time."""

    def __init__(
        self,
        *,
        interval_us: int,
        raft: Raft,
        admission: Admission,
        leadership: Leadership,
        proposer: Proposer,
        applier: Applier,
        clock: LeaseClock,
        timed: Sequence[Timed],
    ) -> None:
        self._interval_us = interval_us
        self._raft = raft
        self._admission = admission
        self._leadership = leadership
        self._proposer = proposer
        self._applier = applier
        self._clock = clock
        self._timed = timed
        self.due_us = 0
        """Any turn at or after this time is a tick."""
        self._latest_us = 0
        """When to wake up just for a tick.

        This is later than `due_us`, so that under load the tick shares a turn with input.
        """

    def hasten(self) -> None:
        """Make the next tick due immediately."""
        self.due_us = self._latest_us = 0

    def is_worth_turn(self, payload: bytes) -> bool:
        """Return whether a client frame that has just arrived needs a turn now.

        A keep-alive that would wait for the next heartbeat anyway does not. It is then handled up
        to TURN_EVERY_US later. That cannot expire a lease early, because a turn handles its input
        before it checks deadlines (L3).
        """
        return not (
            payload.startswith(_KEEP_ALIVE_HEAD)
            and self._proposer.had_round_lately(self._clock.stamp_us)
            and self._admission.inbox.size < PUT_OFF_SIZE
        )

    def after_tick(self, now_us: int) -> int:
        """Schedule the next tick, and return when to wake up if no input arrives."""
        wake_us = now_us if self._has_work() else self._first_timer_us(now_us)
        self.due_us = min(wake_us, now_us + self._interval_us)
        self._latest_us = min(wake_us, now_us + 2 * self._interval_us)
        return wake_us

    def after_turn(self, now_us: int) -> int:
        """Return when to wake up if no input arrives, after a turn that was not a tick."""
        if self._has_work():
            self.hasten()
        return max(now_us, min(self._latest_us, self._raft.next_deadline_us))

    def _has_work(self) -> bool:
        if self._admission.wants_turn or self._applier.wants_turn:
            return True
        leads = self._leadership.serves_from is not None
        return leads and (self._proposer.wants_turn or self._leadership.wants_turn)

    def _first_timer_us(self, now_us: int) -> int:
        if self._applier.table.index.wants_turn:
            return now_us
        wake_us = self._raft.next_deadline_us
        if self._leadership.serves_from is not None:
            wake_us = min(wake_us, now_us + TURN_EVERY_US)
            due_us, stamp_us = self._leadership.leases.next_us(), self._clock.stamp_us
            # An overdue deadline that was not proposed is waiting for the log, whose progress wakes
            # the node.
            if due_us is not None and due_us > stamp_us:
                wake_us = min(wake_us, now_us + due_us - stamp_us)
        for part in self._timed:
            part_us = part.wake_us
            if part_us is not None and part_us < wake_us:
                wake_us = max(part_us, now_us)
        return wake_us
