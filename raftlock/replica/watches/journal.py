"""What apply tells the watches: the transitions of each entry, and the entries that it skips."""

from msgspec import Raw
from msgspec.msgpack import encode

from raftlock.locks import Grant
from raftlock.replica.watches.feeds import Feeds
from raftlock.replica.watches.history import History, Transitions
from raftlock_wire import limits
from raftlock_wire.messages import Transition

_SURGE_MAX = 1.25
"""Of the allowed burst: after a surge of any length, the history begins again within a second."""


class Journal:
    """Passes transitions to the history, and to the feeds while there are any."""

    def __init__(self, applied_index: int) -> None:
        self.history = History(applied_index)
        self.feeds = Feeds()
        self._surge = 0.0
        """A leaky bucket: the transitions beyond WATCH_HISTORY_PER_S_MAX, in the log's time."""
        self._wall_us = 0
        self._slices: list[Raw] = []
        """The transitions so far of the entry that is being applied, encoded for the history."""
        self._unpublished: list[tuple[Transition, Grant]] = []
        """The same for the feeds."""

    def take(self, wall_us: int, transitions: Transitions) -> None:
        """Take the next transitions of the entry that is being applied."""
        drained = (wall_us - self._wall_us) * limits.WATCH_HISTORY_PER_S_MAX / 1e6
        surge = max(0.0, self._surge - drained) + len(transitions)
        self._surge = min(surge, limits.WATCH_HISTORY_BURST_MAX * _SURGE_MAX)
        self._wall_us = wall_us
        if self.feeds.is_watched:
            self._unpublished += transitions
        if surge <= limits.WATCH_HISTORY_BURST_MAX:
            self._slices.append(Raw(encode(transitions)))

    def applied(self, index: int, wall_us: int, transitions: Transitions) -> None:
        """Record an entry, of which these are the last transitions."""
        self.take(wall_us, transitions)
        if self._unpublished:
            self.feeds.publish(index, self._unpublished)
            self._unpublished.clear()
        if self._surge > limits.WATCH_HISTORY_BURST_MAX:
            # At this rate the history would cover two seconds at most, and take a few percent of
            # a busy node's CPU time although nobody may ever ask for it.
            self.history.skip_to(index)
        else:
            self.history.add(index, self._slices)
        self._slices.clear()

    def installed(self, index: int) -> None:
        """Continue after a snapshot, of whose entries nothing is known."""
        self.history.skip_to(index)
        self.feeds.skipped_to((index + 1, 0))
