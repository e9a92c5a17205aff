"""Gap declarations: objects in the store by which an operator declares records lost.

An undeclared gap blocks the manifest of its day and of all later days.
"""

import json
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from raftlock.audit.segments.format import AuditDamaged
from raftlock.audit.stores.manifest import (
    MANIFESTS,
    RECORDS,
    ListedGap,
    Missing,
    Shipped,
    decode_manifest,
    encode_json,
    manifest_day,
    shipped,
)
from raftlock.audit.stores.store import Listed, ObjectStore

GAPS = "gaps/"
_KEY = re.compile(r"gaps/(\d{20})-(\d{20})\.json")


class NotMissing(Exception):
    """The range is not a gap in the store, or may not be declared lost."""


class Gap(NamedTuple):
    """A gap declaration: which records were given up, by whom, and why."""

    cluster: str
    first: int
    last: int
    reason: str
    by: str
    at: str
    """When: ISO 8601, UTC."""


def gap_key(first: int, last: int) -> str:
    """Return the key of a declaration."""
    return f"{GAPS}{first:020d}-{last:020d}.json"


def encode_gap(gap: Gap) -> bytes:
    """Encode a declaration in its canonical form."""
    return encode_json(gap._asdict())


def decode_gap(data: bytes, *, file: str) -> Gap:
    """Decode a declaration. Raise AuditDamaged unless it is in canonical form."""
    try:
        gap = Gap(**json.loads(data))
        same = encode_gap(gap) == data and gap_key(gap.first, gap.last) == file
    except (ValueError, TypeError, RecursionError) as error:
        raise AuditDamaged(
            file=file, offset=0, problem=f"not a valid gap declaration: {error}"
        ) from error
    if not same:
        raise AuditDamaged(
            file=file,
            offset=0,
            problem="not a valid gap declaration: inconsistent, or not in canonical form",
        )
    return gap


def parse_gap_key(listed: Listed) -> ListedGap | None:
    """Parse a listed key, or return None if it is not that of a declaration."""
    match = _KEY.fullmatch(listed.key)
    return (
        None if match is None else ListedGap(int(match[1]), int(match[2]), listed.key, listed.size)
    )


def list_gaps(tier: ObjectStore) -> list[ListedGap]:
    """List a store's declarations without reading them."""
    return [one for one in map(parse_gap_key, tier.list(GAPS)) if one is not None]


def holes(objects: Iterable[Shipped], *, after: int | None = None) -> Iterator[Missing]:
    """Yield the gaps between objects in log order, each with the day of the object after it.

    `after` is the last index before the objects, or None if they are the first.
    """
    for one in objects:
        if after is not None and one.first > after + 1:
            yield Missing(after + 1, one.first - 1, one.day)
        after = one.last


def give_up(tier: ObjectStore, gap: Gap) -> None:
    """Declare a range lost.

    Raise NotMissing if it is not exactly a gap, or if a manifest already covers it. Raise
    AuditDamaged if the newest manifest is invalid.
    """
    key = gap_key(gap.first, gap.last)
    # Check first: a versioned bucket may accept a second put, so a retry after a lost response
    # would add a version.
    if tier.hashes(key):
        raise NotMissing(f"{gap.first}-{gap.last} was already declared lost: {tier.url}{key}")
    closed = [one.key for one in tier.list(MANIFESTS) if manifest_day(one.key) is not None]
    after, behind = None, ""
    if closed:
        newest = decode_manifest(tier.read(closed[-1]), file=closed[-1])
        if gap.first <= newest.last:
            problem = f"{newest.day} already has a manifest; records missing up to that day were deleted after shipping"
            raise NotMissing(f"{gap.first}-{gap.last}: {problem}")
        # Start from the manifest, because the objects of closed days may have expired.
        after, behind = newest.last, f"{RECORDS}day={newest.day}~"
    found = list(holes(shipped(tier.list(RECORDS, after=behind)), after=after))
    if all(one[:2] != (gap.first, gap.last) for one in found):
        lacks = ", ".join(f"{one.first}-{one.last}" for one in found[:10]) or "none"
        raise NotMissing(f"{gap.first}-{gap.last} is not a gap in {tier.url} (gaps: {lacks})")
    if not tier.put_new(key, encode_gap(gap)):
        raise NotMissing(f"{gap.first}-{gap.last} was already declared lost: {tier.url}{key}")
