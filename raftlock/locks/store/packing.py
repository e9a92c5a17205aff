"""Grants that have been held for a while, as bytes: a third of a record's memory, and nothing for the collector.

A bucket holds a grant as a tuple while it is young, and packed after that; which of them is no part of the state. What
is packed is what a snapshot holds of the grant beside its resource, so that neither saving nor loading looks into it.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, islice, repeat
from operator import itemgetter
from typing import Any
from zlib import crc32

from msgspec import Struct
from msgspec.msgpack import Decoder

from raftlock.locks.applied import Applied
from raftlock.locks.model import STATES, Grant, PlainGrant, as_grant
from raftlock_wire.codec import array_header, unpack_own
from raftlock_wire.messages import GrantState
from raftlock_wire.own import pack_own

type Packed = bytes
type Stored = Grant | PlainGrant | Packed

_FIELDS = len(Grant._fields)
_HEAD = array_header(_FIELDS)
_REST_HEAD = array_header(_FIELDS - 1)
_NAMELESS_HEAD = _HEAD + pack_own(None)
_REST_AT = len(_REST_HEAD)
YOUNG_MAX = 16_384
"""Grants that stay records in their buckets."""
SETTLE_SLICE = 5_000
"""Grants packed in one call of `settle`, some milliseconds: as many as a turn applies, so that it keeps up."""
_token = itemgetter(1)
_decode_fields = Decoder(tuple).decode


class Head(Struct, array_like=True, gc=False):
    """The first fields of a packed grant. The decoder makes no objects of the others, which saves a third of its time."""

    token: int
    rev: int
    state: int
    owner: str
    session: int
    slot: int
    n: int
    ttl_ms: int
    wait_ms: int
    metadata: dict[str, str] | None


class Owned(Struct, array_like=True, gc=False):
    """A packed grant up to its owner."""

    token: int
    rev: int
    state: int
    owner: str


class Lease(Struct, array_like=True, gc=False):
    """A packed grant for who asks when it ends, in a third of the time of a Grant. What is Any only keeps its place."""

    token: int
    rev: Any
    state: GrantState
    owner: Any
    session: Any
    slot: Any
    n: Any
    ttl_ms: int
    wait_ms: Any
    metadata: Any
    principal: Any
    address: Any
    granted_wall_us: Any
    stamp_us: int
    offer: bool
    cut: bool


_decode_heads = Decoder(list[Head]).decode
_decode_owned = Decoder(list[Owned]).decode
_decode_leases = Decoder(list[Lease]).decode


def packed(grant: Sequence[Any]) -> Packed:
    """Return what an old snapshot holds of a grant as a bucket keeps it. Raise ValueError if it is none."""
    if len(grant) != _FIELDS or grant[3] not in STATES:
        raise ValueError(f"not a grant: {grant!r:.120}")
    return pack_own(grant[1:])[_REST_AT:]


def fields_of(stored: Stored) -> PlainGrant:
    """Return a grant's fields without their names. Of a packed one the resource is None."""
    return _decode_fields(_NAMELESS_HEAD + stored) if isinstance(stored, bytes) else stored


def fields_of_all(stored: Sequence[Any]) -> Sequence[PlainGrant | None]:
    """Return `fields_of` each grant, and None for None. Decoded together they take half of the time."""
    kept = [one for one in stored if type(one) is bytes]
    if not kept:
        return stored
    rows = iter(unpack_own(_NAMELESS_HEAD.join([array_header(len(kept)), *kept])))
    return [next(rows) if type(one) is bytes else one for one in stored]


def heads_of(stored: Sequence[Any]) -> list[Head]:
    """Return the first fields of each grant."""
    try:
        return _decode_heads(_REST_HEAD.join([array_header(len(stored)), *stored]))
    except TypeError:
        # Some are records. Where many are asked for, that is rare.
        return heads_of(packed_all(stored))


def owners_of(stored: Sequence[Stored]) -> list[str]:
    """Return the owner of each grant."""
    joined = _REST_HEAD.join([array_header(len(stored)), *packed_all(stored)])
    return [grant.owner for grant in _decode_owned(joined)]


def may_be_owned(stored: Sequence[Stored], owner: str) -> list[bool]:
    """Return for each grant whether it may be this owner's. False is certain; True may come from another field."""
    encoded = pack_own(owner)
    return [type(one) is not bytes or one.find(encoded) >= 0 for one in stored]


def leases_in(bucket: Mapping[str, Stored]) -> list[tuple[str, Lease]]:
    """Return (resource, lease) of each grant of a bucket."""
    if not bucket:
        return []
    # Lists first: in that short loop the processor fetches many objects at once, and idle grants are in no cache.
    names, stored = list(bucket), packed_all(list(bucket.values()))
    leases = _decode_leases(_REST_HEAD.join([array_header(len(stored)), *stored]))
    return list(zip(names, leases, strict=True))


def grant_of(resource: str, stored: Stored) -> Grant:
    """Return the grant of a resource from what its bucket keeps."""
    if type(stored) is tuple:
        return as_grant(stored)
    if type(stored) is not bytes:
        return stored  # type: ignore[return-value]  # mypy does not narrow by `type(...) is`, the faster test
    return as_grant((resource, *unpack_own(_REST_HEAD + stored)))


def packed_all(grants: Iterable[Stored]) -> list[Packed]:
    """Return grants as a bucket keeps them when they have been held for a while."""
    return [g if type(g) is bytes else pack_own(g[1:])[_REST_AT:] for g in grants]


def encode_whole(names: Sequence[str], stored: Sequence[Packed]) -> bytes:
    """Return the encoding of an array of grants, each with its resource, as an old snapshot has it."""
    names_encoded = map(pack_own, names)
    parts = chain.from_iterable((_HEAD, n, s) for n, s in zip(names_encoded, stored, strict=True))
    return array_header(len(names)) + b"".join(parts)


class Young:
    """The living grants that were put into buckets last, the oldest first: those beyond the bound are packed."""

    def __init__(self, count_max: int | None = None) -> None:
        self._count_max = YOUNG_MAX if count_max is None else count_max
        self._grants: dict[int, PlainGrant] = {}
        """By token: nobody looks into a large table for the many that are over before they are old."""

    def __deepcopy__(self, memo: dict[int, Any]) -> Young:
        # A copy's grants are other records: they stay young until they change.
        return Young(self._count_max)

    def add(self, grant: PlainGrant) -> None:
        """Take a grant that was made at once, and is in its bucket now."""
        self._grants[_token(grant)] = grant

    def applied(self, applied: Applied, *, held: int) -> None:
        """Take what an entry handed on, changed and ended. `held`: how many grants the table has."""
        if held <= self._count_max:
            # All of them may stay records.
            if self._grants:
                self._grants = {}
            return
        self._grants.update(zip(map(_token, applied.granted), applied.granted, strict=True))
        if self._grants:
            # In C, and without a result: `deque` is what consumes an iterator so.
            deque(map(self._grants.pop, applied.ended, repeat(None)), maxlen=0)

    def settle(self, buckets: Sequence[dict[str, Stored]], mask: int) -> int:
        """Pack the oldest of what is beyond the bound: a slice a call. Return how many were packed."""
        beyond = len(self._grants) - self._count_max
        if beyond <= 0:
            return 0
        count = 0
        for token in list(islice(self._grants, min(beyond, SETTLE_SLICE))):
            grant = self._grants.pop(token)
            resource = grant[0]
            bucket = buckets[crc32(resource.encode()) & mask]
            # What was changed since may be another record.
            if bucket.get(resource) is grant:
                bucket[resource] = pack_own(grant[1:])[_REST_AT:]
                count += 1
        return count


def grants_in(bucket: Mapping[str, Stored]) -> list[Grant]:
    """Return the grants of a bucket, those that are records first."""
    if not bucket:
        return []
    kept = {name: stored for name, stored in bucket.items() if type(stored) is bytes}
    found = [grant_of(name, stored) for name, stored in bucket.items() if name not in kept]
    # Decoded together: one by one each takes half as long again.
    rows = unpack_own(array_header(len(kept)) + b"".join([_REST_HEAD + s for s in kept.values()]))
    found += [as_grant((name, *row)) for name, row in zip(kept, rows, strict=True)]
    return found
