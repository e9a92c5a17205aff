"""Object keys, and the hash-chained daily manifests that list the objects.

A manifest is a pure function of its day's objects, so every shipper writes the same bytes. A day
that has a manifest is called closed.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, NamedTuple

from raftlock.audit.segments.format import ZERO_DIGEST, AuditDamaged, Header
from raftlock.audit.stores.store import Listed

RECORDS = "records/"
MANIFESTS = "manifests/"
CLUSTER_KEY = "cluster.json"
FORMAT = 1
_ITEM = (str, int, int, int, str)
NO_MANIFEST = ZERO_DIGEST.hex()
"""The `previous` hash of the first manifest."""
_KEY = re.compile(
    r"records/day=(\d{4}-\d\d-\d\d)/hour=(\d\d)/(\d{20})-(\d{20})-([0-9a-f]{64})\.parquet"
)
_MANIFEST = re.compile(r"manifests/day=(\d{4}-\d\d-\d\d)\.json")


class Shipped(NamedTuple):
    """A shipped object, as described by its key and listing."""

    first: int
    last: int
    segment: str
    """The digest of the segment that it was made from, in hex."""
    day: str
    hour: int
    key: str
    size: int
    cold: bool = False
    """See `Listed`."""


class Item(NamedTuple):
    """A manifest's entry for one object."""

    key: str
    first: int
    last: int
    size: int
    sha256: str


class ListedGap(NamedTuple):
    """A gap declaration (see `lost_ranges`), as described by its key and listing."""

    first: int
    last: int
    key: str
    size: int


class Manifest(NamedTuple):
    """The contents of one completed day."""

    cluster: str
    day: str
    previous: str
    """The SHA-256 of the previous manifest's bytes."""
    objects: tuple[Item, ...]
    gaps: tuple[Item, ...] = ()
    """Declarations of gaps before or between the objects, each with its actual gap's range."""

    @property
    def first(self) -> int:
        """Return the day's first index, or that of a gap before it."""
        return min(one.first for one in (*self.gaps[:1], self.objects[0]))

    @property
    def last(self) -> int:
        """Return the day's last index."""
        return self.objects[-1].last


class Missing(NamedTuple):
    """An undeclared gap between two objects, which prevents closing the day."""

    first: int
    last: int
    day: str


class Day(NamedTuple):
    """A completed day, ready for its manifest."""

    name: str
    objects: list[Shipped]
    gaps: list[ListedGap]
    """The day's gap declarations, each with its actual gap's range."""


def day_of(wall_us: int) -> str:
    """Return the UTC day of a time."""
    return f"{datetime.fromtimestamp(wall_us // 1_000_000, UTC):%Y-%m-%d}"


def day_prefix(day: str) -> str:
    """Return the key prefix of a day's objects."""
    return f"{RECORDS}day={day}/"


def key_of(header: Header) -> str:
    """Return a segment's object key, which is unique and the same on every node."""
    hour = header.first_wall_us // 3_600_000_000 % 24
    digest = header.digest.hex()
    name = f"{header.first:020d}-{header.last:020d}-{digest}.parquet"
    return f"{day_prefix(day_of(header.first_wall_us))}hour={hour:02d}/{name}"


def parse_key(listed: Listed) -> Shipped | None:
    """Parse a listed key, or return None if it is not that of a record object."""
    match = _KEY.fullmatch(listed.key)
    if match is None:
        return None
    day, hour, first, last, segment = match.groups()
    return Shipped(int(first), int(last), segment, day, int(hour), *listed)


def shipped(listing: Iterable[Listed]) -> list[Shipped]:
    """Return the record objects of a listing, in log order."""
    return sorted(one for one in map(parse_key, listing) if one is not None)


def manifest_key(day: str) -> str:
    """Return the key of a day's manifest."""
    return f"{MANIFESTS}day={day}.json"


def manifest_day(key: str) -> str | None:
    """Return the day in a manifest's key, or None for any other key."""
    match = _MANIFEST.fullmatch(key)
    return None if match is None else match[1]


def encode_cluster(cluster: str) -> bytes:
    """Encode the object that says which cluster a store belongs to."""
    return encode_json({"cluster": cluster, "format": FORMAT})


def encode_manifest(manifest: Manifest) -> bytes:
    """Encode a manifest in its canonical form."""
    values = manifest._asdict() | {
        "format": FORMAT,
        "first": manifest.first,
        "last": manifest.last,
        "objects": [item._asdict() for item in manifest.objects],
        "gaps": [item._asdict() for item in manifest.gaps],
    }
    if not manifest.gaps:
        del values["gaps"]
    return encode_json(values)


def decode_manifest(data: bytes, *, file: str) -> Manifest:
    """Decode a manifest. Raise AuditDamaged unless it is in canonical form."""
    try:
        values: Mapping[str, Any] = json.loads(data)
        items = tuple(Item(**one) for one in values["objects"])
        gaps = tuple(Item(**one) for one in values.get("gaps", ()))
        manifest = Manifest(values["cluster"], values["day"], values["previous"], items, gaps)
        same = encode_manifest(manifest) == data and _fits(manifest)
    except (ValueError, KeyError, TypeError, IndexError, RecursionError) as error:
        raise AuditDamaged(file=file, offset=0, problem=f"not a valid manifest: {error}") from error
    if not same or manifest_key(manifest.day) != file:
        raise AuditDamaged(
            file=file,
            offset=0,
            problem="not a valid manifest: inconsistent, or not in canonical form",
        )
    return manifest


def _fits(manifest: Manifest) -> bool:
    """Return whether every field has the type that verification relies on."""
    texts = all(type(text) is str for text in manifest[:3])
    items = (*manifest.objects, *manifest.gaps)
    return texts and all(tuple(map(type, one)) == _ITEM for one in items)


def complete_days(
    objects: Iterable[Shipped], *, after: int | None, noted: Sequence[ListedGap] = ()
) -> Iterator[Day | Missing]:
    """Yield the days that can be closed, oldest first, and then any gap that blocks the next.

    `objects` are those of the open days in log order, and are consumed lazily. `after` is the last
    index that a manifest covers. A gap that one of `noted` covers does not block, and belongs to
    the day of the object after it. A day is complete only when a later day's object continues it,
    so the newest never is.
    """
    day, last = Day("", [], []), after
    missing: Missing | None = None
    for one in objects:
        lost: list[ListedGap] = []
        if missing is None and last is not None and one.first != last + 1:
            hole = (last + 1, one.first - 1)
            lost = [
                note._replace(first=hole[0], last=hole[1]) for note in noted if _covers(note, *hole)
            ]
            if not lost:
                missing = Missing(*hole, day.name or one.day)
        if one.day != day.name:
            if missing is not None:
                yield missing
                return
            if day.objects:
                yield day
            day = Day(one.day, [], [])
        day.gaps.extend(lost[:1])
        day.objects.append(one)
        last = one.last


def _covers(note: ListedGap, first: int, last: int) -> bool:
    return note.first <= first <= last <= note.last


def encode_json(values: Mapping[str, Any]) -> bytes:
    """Encode JSON in canonical form."""
    return (json.dumps(values, sort_keys=True, indent=1) + "\n").encode()
