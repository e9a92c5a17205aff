"""One open watch of keys, and how it finds its events in the ring."""

from itertools import islice
from typing import NamedTuple

from raftlock.locks.keys.space import KeySpace
from raftlock_wire import limits
from raftlock_wire.keys import NO_END, KeyEvent
from raftlock_wire.link import Sender
from raftlock_wire.requests import WatchKeys

SLICE_EVENTS = 1_024
"""A scan starts no further revision after it has looked at this many events."""
PART_SIZE = 4 << 20
"""A scan stops within a revision once it has this many bytes, since a connection's buffer is bounded."""
EVENT_OVERHEAD_SIZE = 96
"""More than the encoding of an event takes beside its keys and values."""
_AFTER_ALL_KEYS = b"\xff" * (limits.KEY_SIZE_MAX + 1)


class Scan(NamedTuple):
    """What one slice of the ring holds for a watch."""

    events: list[KeyEvent]
    size: int
    revision: int
    """The last one that was looked at."""
    steps: int


class Compacted(Exception):
    """The ring may have forgotten events of a watch."""

    def __init__(self, steps: int) -> None:
        super().__init__()
        self.steps = steps
        """How many events were looked at."""


class KeyWatcher:
    """A watch of the keys from `request.key` up to, but not including, `end`."""

    __slots__ = ("_searched", "conn_id", "end", "is_flushed", "request", "sender", "skip", "start")

    def __init__(self, conn_id: int, request: WatchKeys, start: int) -> None:
        self.conn_id = conn_id
        self.sender: Sender | None = None
        """Whose it is, if a link has stated that."""
        self.request = request
        end = request.range_end or request.key + b"\0"
        self.end = _AFTER_ALL_KEYS if request.range_end == NO_END else end
        self.start = start
        """It needs no event before this revision."""
        self.skip = request.skip
        """Nor this many of that revision's events."""
        self._searched = start
        """Below the floor, where `start` must stay: the ring has none of its events before this."""
        self.is_flushed = False

    def scan(self, space: KeySpace) -> Scan:
        """Return its events in the next slice of the ring, and move past them.

        Raise Compacted if it starts below the floor. A watch of one key can continue from there if
        the oldest known version of that key precedes its start, since nothing is then missing.
        """
        key, end, is_single = self.request.key, self.end, not self.request.range_end
        current = space.get(key) if is_single else None
        if self.start > space.revision or (current and current.mod_revision < self.start):
            self.start = max(self.start, space.revision + 1)
            return Scan([], 0, space.revision, 0)
        is_below = self.start < space.ring.floor
        if is_below and not is_single:
            raise Compacted(0)
        events: list[KeyEvent] = []
        size, steps, skipped, self.skip = 0, self.skip, self.skip, 0
        revision, first_step = self.start if skipped else 0, 0
        for event in islice(space.ring.since(max(self.start, self._searched)), skipped, None):
            kv = event.kv
            if kv.mod_revision != revision:
                if steps >= SLICE_EVENTS or size >= limits.KEY_WATCH_BATCH_SIZE or skipped:
                    break
                revision, first_step = kv.mod_revision, steps
            steps += 1
            if key <= kv.key < end:
                if size >= PART_SIZE and not is_single:
                    revision, self.skip = revision - 1, steps - 1 - first_step
                    break
                if is_below and not (event.previous and event.previous.mod_revision < self.start):
                    raise Compacted(steps)
                is_below = False
                events.append(event if self.request.prev_kv else KeyEvent(kv, None))
                size += encoded_size(events[-1])
        else:
            revision = space.revision
        if not is_below:
            self.start = revision + 1
        elif revision == space.revision:
            raise Compacted(steps)
        self._searched = revision + 1
        return Scan(events, size, revision, steps)


def encoded_size(event: KeyEvent) -> int:
    """Return an upper bound of an event's size in a message."""
    size = EVENT_OVERHEAD_SIZE + len(event.kv.key) + len(event.kv.value)
    return size + len(event.previous.key) + len(event.previous.value) if event.previous else size
