"""Frames of one acquire, release or keep-alive, as a client sends them that waits for each answer: a short way past the door.

It owns which frames may take it. It refuses nothing: all others are left to the door, and it must not matter which way a
frame took. msgspec decodes and checks such a frame in one call (bench: closed_1000).
"""

from collections.abc import Callable
from typing import Annotated, Any

from msgspec import Meta, MsgspecError
from msgspec.msgpack import Decoder

from raftlock.replica.admission.classify import CHARACTER_SIZE_MAX
from raftlock.replica.admission.connection import Origin
from raftlock_wire import limits
from raftlock_wire.codec import array_header, pack
from raftlock_wire.messages import Op

_Number = Annotated[int, Meta(gt=0, le=limits.NUMBER_MAX)]
_Slot = Annotated[int, Meta(ge=0, lt=limits.SLOTS_MAX)]
_Resource = Annotated[
    str, Meta(min_length=1, max_length=limits.RESOURCE_SIZE_MAX // CHARACTER_SIZE_MAX)
]
_Owner = Annotated[str, Meta(min_length=1, max_length=limits.OWNER_SIZE_MAX // CHARACTER_SIZE_MAX)]
_Ttl = Annotated[int, Meta(ge=0, le=limits.TTL_MS_MAX)]
_Wait = Annotated[int, Meta(ge=0, le=limits.WAIT_MS_MAX)]
_Acquire = tuple[int, _Number, _Number, _Slot, _Number, _Resource, _Owner, _Ttl, _Wait, None]
_Release = tuple[int, _Number, _Resource, _Number]
_KeepAlive = tuple[int, _Number, _Number]

KEEP_ALIVE_HEAD = array_header(1) + array_header(3) + pack(Op.KEEP_ALIVE)
_DECODERS: dict[bytes, Callable[[bytes], tuple[tuple[Any, ...]]]] = {
    array_header(1) + array_header(10) + pack(Op.ACQUIRE): Decoder(tuple[_Acquire]).decode,
    array_header(1) + array_header(4) + pack(Op.RELEASE): Decoder(tuple[_Release]).decode,
    KEEP_ALIVE_HEAD: Decoder(tuple[_KeepAlive]).decode,
}
"""By a frame's first three bytes."""
_ACQUIRE, _RELEASE = int(Op.ACQUIRE), int(Op.RELEASE)


def single(origin: Origin, payload: bytes) -> tuple[Any, ...] | None:
    """Return the one request of a frame, if the door would surely let it in where there is room; else None."""
    decode = _DECODERS.get(payload[:3])
    if decode is None or (origin.local and not origin.greeted):
        return None
    if origin.rights is not None and not origin.rights.locks_all:
        return None
    try:
        (request,) = decode(payload)
    except MsgspecError, UnicodeDecodeError:
        return None
    if request[0] == _RELEASE:
        return request
    if origin.local and request[2] not in origin.attached:
        return None
    return None if request[0] == _ACQUIRE and 0 < request[7] < limits.TTL_MS_MIN else request
