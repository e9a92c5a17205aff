"""Decides when a node is too far out of date to serve watches."""

from raftlock.replica.apply.applier import Applier
from raftlock.replica.leader.leadership import Leadership
from raftlock_wire import limits

CUT_OFF_ELECTIONS = 4
WHY_CUT_OFF = "this node is not up to date with a leader"


class CutOff:
    """Tracks when this node was last up to date with a leader."""

    def __init__(self, *, election_min_us: int, applier: Applier, leadership: Leadership) -> None:
        self._applier = applier
        self._leadership = leadership
        self.after_us = max(limits.WATCH_CUT_OFF_MS * 1_000, CUT_OFF_ELECTIONS * election_min_us)
        self.fresh_us = 0
        """When this node last had everything that a leader had committed. 0: never."""

    @property
    def due_us(self) -> int:
        """Return when this node is cut off, unless it hears from a leader before."""
        return self.fresh_us + self.after_us

    def holds(self, now_us: int) -> bool:
        """Return whether this node is cut off now."""
        # A leader that loses its quorum steps down within two election timeouts.
        fresh_us = now_us if self._leadership.serving else self._applier.fresh_us
        self.fresh_us = max(self.fresh_us, fresh_us)
        return not self.fresh_us or now_us >= self.due_us
