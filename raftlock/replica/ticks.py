"""Which turns are ticks: only those look at deadlines and do chores. The others take input through to its answers.

It owns when the next turn is due, and the next tick. It must not know what a timer or a chore is for.

With few requests at a time a node takes a thousand turns a second, and checking every timer would be much of
each. What a tick has found is woken for on time. What a turn between two ticks has added is found by the next
one, at most two intervals after the last. No promise rests on that but guarantee 4, which has 250 ms.
"""

from collections.abc import Sequence
from typing import Protocol

from raftlock.raft import Raft
from raftlock.replica.admission.admission import Admission
from raftlock.replica.admission.singles import KEEP_ALIVE_HEAD
from raftlock.replica.apply import Applier
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.proposer import Proposer
from raftlock.replica.leases.clock import LeaseClock

TURN_EVERY_US = 30_000
"""A leader's turns are never further apart by choice, so that a longer gap on the lease clock is a stall (L7)."""
PUT_OFF_SIZE = 16 << 10
"""Frames that wait are worth a turn from so many bytes on, whatever they are."""


class Timed(Protocol):
    """A part of the replica with a timer."""

    @property
    def wake_us(self) -> int | None:
        """Return when it wants a turn; None: it does not."""


class Ticks:
    """The times of a replica's turns, on the node's own clock."""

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
        """A turn from this time on is a tick."""
        self._latest_us = 0
        """When the next tick has a turn of its own. Later than it is due: under load it comes with a turn for input."""

    def hasten(self) -> None:
        """Let a tick come at once, for something that should not wait."""
        self.due_us = self._latest_us = 0

    def is_worth_turn(self, payload: bytes) -> bool:
        """Return whether a client's frame that has just come needs a turn now.

        A keep-alive that would only wait for a heartbeat does not. Its receipt is then up to TURN_EVERY_US later, which
        ends nothing early: a turn handles its input before it looks at deadlines (L3).
        """
        return not (
            payload.startswith(KEEP_ALIVE_HEAD)
            and self._proposer.had_round_lately(self._clock.stamp_us)
            and self._admission.waiting_size < PUT_OFF_SIZE
        )

    def after_tick(self, now_us: int) -> int:
        """Plan the next tick. Return when the next turn is due if nothing comes before it."""
        wake_us = now_us if self._has_work() else self._first_timer_us(now_us)
        self.due_us = min(wake_us, now_us + self._interval_us)
        self._latest_us = min(wake_us, now_us + 2 * self._interval_us)
        return wake_us

    def after_turn(self, now_us: int) -> int:
        """Return when the next turn is due if nothing comes before it, after one that was no tick."""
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
            # What is due already and was not proposed waits for the log, whose answer is what wakes the node.
            if due_us is not None and due_us > stamp_us:
                wake_us = min(wake_us, now_us + due_us - stamp_us)
        for part in self._timed:
            part_us = part.wake_us
            if part_us is not None and part_us < wake_us:
                wake_us = max(part_us, now_us)
        return wake_us
