"""The lease clock (rule L7): the leader's monotonic clock, less the stalls of its event loop.

Every deadline, receipt and stamp of a leader is a reading of this clock.
"""

from raftlock_wire.invariant import check

STALL_US = 50_000
"""A longer gap between readings is not counted: renewals may have waited unread in the sockets."""


class LeaseClock:
    """A clock that stands still over stalls of the loop, and never goes back within a leadership."""

    def __init__(self) -> None:
        self.stamp_us = 0
        """The latest reading."""
        self.previous_us = 0
        """The reading before it."""
        self.wall_us = 0
        """The time of day at the latest reading."""
        self.read_us: int | None = None
        """The machine's time at the latest reading."""
        self.longest_gap_us = 0

    def read(self, now_us: int, wall_us: int = 0) -> int:
        """Advance to the monotonic time `now_us`, read after the turn's last input. Return the stamp."""
        self.previous_us, self.wall_us = self.stamp_us, wall_us
        if self.read_us is not None:
            gap_us = now_us - self.read_us
            check(gap_us >= 0, "the monotonic clock does not go back")
            self.longest_gap_us = max(self.longest_gap_us, gap_us)
            if gap_us <= STALL_US:
                self.stamp_us += gap_us
        self.read_us = now_us
        return self.stamp_us

    def continue_from(self, stamp_us: int) -> int:
        """Continue from the highest stamp in a new leader's log. Return the stamp.

        This may set the clock back. It has kept running since this node last led, while the
        cluster's stood still during stalls and elections. Leases of the logged class would end early
        by the difference.
        """
        self.stamp_us = self.previous_us = stamp_us
        return self.stamp_us
