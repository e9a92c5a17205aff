"""The changes that wait for watchers, in one feed for each name or prefix that is watched.

A change is encoded once and queued once for each feed, however many watchers follow it. A feed
keeps a change until its last watcher has been sent it, or is dropped for being too far behind.
"""

from bisect import bisect_right
from collections import Counter, OrderedDict

from raftlock.locks import Grant
from raftlock.replica.watches.changes import ChangeBatch, Place, encode_change
from raftlock.replica.watches.history import Transitions
from raftlock.replica.watches.watcher import Watcher
from raftlock_wire import limits
from raftlock_wire.watching import Reset

CHANGE_KEPT_SIZE = 200
"""What a waiting change takes beside its encoding."""


class Feed:
    """The changes of one name or prefix, numbered consecutively."""

    __slots__ = ("changes", "end", "first", "size", "watchers")

    def __init__(self) -> None:
        self.changes: dict[int, tuple[Place, bytes]] = {}
        self.first = 0
        self.end = 0
        self.size = 0
        self.watchers: dict[int, dict[Watcher, None]] = {}
        """By the number of their next change."""


class Feeds:
    """All feeds of a node."""

    def __init__(self) -> None:
        self._by_name: dict[str, Feed] = {}
        self._names: set[str] = set()
        """The same names. A set rules out a name with fewer cache misses than a dict."""
        self._by_prefix: dict[str, Feed] = {}
        self._lengths: Counter[int] = Counter()
        """How many of the prefixes have each length."""
        self._head_length = 0
        self._heads: Counter[str] = Counter()
        """The prefixes, cut to the shortest one's length. One look-up rules out most names."""
        self.size = 0
        """Bytes of all waiting changes."""
        self.is_watched = False
        self.ready: OrderedDict[Watcher, None] = OrderedDict()
        """The watchers that may have something to be sent, in turn."""

    # Watchers

    def join(self, watcher: Watcher) -> None:
        """Let a watcher follow the changes from now on."""
        name, feeds = watcher.request.name, self._feeds_like(watcher)
        if name not in feeds:
            feeds[name] = Feed()
            if watcher.request.prefix:
                self._count_prefix(name, 1)
            else:
                self._names.add(name)
        self.is_watched = True
        self._move(watcher, feeds[name], feeds[name].end)

    def leave(self, watcher: Watcher) -> None:
        """Take a watcher out of its feed, if it follows one."""
        if watcher.offset is None:
            return
        name, feeds = watcher.request.name, self._feeds_like(watcher)
        self._move(watcher, feeds[name], None)
        if not feeds[name].watchers:
            del feeds[name]
            if watcher.request.prefix:
                self._count_prefix(name, -1)
            else:
                self._names.remove(name)
        self.is_watched = bool(self._by_name or self._by_prefix)

    def restart(self, watcher: Watcher, cause: Reset) -> None:
        """Drop what waits for a watcher. It gets the holders anew when it asks for more."""
        self.leave(watcher)
        watcher.reset = cause.value
        self.ready[watcher] = None

    def skipped_to(self, place: Place) -> None:
        """Restart the watchers that would miss changes, as none before this place is published."""
        for feed in (*self._by_name.values(), *self._by_prefix.values()):
            for watcher in [one for group in feed.watchers.values() for one in group]:
                if watcher.cursor < place:
                    self.restart(watcher, Reset.SNAPSHOT)

    def read(self, watcher: Watcher, parcel: ChangeBatch) -> bool:
        """Add the changes that wait for a watcher. Return whether none is left."""
        feed, offset = self._feeds_like(watcher)[watcher.request.name], watcher.offset
        assert offset is not None
        while offset < feed.end and parcel.room:
            place, change = feed.changes[offset]
            offset += 1
            # A watcher from a node that was ahead of this one has some of them already.
            if place > watcher.cursor:
                parcel.add(change)
                if watcher.scanned is None:
                    watcher.cursor = place
        if offset != watcher.offset:
            self._move(watcher, feed, offset)
        return offset == feed.end

    def _feeds_like(self, watcher: Watcher) -> dict[str, Feed]:
        return self._by_prefix if watcher.request.prefix else self._by_name

    def _move(self, watcher: Watcher, feed: Feed, offset: int | None) -> None:
        """Set a watcher's place in its feed, and free the changes that nobody waits for."""
        if watcher.offset is not None:
            others = feed.watchers[watcher.offset]
            del others[watcher]
            if not others:
                del feed.watchers[watcher.offset]
        watcher.offset = offset
        if offset is not None:
            feed.watchers.setdefault(offset, {})[watcher] = None
        while feed.first < feed.end and feed.first not in feed.watchers:
            _, change = feed.changes.pop(feed.first)
            feed.first += 1
            self._grow(feed, -len(change) - CHANGE_KEPT_SIZE)
        if not feed.changes:
            # An emptied dict keeps its largest size otherwise.
            feed.changes.clear()

    def _grow(self, feed: Feed, size: int) -> None:
        feed.size += size
        self.size += size

    def _count_prefix(self, prefix: str, change: int) -> None:
        _count(self._lengths, len(prefix), change)
        _count(self._heads, prefix[: self._head_length], change)

    # Changes

    def publish(self, index: int, transitions: Transitions) -> None:
        """Queue the changes of an entry in the feeds that they match."""
        candidates = self._candidates(transitions)
        if not candidates:
            return
        lengths, position = sorted(self._lengths), 0
        for transition, grant in transitions:
            if type(grant) is Grant and grant.resource not in candidates:
                position += 1
                continue
            for claim in grant.claims:
                position += 1
                if feeds := self._matching(claim.resource, lengths):
                    place = (index, position)
                    self._append(feeds, place, encode_change(transition, grant, claim, place))

    def _candidates(self, transitions: Transitions) -> set[str]:
        """Return the names that may be watched. Most entries have none, so this must be quick."""
        names = [grant.resource for _, grant in transitions if type(grant) is Grant]
        if len(names) < len(transitions):
            others = [grant for _, grant in transitions if type(grant) is not Grant]
            names += [claim.resource for grant in others for claim in grant.claims]
        found = self._names.intersection(names) if self._names else set()
        if self._lengths:
            length = min(self._lengths)
            if length != self._head_length:
                self._head_length = length
                self._heads = Counter([prefix[:length] for prefix in self._by_prefix])
            heads = self._heads
            found.update([name for name in names if name[:length] in heads])
        return found

    def _matching(self, name: str, lengths: list[int]) -> list[Feed]:
        fitting = lengths[: bisect_right(lengths, len(name))]
        found = [self._by_prefix.get(name[:length]) for length in fitting]
        return [feed for feed in (self._by_name.get(name), *found) if feed is not None]

    def _append(self, feeds: list[Feed], place: Place, change: bytes) -> None:
        for feed in feeds:
            if feed.end in feed.watchers:
                self.ready.update(feed.watchers[feed.end])
            feed.changes[feed.end] = (place, change)
            feed.end += 1
            self._grow(feed, len(change) + CHANGE_KEPT_SIZE)
            self._shrink(feed, limits.WATCH_BACKLOG_SIZE_MAX)
        if self.size > limits.WATCH_BACKLOGS_SIZE_MAX:
            self._shrink_largest()

    def _shrink(self, feed: Feed, size_max: int) -> None:
        """Drop the watchers that are furthest behind, until a feed has at most this size."""
        while feed.size > size_max:
            for watcher in list(feed.watchers[feed.first]):
                self.restart(watcher, Reset.SLOW)

    def _shrink_largest(self) -> None:
        """Free a quarter of all backlogs, so that the feeds need not be sorted again soon."""
        filled = [
            feed for feed in (*self._by_name.values(), *self._by_prefix.values()) if feed.size
        ]
        for feed in sorted(filled, key=lambda feed: feed.size, reverse=True):
            if self.size <= limits.WATCH_BACKLOGS_SIZE_MAX * 3 // 4:
                break
            self._shrink(feed, feed.size // 2)


def _count[Key](counts: Counter[Key], key: Key, change: int) -> None:
    counts[key] += change
    if not counts[key]:
        del counts[key]
