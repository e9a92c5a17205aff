"""Finds the principals, owners and prefixes that have the most locks, a slice at a time.

Each kind of record is read by hash bucket, in random order, until the sample is large enough. Every
record is thus equally likely to be counted, whatever its name or age. Only records under the
requested prefixes count towards the sample, so no figure depends on the rest of the table.
"""

import hashlib
import heapq
import math
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import batched, islice
from operator import itemgetter
from typing import Any, Protocol

from raftlock.locks import LockTable
from raftlock.locks.model import Grant, Waiter
from raftlock.locks.store.encoding import decode_all
from raftlock.locks.store.grants import BUCKETS
from raftlock.locks.store.sessions import SESSION_BUCKETS
from raftlock.replica.tenants.usage import Counts, Usage
from raftlock_wire.requests import Request
from raftlock_wire.top import Group, Ranking

SAMPLE_MAX = 100_000
"""Records of one kind after which the other buckets are left out."""
OF_ONE_NAME_MAX = 10_000
"""Of a name with more holders or waiters, only every nth is read."""
HITS_MIN = 6
"""Among millions of small groups, some are in a sample a few times by chance."""
RANKED_MAX = 64
"""Groups that are reported for each kind of record."""
BATCH = 1_000
_SKIPPED_PER_STEP = 8
PRINCIPAL, OWNER, PREFIX = range(3)

type Steps = Iterator[int]
"""Work that can be paused. It yields how many records it has read since the last pause."""


class _Counted[T](Protocol):
    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[T]: ...


class Tally:
    """How often each principal, owner and prefix occurs among one kind of record."""

    def __init__(self) -> None:
        self.counts: list[Counter[str]] = [Counter(), Counter(), Counter()]
        self.size = 0
        self.scale = 1.0
        """How many records each counted one stands for."""
        self.is_sampled = False


class Census:
    """One pass over a table, which may change in between."""

    def __init__(self, table: LockTable, prefixes: Sequence[str], seed: int) -> None:
        """Without `prefixes`, it covers all names, and also the sessions."""
        self._table, self._prefixes, self._seed = table, tuple(prefixes), str(seed).encode()
        self._grants = table.grants
        # A prefix ends at the next separator. Without one, it ends before the next digit.
        given = "|".join(map(re.escape, sorted(prefixes, key=len)))
        self._prefix_of = re.compile(rf"(?:{given})(?:.[^/:]*[/:]|\D*)", re.DOTALL).match
        meter = table.ledger.meter
        self._usage = (
            meter if isinstance(meter, Usage) and meter.is_complete and not prefixes else None
        )
        """The exact counts of principals, which a node keeps if it has quotas."""
        self._plain, self._claimed, self._awaited = Tally(), Tally(), Tally()
        self._waiters, self._sessions = Tally(), Tally()
        self.requests = Tally()
        self._ranked: list[set[str]] = [set(), set(), set()]
        self._is_complete = [True, True, True]

    @property
    def _tallies(self) -> tuple[Tally, ...]:
        locks = self._plain, self._claimed, self._awaited
        return *locks, self._waiters, self._sessions, self.requests

    def is_of(self, table: LockTable) -> bool:
        """Return whether this is still the table that it began with."""
        return table.grants is self._grants

    def parts(self) -> list[Any]:
        """Return the large containers, to be freed a slice at a time."""
        return [counts for tally in self._tallies for counts in tally.counts]

    # Counting

    def count_table(self) -> Steps:
        """Count the grants, waiters and sessions."""
        yield from self._sample(BUCKETS, self._read_plain, self._plain)
        if self._grants.claimed.count:
            yield from self._sample(BUCKETS, self._read_claimed, self._claimed)
        if self._table.waiter_count:
            yield from self._sample(BUCKETS, self._read_queues, self._awaited)
        self._waiters.scale = self._awaited.scale
        self._waiters.is_sampled = self._awaited.is_sampled
        if self._usage is None and not self._prefixes:
            yield from self._sample(SESSION_BUCKETS, self._read_sessions, self._sessions)
        for tally in self._tallies[:-1]:
            yield from self.rank(tally)
        if self._usage is not None:
            for counts in self._exact(self._usage):
                yield from self._rank(PRINCIPAL, counts.shards, least=1, per_step=16)

    def include(self, principals: Iterable[str]) -> None:
        """Report these principals, however small they are. A census of prefixes must not reveal them."""
        if not self._prefixes:
            self._ranked[PRINCIPAL].update(principals)

    def count_request(self, principal: str, request: Request) -> None:
        """Count a request. Only an acquire has an owner, and one of several names counts for its first."""
        claims = getattr(request, "claims", None)
        name = claims[0].resource if claims else getattr(request, "resource", None) or ""
        if self._prefixes and not name.startswith(self._prefixes):
            return
        by_principal, by_owner, by_prefix = self.requests.counts
        self.requests.size += 1
        by_principal[principal] += 1
        if name:
            by_prefix.update(self._prefixes_of([name]))
            if owner := getattr(request, "owner", None):
                by_owner[owner] += 1

    def _sample(self, count: int, read: Callable[[int], Steps], tally: Tally) -> Steps:
        numbers = list(range(count))
        for done in range(count):
            if tally.size >= SAMPLE_MAX:
                tally.scale, tally.is_sampled = count / done, True
                return
            at = done + self._random_below(count - done)
            number, numbers[at] = numbers[at], numbers[done]
            yield 1
            yield from read(number)

    def _random_below(self, end: int) -> int:
        self._seed = hashlib.blake2b(self._seed, digest_size=8).digest()
        return int.from_bytes(self._seed) % end

    def _wanted(self, names: Iterable[str]) -> list[str]:
        prefixes = self._prefixes
        return [name for name in names if name.startswith(prefixes)] if prefixes else list(names)

    def _prefixes_of(self, names: Iterable[str]) -> list[str]:
        return [*map(itemgetter(0), filter(None, map(self._prefix_of, names)))]

    def _add(
        self, tally: Tally, records: Sequence[Grant | Waiter], names: Sequence[str], weight: int = 1
    ) -> None:
        tally.size += len(records)
        principals = [record.principal for record in records] if self._usage is None else []
        columns = principals, [record.owner for record in records], self._prefixes_of(names)
        for counts, keys in zip(tally.counts, columns, strict=True):
            counts.update(
                keys if weight == 1 else {k: n * weight for k, n in Counter(keys).items()}
            )

    def _read_plain(self, number: int) -> Steps:
        bucket = self._table.grants.buckets[number]
        if names := self._wanted(bucket):
            stored = [bucket[name] for name in names] if self._prefixes else list(bucket.values())
            self._add(self._plain, decode_all(names, stored), names)
        yield len(names) + len(bucket) // _SKIPPED_PER_STEP

    def _read_claimed(self, number: int) -> Steps:
        bucket = self._table.grants.claimed.buckets.get(number, {})
        for name in self._wanted(bucket):
            if holders := bucket.get(name):
                grants, weight = self._thinned(holders.grants.values(), self._claimed)
                self._add(self._claimed, grants, [name] * len(grants), weight)
                yield 4 + len(grants)
        yield len(bucket) // _SKIPPED_PER_STEP

    def _read_queues(self, number: int) -> Steps:
        table = self._table
        bucket = table.queues.names_by_bucket.get(number, {})
        for name in self._wanted(bucket):
            if queue := table.queues.by_resource.get(name):
                queued, weight = self._thinned(queue, self._awaited)
                waiters = [one if isinstance(one, Waiter) else table.waiter(one) for one in queued]
                self._add(self._awaited, waiters, [name] * len(waiters), weight)
                # One that waits for several names is in several queues.
                once = [one for one in waiters if type(one) is Waiter or self._first(one) == name]
                self._add(self._waiters, once, [name] * len(once), weight)
                yield 8 + 2 * len(waiters)
        yield len(bucket) // _SKIPPED_PER_STEP

    def _first(self, waiter: Waiter) -> str:
        prefixes = self._prefixes or ""
        return next(one.resource for one in waiter.claims if one.resource.startswith(prefixes))

    def _thinned[T](self, records: _Counted[T], tally: Tally) -> tuple[list[T], int]:
        """Return the holders or waiters of a name that are read, and how many each stands for."""
        step = math.ceil(len(records) / OF_ONE_NAME_MAX)
        if step <= 1:
            return list(records), 1
        tally.is_sampled = True
        return list(islice(records, self._random_below(step), None, step)), step

    def _read_sessions(self, number: int) -> Steps:
        for some in batched(
            list(self._table.sessions.buckets[number].values()), BATCH, strict=False
        ):
            self._sessions.counts[PRINCIPAL].update([s.principal for s in some if not s.ended])
            self._sessions.size += len(some)
            yield len(some)

    # Ranking

    def rank(self, tally: Tally) -> Steps:
        """Choose the largest groups of a finished tally."""
        for by, counts in enumerate(tally.counts):
            parts = map(dict, batched(counts.items(), BATCH, strict=False))
            yield from self._rank(by, parts, least=HITS_MIN if tally.is_sampled else 1, per_step=4)

    def _rank(
        self, by: int, parts: Iterable[Mapping[str, int]], *, least: int, per_step: int
    ) -> Steps:
        largest: list[tuple[int, str]] = []
        seen = 0
        for part in parts:
            seen += len(part)
            if max(part.values(), default=0) >= least:
                largest += [(count, name) for name, count in part.items() if count >= least]
                largest = heapq.nlargest(RANKED_MAX, largest)
                if len(largest) == RANKED_MAX:
                    least = largest[-1][0] + 1
            yield 1 + len(part) // per_step
        self._ranked[by].update(name for _, name in largest)
        self._is_complete[by] &= seen == len(largest)

    @staticmethod
    def _exact(usage: Usage) -> tuple[Counts, ...]:
        return usage.locks, usage.waiters, usage.sessions

    def rankings(self) -> list[Ranking]:
        """Return the result by principal, owner and prefix."""
        return [self._ranking(by) for by in (PRINCIPAL, OWNER, PREFIX)]

    def _ranking(self, by: int) -> Ranking:
        usage = self._usage if by == PRINCIPAL else None
        columns = (self._plain, self._claimed, self._awaited), (self._waiters,), (self._sessions,)
        groups = []
        for name in sorted(self._ranked[by]):
            locks, waiters, sessions = (
                [counts[name] for counts in self._exact(usage)]
                if usage
                else [round(sum(t.counts[by][name] * t.scale for t in some)) for some in columns]
            )
            has_sessions = by == PRINCIPAL and not self._prefixes
            groups.append(
                Group(
                    name=name,
                    locks=locks,
                    waiters=waiters,
                    sessions=sessions if has_sessions else None,
                    rate=round(self.requests.counts[by][name] * self.requests.scale),
                )
            )
        scale = 1 if usage else max(tally.scale for tally in columns[0])
        return Ranking(
            groups=groups,
            is_complete=self._is_complete[by],
            sampled=[not usage and any(tally.is_sampled for tally in some) for some in columns],
            floor=round(HITS_MIN * scale) if scale > 1 else 0,
        )
