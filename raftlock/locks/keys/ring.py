"""The latest changes of keys, from which watches are served. It holds only whole revisions."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator

from raftlock.locks.versions import LARGE_REVISIONS_SINCE
from raftlock_wire import limits
from raftlock_wire.keys import KeyEvent

EVENT_SIZE = 160
"""What an event counts beside its key and values. Changing it needs a new version."""


def _revision(event: KeyEvent) -> int:
    return event.kv.mod_revision


def event_size(event: KeyEvent) -> int:
    """Return the size of all that an event holds."""
    previous = len(event.previous.value) if event.previous else 0
    return EVENT_SIZE + len(event.kv.key) + len(event.kv.value) + previous


def _added_size(event: KeyEvent) -> int:
    """Return the size of what an event has added to the state.

    What it replaces or deletes came with an earlier event of the ring, or was in the key space at
    the floor. So the ring holds at most one key space more than twice its limit, and the end of a
    lease, however large, does not push out events that watchers have had no time to fetch.
    """
    kv = event.kv
    return EVENT_SIZE + len(kv.key) + len(kv.value) if kv.version else EVENT_SIZE


class Ring:
    """Events in the order of their revisions. It is part of the replicated state."""

    def __init__(self, floor: int = -1) -> None:
        self.floor = floor
        """No event from this revision on is missing."""
        self._events: list[KeyEvent] = []
        self._first = 0
        """Those before it are forgotten. They are removed together, once they are a quarter."""
        self._size = self._added_size = 0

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
        """Append events."""
        for event in events:
            self._events.append(event)
            self._size += event_size(event)
            self._added_size += _added_size(event)

    def trim(self, version: int) -> None:
        """Forget the oldest revisions that no longer fit, by the rule of a state machine version."""
        is_old = version < LARGE_REVISIONS_SINCE
        while (self._size if is_old else self._added_size) > limits.KEY_EVENTS_SIZE_MAX:
            oldest = _revision(self._events[self._first])
            if oldest == _revision(self._events[-1]) and not is_old:
                return
            self.forget_before(oldest + 1)

    def forget_before(self, revision: int) -> None:
        """Raise the floor to a revision."""
        self.floor, events = revision, self._events
        while self._first < len(events) and _revision(events[self._first]) < revision:
            self._size -= event_size(events[self._first])
            self._added_size -= _added_size(events[self._first])
            self._first += 1
        if 4 * self._first > len(events):
            del events[: self._first]
            self._first = 0
