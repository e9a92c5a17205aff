"""Deadlines by key: a heap of buckets.

It owns which keys are armed and when each is due. It does not know what a key is.

A bucket costs one dict entry to arm and one to disarm, where a heap of single deadlines pays log n. It holds what is due
within 10 ms; far from now, within a second. A key that is extended stays in its old bucket and moves when that comes due, so
a renewal is one dict write. What is disarmed after it was extended leaves a dead entry, also when it is armed again; `tidy`
keeps them below the living. It also shrinks buckets, and drops the empty ones: a dict keeps the room of all that it had,
and its time may be a day away.

A bucket that is full has overflows, of which the key says its own. After an election all leases of one ttl are due at one moment, and a
dict grows in one step: with three million in it that was a stall of 126 ms.

Where very many are armed, those that have been for a while and are due late lie in columns (`far_timers`). They come back
into buckets before they are due.
"""

import heapq
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain, groupby, islice, repeat, starmap
from math import isqrt
from sys import getsizeof
from typing import Any

from raftlock.replica.leases.far_timers import NEVER_US, FarTimers
from raftlock.replica.leases.int_map import ShardedIntMap

BUCKET_US = 10_000
WIDE = 100
"""Buckets in one that is far away: a day has 86,400 of those, however many leases are made and given back."""
BUCKET_MAX = 65_536
"""Entries from which on a bucket is full. Until then a step of its growth takes a few milliseconds."""
OVERFLOWS = 251
"""Of one bucket: of ten million keys the largest has 80,000."""
RUN = 16
"""Keys in a row that the first overflow takes. The next one takes three times as many, then five times, and so on round."""
PLACES = 1 + OVERFLOWS
"""A bucket's number is its tick of BUCKET_US times this. Those of its overflows follow, and they are buckets in all else."""
FAR_US = 60_000_000
"""What is due later lies in wide buckets; what is due later than twice that may lie in columns."""
DUE_SLICE = 5_000
"""Entries that one call of `due` looks at: some milliseconds."""
EMPTY_SLICE = 1_000
"""Empty buckets that one call of `next_us` drops."""
DEAD_ALLOWED = 10_000
TIDY_SLICE = 2_000
"""Entries that one call of `tidy` looks at."""
SHRINK_SLICE = 8
"""Buckets whose room one call of `tidy` looks at: with a call every 5 ms, those of a day within a minute."""
ENTRY_SIZE_MAX = 256
"""Bytes of a bucket for each entry, above which it is made anew. A dict that has just grown has half as many at most."""
_EMPTY_SIZE = getsizeof({})
NEAR_MAX = 65_536
"""As many keys stay out of columns: most locks are released before as many others are armed."""
SETTLE_SLICE = 2_000
"""Entries that one call of `settle` moves: some milliseconds."""
SETTLE_EVERY_US = 1_000_000
"""How often `settle` begins to look at all buckets."""


class Timers[Item]:
    """Which keys are due, in order of their deadlines to the bucket.

    An item belongs to its key: a key that was extended, disarmed and armed again may come back with its first item.
    """

    def __init__(self) -> None:
        self._near: ShardedIntMap[int] = ShardedIntMap()
        """Key to deadline, in microseconds: the truth. Buckets only say where to look."""
        self._far: FarTimers[Item] = FarTimers()
        """The truth about keys that are not in `_near`."""
        self._buckets: dict[int, dict[int, Item]] = {}
        self._order: list[int] = []
        self._entries = 0
        """Entries in all buckets: one for each armed key, and the dead."""
        self._to_tidy: list[int] = []
        """Buckets that the pass under way has not looked at, or not at all of it: that is the last one."""
        self._untidy: dict[int, Item] = {}
        """What it has not looked at of that one: a new dict has taken its place."""
        self._hand = 0
        """The place in `_order` whose room was looked at last."""
        self._to_settle: list[int] = []
        """Buckets that `settle` has not looked at since it began, the oldest last."""
        self._settled_us = 0
        """When it began."""
        self._seen_us = 0
        """The time that `due` was last asked about."""
        self.behind = False
        """Whether `due` stopped before it had looked at everything whose time had come: it is to be asked again soon."""

    def __len__(self) -> int:
        return len(self._near) + len(self._far)

    def __contains__(self, key: int) -> bool:
        return self.get(key) is not None

    def get(self, key: int) -> int | None:
        """Return the deadline of a key, in microseconds; None: it is not armed."""
        deadline_us = self._near.of(key).get(key)
        return self._far.get(key) if deadline_us is None and self._far.count else deadline_us

    def items(self) -> Iterator[tuple[int, int]]:
        """Iterate over the armed keys and their deadlines."""
        return chain(self._near.items(), self._far.items())

    @property
    def dead(self) -> int:
        """Return how many entries stand for no deadline."""
        return self._entries - len(self._near)

    def arm(self, key: int, item: Item, deadline_us: int) -> None:
        """Make `key` due at `deadline_us`; if it is armed already, at a later deadline than it has."""
        if self._far.count and self._far.extend(key, deadline_us):
            return
        near = self._near.of(key)
        known = key in near
        near[key] = deadline_us
        if not known:
            self._place(key, item, deadline_us)

    def arm_together(self, items: dict[int, Item], deadline_us: int) -> None:
        """Make keys that are not armed due at one deadline, each with its item."""
        number = self._number(deadline_us)
        if len(self._bucket(number)) < BUCKET_MAX:
            self._arm_in(number, items, deadline_us)
            return
        for overflow, keys in groupby(items, _overflow):
            self._arm_in(number + overflow, {key: items[key] for key in keys}, deadline_us)

    def _arm_in(self, number: int, items: dict[int, Item], deadline_us: int) -> None:
        self._near.update(dict.fromkeys(items, deadline_us))
        bucket = self._bucket(number)
        before = len(bucket)
        bucket.update(items)
        self._entries += len(bucket) - before

    def extend(self, key: int, deadline_us: int) -> bool:
        """Move the deadline of a key, but never back (rule L3: nothing moves a receipt back). Return whether it is armed."""
        near = self._near.of(key)
        known_us = near.get(key)
        if known_us is None:
            return self._far.extend(key, deadline_us)
        if deadline_us > known_us:
            near[key] = deadline_us
        return True

    def shorten(self, key: int, item: Item, deadline_us: int) -> None:
        """Give an armed key a deadline that may be earlier than the one it has."""
        self.disarm(key)
        self.arm(key, item, deadline_us)

    def disarm(self, key: int) -> None:
        """Forget `key`; nothing happens if it is not armed."""
        self.disarm_all((key,))

    def disarm_all(self, keys: Collection[int]) -> None:
        """Forget these keys, as far as they are armed."""
        buckets, far = self._buckets, self._far
        for key, near in zip(keys, self._near.of_all(keys), strict=True):
            deadline_us = near.pop(key, None)
            if deadline_us is None:
                if far.count:
                    far.remove(key)
                continue
            tick = deadline_us // BUCKET_US
            bucket = buckets.get(tick * PLACES) or buckets.get((tick - tick % WIDE) * PLACES)
            if (bucket and bucket.pop(key, None) is not None) or self._remove(key, tick):
                self._entries -= 1

    def _remove(self, key: int, tick: int) -> bool:
        """Remove a key's entry, wherever one for this tick may lie. Return False if it was extended, and has none there."""
        narrow, wide, overflow = tick * PLACES, (tick - tick % WIDE) * PLACES, _overflow(key)
        for number in (wide, narrow + overflow, wide + overflow):
            bucket = self._buckets.get(number)
            if bucket and bucket.pop(key, None) is not None:
                return True
        return self._untidy.pop(key, None) is not None

    def due(self, now_us: int, count_max: int) -> list[tuple[int, Item]]:
        """Return up to `count_max` keys whose deadline has passed, in their order to a bucket, and disarm them. Never one early."""
        self._seen_us = now_us
        looked_at, self.behind = 0, False
        if self._far.next_us <= now_us + FAR_US:
            looked_at = self._bring_near(now_us)
            self.behind = self._far.next_us <= now_us + FAR_US
        found: list[tuple[int, Item]] = []
        while self._order and len(found) < count_max:
            number = self._order[0]
            # A bucket is looked at when its last deadline has passed, a wide one at its beginning: late by up to 10 ms,
            # never early.
            end_us = _end_us(number)
            if end_us > now_us:
                break
            bucket = self._buckets.get(number, {})
            while bucket and len(found) < count_max:
                if looked_at >= DUE_SLICE:
                    # After an election all leases of one ttl lie in one bucket, and have been renewed since.
                    self.behind = True
                    return found
                count = min(len(bucket), count_max - len(found), DUE_SLICE - looked_at)
                looked_at += count
                entries = list(starmap(bucket.popitem, repeat((), count)))
                self._entries -= count
                # Not by `now_us`: when many are overdue, one that was renewed would end before others that were due earlier.
                found += self._take_due(entries, end_us)
            if not bucket:
                self._drop_first()
        return found

    def _take_due(self, entries: list[tuple[int, Item]], end_us: int) -> list[tuple[int, Item]]:
        """Disarm and return those of a bucket's entries that are due before its end. The other living ones move on."""
        keys = [key for key, _ in entries]
        homes = list(self._near.of_all(keys))
        deadlines: list[Any] = list(map(dict.get, homes, keys, strict=True))
        # In a mass expiry all are due, and none needs a step of the interpreter (bench: expiry).
        if all(deadlines) and max(deadlines) < end_us:
            deque(map(dict.pop, homes, keys, strict=True), maxlen=0)
            return entries
        found: list[tuple[int, Item]] = []
        for (key, item), near, deadline_us in zip(entries, homes, deadlines, strict=True):
            if deadline_us is None:
                continue
            if deadline_us < end_us:
                del near[key]
                found.append((key, item))
            else:
                self._place(key, item, deadline_us)
        return found

    def put_back(self, found: Sequence[tuple[int, Item]]) -> None:
        """Arm again what `due` has just returned, so that it comes first the next time, in the same order."""
        # A bucket is emptied from its end. Overflows would have another order.
        self._arm_in(0, dict(reversed(found)), 0)

    def _bring_near(self, now_us: int) -> int:
        """Take out of the columns what is due soon, a block a call. Return how many keys that were."""
        # More than must be: else a block of many deadlines would be made anew for each of them.
        entries = self._far.take(now_us + 2 * FAR_US)
        for key, item, deadline_us in entries:
            self._near.of(key)[key] = deadline_us
            self._place(key, item, deadline_us)
        return len(entries)

    def next_us(self) -> int | None:
        """Return a time before which `due` has nothing to look at, or None if it never has."""
        order, buckets = self._order, self._buckets
        left = EMPTY_SLICE
        while order and left and not buckets.get(order[0]):
            left -= 1
            # All that was due in it was disarmed, or moved: nobody need wake up for that.
            self._drop_first()
        next_us = _end_us(order[0]) if order else NEVER_US
        if self._far.count:
            next_us = min(next_us, self._far.next_us - FAR_US)
        return None if next_us == NEVER_US else next_us

    def _drop_first(self) -> None:
        """Drop the first bucket, which is empty; or give it back what `tidy` has not looked at."""
        number = self._order[0]
        if self._is_untidy(number):
            self._buckets[number], self._untidy = self._untidy, {}
        else:
            heapq.heappop(self._order)
            self._buckets.pop(number, None)

    def tidy(self) -> None:
        """Drop dead entries when they outnumber the living, and free unused room: a slice a call, so that no turn stalls."""
        self._near.balance()
        self._shrink_buckets()
        if not self._to_tidy:
            if self._entries <= DEAD_ALLOWED or self.dead <= len(self._near) + DEAD_ALLOWED:
                return
            self._to_tidy = list(self._buckets)
        looked_at = 0
        while self._to_tidy and looked_at < TIDY_SLICE:
            number = self._to_tidy[-1]
            if not self._untidy and self._buckets.get(number):
                self._untidy, self._buckets[number] = self._buckets[number], {}
            looked_at += 1 + self._tidy_some(TIDY_SLICE - looked_at)
            if not self._untidy:
                # A dict that was emptied key by key keeps the room of all of them.
                self._untidy.clear()
                self._to_tidy.pop()

    def _shrink_buckets(self) -> None:
        """Go round the buckets: drop the empty ones, and make those anew that are mostly empty. Their entries keep their order."""
        order, buckets = self._order, self._buckets
        # Not the first: it goes as soon as it is empty.
        for _ in range(min(len(order) - 1, SHRINK_SLICE)):
            self._hand = self._hand % (len(order) - 1) + 1
            number = order[self._hand]
            bucket = buckets[number]
            is_sparse = getsizeof(bucket) > _EMPTY_SIZE + ENTRY_SIZE_MAX * len(bucket)
            if not bucket and not self._is_untidy(number):
                _remove_from_heap(order, self._hand)
                del buckets[number]
            # Larger ones are few: where many keys are due late, they move into columns.
            elif is_sparse and len(bucket) <= TIDY_SLICE:
                buckets[number] = dict(bucket.items())

    def _is_untidy(self, number: int) -> bool:
        """Return whether entries of a bucket lie in `_untidy`: it is due then, even if it looks empty."""
        return bool(self._untidy) and self._to_tidy[-1] == number

    def _tidy_some(self, count_max: int) -> int:
        """Put up to `count_max` entries where they are due by now, but for the dead. Return how many it looked at."""
        entries = [self._untidy.popitem() for _ in range(min(len(self._untidy), count_max))]
        self._entries -= len(entries)
        for key, item in entries:
            deadline_us = self._near.of(key).get(key)
            if deadline_us is not None:
                self._place(key, item, deadline_us)
        return len(entries)

    def settle(self, now_us: int) -> None:
        """Move into columns what has been armed for a while and is due late: a slice a call."""
        if len(self._near) <= NEAR_MAX:
            return
        far = ((now_us + 2 * FAR_US) // BUCKET_US + 1) * PLACES
        if not self._to_settle and now_us - self._settled_us >= SETTLE_EVERY_US:
            self._to_settle = [n for n, some in self._buckets.items() if some and n >= far]
            self._to_settle.reverse()
            self._settled_us = now_us
        looked_at = 0
        while self._to_settle and looked_at < SETTLE_SLICE and len(self._near) > NEAR_MAX:
            number = self._to_settle[-1]
            bucket = self._buckets.get(number)
            # A pass that was broken off may go on when what it was to move is due.
            if bucket and number >= far:
                looked_at += self._settle_bucket(bucket, SETTLE_SLICE - looked_at)
            else:
                self._to_settle.pop()

    def _settle_bucket(self, bucket: dict[int, Item], count_max: int) -> int:
        """Move up to `count_max` entries of a bucket, and drop the dead among them. Return how many it looked at."""
        # The oldest first: tokens grow, and what is above all keys in the columns is added without a merge.
        keys = sorted(islice(bucket, count_max))
        self._entries -= len(keys)
        deadlines: Iterable[Any] = map(dict.pop, self._near.of_all(keys), keys, repeat(None))
        entries = zip(keys, map(bucket.pop, keys), deadlines, strict=True)
        moved = [entry for entry in entries if entry[2] is not None]
        if moved:
            self._far.add(moved)
        return len(keys)

    def parts(self) -> list[Any]:
        """Return the large containers that it is made of."""
        return [*self._near.dicts, *self._buckets.values(), *self._far.parts()]

    def clear(self) -> None:
        """Forget everything, and leave what `parts` returned as it is."""
        self._far.clear()
        self._to_settle.clear()
        self._near = ShardedIntMap()
        self._buckets.clear()
        self._order.clear()
        self._entries = 0
        self._to_tidy.clear()
        self._untidy.clear()
        self.behind = False

    def _place(self, key: int, item: Item, deadline_us: int) -> None:
        number = self._number(deadline_us)
        bucket = self._bucket(number)
        if len(bucket) >= BUCKET_MAX and key not in bucket:
            bucket = self._bucket(number + _overflow(key))
        if key not in bucket:
            bucket[key] = item
            self._entries += 1

    def _number(self, deadline_us: int) -> int:
        """Return the number of the bucket in which a deadline belongs."""
        tick = deadline_us // BUCKET_US
        wide = tick - tick % WIDE
        return PLACES * (wide if wide * BUCKET_US > self._seen_us + FAR_US else tick)

    def _bucket(self, number: int) -> dict[int, Item]:
        bucket = self._buckets.get(number)
        if bucket is None:
            bucket = self._buckets[number] = {}
            heapq.heappush(self._order, number)
        return bucket


def _overflow(key: int) -> int:
    """Return how far behind a full bucket the one lies that takes this key."""
    # Overflows of one size would all grow in the same turn. And leases that were granted together lie together in memory.
    return 1 + isqrt(key // RUN % OVERFLOWS**2)


def _end_us(number: int) -> int:
    """Return when a bucket is looked at."""
    return (number // PLACES + 1) * BUCKET_US


def _remove_from_heap(heap: list[int], at: int) -> None:
    """Remove `heap[at]` in log n steps: its ancestors move down over it, which leaves the root there twice."""
    while at:
        parent = (at - 1) // 2
        heap[at] = heap[parent]
        at = parent
    heapq.heappop(heap)
