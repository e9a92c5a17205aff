"""The check of what watchers recorded: no change lost, repeated, reordered or invented (P7).

A stream is split at each reset into stretches, each of which claims to be complete from its holders on.
A stretch must make sense alone, agree with all other stretches, and agree with the clients' history.
A watch of a set is recorded as one stream for each shard, since only each shard's changes have an order.
"""

import bisect
import itertools
import json
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from chaos.beliefs import grants
from chaos.workloads.base import Findings, Records, Tried
from raftlock_wire.shards import shard_of
from tests.verification.linearizability import Claim, Outcome
from tests.verification.linearizability.history import NO_LIMIT
from tests.verification.linearizability.lock_model import fit_together

RESUMED = "resumed"
"""The kind of the line with which a watcher records that it opens a watch from its cursor."""
BEGINNINGS = ("granted", "offered")
COMPARED_MIN = 20
RESUMES_MIN = 2

type Place = tuple[int, int]
"""A cursor's log index and position."""
type Key = tuple[str, int]
"""A name and a token."""


class Scope(NamedTuple):
    """What a watch is on: a name or a prefix, within one shard."""

    name: str | None = None
    prefix: str | None = None
    shard: int = 0
    shards: int = 1

    def covers(self, name: str) -> bool:
        """Return whether the watch reports a name."""
        if shard_of(name, self.shards) != self.shard:
            return False
        return name == self.name if self.prefix is None else name.startswith(self.prefix)


class Seen(NamedTuple):
    """One change, as a line of a watcher's file."""

    kind: str
    log_index: int = 0
    position: int = 0
    resource: str = ""
    token: int = 0
    owner: str = ""
    weight: int = 1
    limit: int = 1
    offer: bool = False
    cause: str = ""
    value: str = ""

    @property
    def place(self) -> Place:
        """Return its place in the log."""
        return self.log_index, self.position

    @property
    def key(self) -> Key:
        """Return the claim that it is about."""
        return self.resource, self.token

    @property
    def claim(self) -> Claim:
        """Return that claim in the checker's form."""
        return Claim(self.resource, self.weight, self.limit or NO_LIMIT)

    def __str__(self) -> str:
        what = f"{self.kind} {self.cause}".strip()
        return f"{what} {self.resource!r} token {self.token} at {self.log_index}:{self.position}"


class Stream(NamedTuple):
    """Everything that one watcher recorded."""

    watcher: str
    scope: Scope
    seen: list[Seen]


class Stretch(NamedTuple):
    """The holders at one place, and the changes from there to the next reset."""

    stream: Stream
    start: Place
    holders: dict[Key, Seen]
    changes: list[Seen]


def read_streams(folder: Path) -> list[Stream]:
    """Read the watchers' files. A last line that was cut off by a kill is left out."""
    streams = []
    for path in sorted(folder.glob("watch-*.jsonl")):
        scope, *lines = map(json.loads, path.read_text().split("\n")[:-1])
        streams.append(Stream(path.stem, Scope(*scope), [Seen(*line) for line in lines]))
    return streams


def _split(stream: Stream, problems: list[str]) -> Iterator[Stretch]:
    """Yield a stream's stretches, and add to `problems` what belongs to none."""
    holders: dict[Key, Seen] | None = None
    stretch: Stretch | None = None
    for seen in stream.seen:
        match seen.kind:
            case "reset":
                yield from [stretch] if stretch else []
                holders, stretch = {}, None
            case "holder" if holders is not None and seen.key not in holders:
                holders[seen.key] = seen
            case "synced" if holders is not None:
                stretch = Stretch(stream, seen.place, holders, [])
                holders = None
            case kind if kind == RESUMED:
                pass
            case kind if stretch and kind not in ("holder", "synced"):
                stretch.changes.append(seen)
            case _:
                problems.append(f"{stream.watcher}: {seen} is out of place around a reset")
    yield from [stretch] if stretch else []


def _nonsense(stretch: Stretch) -> Iterator[str]:
    """Yield each change that cannot follow the ones before it."""
    holders, place = dict(stretch.holders), stretch.start
    for seen in stretch.changes:
        before = holders.get(seen.key)
        if seen.place <= place:
            yield f"{seen} is repeated or out of order"
            continue
        if not stretch.stream.scope.covers(seen.resource):
            yield f"{seen} is outside the watch"
        elif (before is None) != (seen.kind in BEGINNINGS):
            yield f"{seen} is of a grant that {'had begun' if before else 'is not held'}"
        elif before and (before.offer and not seen.offer) != (seen.kind == "taken_up"):
            yield f"{seen} does not follow from {before}"
        holders[seen.key], place = seen, seen.place
        if seen.kind == "ended":
            del holders[seen.key]
        elif not fit_together([h.claim for h in holders.values() if h.resource == seen.resource]):
            yield f"{seen} does not fit beside the holders that the watch has shown"


class Others:
    """All changes that any watcher saw, against which each stretch is compared."""

    def __init__(self, stretches: Sequence[Stretch]) -> None:
        self._changes = {seen.place: seen for one in stretches for seen in one.changes}
        self._places = sorted(self._changes)
        self._began = {s.key: s.place for s in self._changes.values() if s.kind in BEGINNINGS}
        self._ended = {s.key: s.place for s in self._changes.values() if s.kind == "ended"}
        self._held_at = dict(self._held({stretch.start for stretch in stretches}))

    def _held(self, starts: set[Place]) -> Iterator[tuple[Place, set[Key]]]:
        """Yield each start with the claims that were seen to begin before it and to end after it."""
        held: set[Key] = set()
        for place in sorted(starts.union(self._places)):
            if (seen := self._changes.get(place)) is not None:
                if seen.kind in BEGINNINGS and seen.key in self._ended:
                    held.add(seen.key)
                elif seen.kind == "ended":
                    held.discard(seen.key)
            if place in starts:
                yield place, set(held)

    def differences(self, stretch: Stretch) -> Iterator[str]:
        """Yield each change and each initial holder on which another watcher disagrees."""
        start, own = stretch.start, {seen.place: seen for seen in stretch.changes}
        first = bisect.bisect(self._places, start)
        for place in self._places[first : bisect.bisect(self._places, max(own, default=start))]:
            other = self._changes[place]
            if place not in own and stretch.stream.scope.covers(other.resource):
                yield f"{other} is missing, which another watcher saw"
            elif own.get(place, other) != other:
                yield f"{own[place]!r} differs from another watcher's {other!r}"
        for key, holder in stretch.holders.items():
            if self._began.get(key, start) > start or self._ended.get(key, (NO_LIMIT, 0)) <= start:
                yield f"{holder} was no holder at {start}, as another watcher saw"
        for name, token in sorted(self._held_at[start].difference(stretch.holders)):
            if stretch.stream.scope.covers(name):
                yield f"token {token} of {name!r} is missing from the holders at {start}"


class Told:
    """What the clients were told, against which each stretch is compared."""

    def __init__(self, records: Records) -> None:
        self._grants = grants(records.ops)
        self._released_ns = {
            op.token: op.return_ns
            for op in records.ops
            if op.f == "release" and op.outcome is Outcome.OK
        }
        self._proclaimed: dict[int, list[str]] = {}
        for note in records.noted("proclaimed"):
            self._proclaimed.setdefault(note["token"], []).append(note["value"])

    def differences(self, stretch: Stretch) -> Iterator[str]:
        """Yield what was acknowledged between a stretch's first and last grants, and is not in it."""
        began = {seen.key: seen for seen in stretch.changes if seen.kind in BEGINNINGS}
        ended = {seen.key: seen for seen in stretch.changes if seen.kind == "ended"}
        values = {seen.value for seen in stretch.changes if seen.kind == "metadata"}
        tokens = [token for _, token in began]
        # The stretch may start or stop between the names of its first or last grant.
        first = bisect.bisect(self._grants, min(tokens, default=0), key=lambda op: op.token)
        last = bisect.bisect_left(self._grants, max(tokens, default=0), key=lambda op: op.token)
        within = self._grants[first:last]
        reached_ns = max((op.call_ns for op in within), default=0)
        covers = stretch.stream.scope.covers
        watched = [(op, claim) for op in within for claim in op.claims if covers(claim.resource)]
        for op, claim in watched:
            beginning, end = began.get(key := (claim.resource, op.token)), ended.get(key)
            if beginning is None or (beginning.claim, beginning.owner) != (
                claim,
                op.asked["owner"],
            ):
                yield f"it has {repr(beginning) if beginning else 'no grant'} for {op}"
            elif end is None:
                if self._released_ns.get(op.token, reached_ns) < reached_ns:
                    yield f"the release is missing for {op}"
            elif end.offer or (op.token in self._released_ns and end.cause != "released"):
                yield f"{end!r} is not how this ended: {op}"
            elif lost := set(self._proclaimed.get(op.token, ())) - values:
                yield f"the values {sorted(lost)} are missing for {op}"


def judge(records: Records) -> Findings:
    """Check every stretch alone, against the others, and against the history."""
    streams, problems = read_streams(records.folder), list[str]()
    for number, shard in enumerate(records.by_shard()):
        own = [stream for stream in streams if stream.scope.shard == number]
        stretches = [stretch for stream in own for stretch in _split(stream, problems)]
        others, told = Others(stretches), Told(shard)
        for one in stretches:
            found = itertools.chain(_nonsense(one), others.differences(one), told.differences(one))
            problems += [f"{one.stream.watcher}: {problem}" for problem in found]
    watchers = Counter(
        (stream.scope.shard, place)
        for stream in streams
        for place in {s.place for s in stream.seen if s.token}
    )
    resumes = sum(
        before.kind == RESUMED and seen.kind not in (RESUMED, "reset")
        for stream in streams
        for before, seen in itertools.pairwise(stream.seen)
    )
    compared = sum(count > 1 for (_, place), count in watchers.items() if place != (0, 0))
    return Findings(
        problems,
        [
            Tried("changes seen by several watchers", compared, COMPARED_MIN),
            Tried("watches resumed without a reset", resumes, RESUMES_MIN),
        ],
    )
