"""Notes in a store of indexes that are lost: no node has them any more, and somebody said so.

Without one a hole keeps its day, and all that follow, without a manifest. Pure but for the Tier. It must not know nodes.
"""

import json
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from raftlock.audit.segments.format import AuditDamaged
from raftlock.audit.shipping.manifest import (
    MANIFESTS,
    RECORDS,
    Missing,
    Noted,
    Shipped,
    decode_manifest,
    encode_json,
    manifest_day,
    shipped,
)
from raftlock.audit.stores.store import Listed, Tier

GAPS = "gaps/"
_KEY = re.compile(r"gaps/(\d{20})-(\d{20})\.json")


class NotMissing(Exception):
    """These indexes are no hole of the store, or one that nobody may give up."""


class Gap(NamedTuple):
    """What was given up, by whom, and why."""

    cluster: str
    first: int
    last: int
    reason: str
    by: str
    at: str
    """When: ISO 8601, UTC."""


def gap_key(first: int, last: int) -> str:
    """Return the name of a note."""
    return f"{GAPS}{first:020d}-{last:020d}.json"


def encode_gap(gap: Gap) -> bytes:
    """Return a note's bytes: one form only."""
    return encode_json(gap._asdict())


def decode_gap(data: bytes, *, file: str) -> Gap:
    """Decode a note. Raise AuditDamaged for anything but the bytes that `encode_gap` makes."""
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


def parse_gap_key(listed: Listed) -> Noted | None:
    """Return what a note's name says; None if it is none."""
    match = _KEY.fullmatch(listed.key)
    return None if match is None else Noted(int(match[1]), int(match[2]), listed.key, listed.size)


def noted_gaps(tier: Tier) -> list[Noted]:
    """Return the notes of a store, by their names."""
    return [one for one in map(parse_gap_key, tier.list(GAPS)) if one is not None]


def holes(objects: Iterable[Shipped], *, after: int | None = None) -> Iterator[Missing]:
    """Return what is missing between objects, which are in the order of the log, each with the day behind it.

    `after`: the last index before them; None: they are the first.
    """
    for one in objects:
        if after is not None and one.first > after + 1:
            yield Missing(after + 1, one.first - 1, one.day)
        after = one.last


def give_up(tier: Tier, gap: Gap) -> None:
    """Note that these indexes are lost.

    Raise NotMissing if they are no hole, or one that a manifest stands against; AuditDamaged if that is none.
    """
    key = gap_key(gap.first, gap.last)
    # A bucket with versions takes a second put of a name: who repeats this, since an answer was lost, must not reach it.
    if tier.hashes(key):
        raise NotMissing(f"{gap.first}-{gap.last} was already declared lost: {tier.url}{key}")
    closed = [one.key for one in tier.list(MANIFESTS) if manifest_day(one.key) is not None]
    after, behind = None, ""
    if closed:
        newest = decode_manifest(tier.read(closed[-1]), file=closed[-1])
        if gap.first <= newest.last:
            problem = f"{newest.day} already has a manifest; records missing up to that day were deleted after shipping"
            raise NotMissing(f"{gap.first}-{gap.last}: {problem}")
        # Not from the objects of closed days: they expire.
        after, behind = newest.last, f"{RECORDS}day={newest.day}~"
    found = list(holes(shipped(tier.list(RECORDS, after=behind)), after=after))
    if all(one[:2] != (gap.first, gap.last) for one in found):
        lacks = ", ".join(f"{one.first}-{one.last}" for one in found[:10]) or "none"
        raise NotMissing(f"{gap.first}-{gap.last} is not a gap in {tier.url} (gaps: {lacks})")
    if not tier.put_new(key, encode_gap(gap)):
        raise NotMissing(f"{gap.first}-{gap.last} was already declared lost: {tier.url}{key}")
