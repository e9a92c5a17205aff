"""The latest changes of keys, from which watches are served. It holds only whole revisions."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator

from raftlock_wire import limits
from raftlock_wire.keys import KeyEvent

EVENT_SIZE = 160
"""What an event counts beside its key and values. Changing it needs a new version."""


def _revision(event: KeyEvent) -> int:
    return event.kv.mod_revision


def event_size(event: KeyEvent) -> int:
    """Return an event's share of the ring."""
    previous = len(event.previous.value) if event.previous else 0
    return EVENT_SIZE + len(event.kv.key) + len(event.kv.value) + previous


class Ring:
    """Events in the order of their revisions. It is part of the replicated state."""

    def __init__(self, floor: int = -1) -> None:
        self.floor = floor
        """No event from this revision on is missing."""
        self._events: list[KeyEvent] = []
        self._first = 0
        """Those before it are forgotten. They are removed together, once they are a quarter."""
        self._size = 0

    def __len__(self) -> int:
        return len(self._events) - self._first

    def copy(self) -> list[KeyEvent]:
        """Return all events."""
        return self._events[self._first :]

    def since(self, revision: int) -> Iterator[KeyEvent]:
        """Iterate over the events from a revision on. The ring must not change meanwhile."""
        start = bisect_left(self._events, revision, self._first, key=_revision)
        return map(self._events.__getitem__, range(start, len(self._events)))

    def add(self, events: Iterable[KeyEvent]) -> None:
        """Append events, and forget the oldest revisions that no longer fit."""
        for event in events:
            self._events.append(event)
            self._size += event_size(event)
        while self._size > limits.KEY_EVENTS_SIZE_MAX:
            self.forget_before(_revision(self._events[self._first]) + 1)

    def forget_before(self, revision: int) -> None:
        """Raise the floor to a revision."""
        self.floor, events = revision, self._events
        while self._first < len(events) and _revision(events[self._first]) < revision:
            self._size -= event_size(events[self._first])
            self._first += 1
        if 4 * self._first > len(events):
            del events[: self._first]
            self._first = 0
