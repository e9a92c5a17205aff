"""The stored form of a grant: the msgpack encoding of its fields after the resource.

As bytes a grant takes a third of the memory of a record. Snapshots hold the same bytes, so neither
saving nor loading one has to look into its grants.
"""

from collections.abc import Iterable, Sequence

from msgspec import Struct
from msgspec.msgpack import Decoder, Encoder

from raftlock.locks.model import Grant
from raftlock_wire.codec import array_header

type Stored = bytes

_encode = Encoder().encode
_HEADER = array_header(len(Grant.__struct_fields__))
_HEADER_SIZE = len(_HEADER)
_UNNAMED = _HEADER + _encode("")
"""Put before a stored grant, it gives the encoding of a Grant with an empty resource."""


class _UpToOwner(Struct, array_like=True, gc=False):
    """The first fields of a Grant. The decoder skips the others."""

    resource: str
    token: int
    rev: int
    state: int
    owner: str


_decode = Decoder(Grant).decode
_decode_all = Decoder(list[Grant]).decode
_decode_owners = Decoder(list[_UpToOwner]).decode


def encode(grant: Grant) -> Stored:
    """Return the stored form of a grant."""
    return _encode(grant)[_HEADER_SIZE + len(_encode(grant.resource)) :]


def decode(resource: str, stored: Stored) -> Grant:
    """Return the grant of a resource. Raise ValueError if the bytes are not one."""
    grant = _decode(_UNNAMED + stored)
    grant.resource = resource
    return grant


def decode_all(resources: Iterable[str], stored: Sequence[Stored]) -> list[Grant]:
    """Return the grants of many resources, in one call of the decoder."""
    grants = _decode_all(_as_array(stored))
    for resource, grant in zip(resources, grants, strict=True):
        grant.resource = resource
    return grants


def owners_of(stored: Sequence[Stored]) -> list[str]:
    """Return the owner of each grant."""
    return [grant.owner for grant in _decode_owners(_as_array(stored))]


def principals_of(stored: Sequence[Stored]) -> list[str]:
    """Return the principal of each grant."""
    return [grant.principal for grant in _decode_all(_as_array(stored))]


def may_be_owned(stored: Sequence[Stored], owner: str) -> list[bool]:
    """Return for each grant whether this may be its owner or its principal. Only False is certain."""
    encoded = _encode(owner)
    return [one.find(encoded) >= 0 for one in stored]


def _as_array(stored: Sequence[Stored]) -> bytes:
    return _UNNAMED.join([array_header(len(stored)), *stored])
