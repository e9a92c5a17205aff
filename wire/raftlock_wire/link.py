"""The frames of a link: a gateway's connection, on which each request states whose it is."""

from collections.abc import Sequence
from typing import Annotated, NamedTuple

from msgspec import DecodeError, Meta, Raw
from msgspec.msgpack import Decoder, encode

from raftlock_wire import limits
from raftlock_wire.errors import BadFrame


class Sender(NamedTuple):
    """The caller that a request is authorized for, charged to and audited as."""

    principal: Annotated[str, Meta(max_length=limits.PRINCIPAL_SIZE_MAX)]
    address: Annotated[str, Meta(max_length=limits.ADDRESS_SIZE_MAX)]


type Senders = Sequence[Sender | None]
"""One for each request of a frame. None stands for the gateway itself."""

_decode = Decoder(
    tuple[Annotated[list[Sender | None], Meta(max_length=limits.FRAME_MESSAGES_MAX)], Raw]
).decode


def wrap(senders: Senders, frame: bytes) -> bytes:
    """Return a link's payload, given the payload of an ordinary frame."""
    return encode((senders, Raw(frame)))


def unwrap(payload: bytes) -> tuple[Senders, bytes]:
    """Undo `wrap`. Raise BadFrame."""
    try:
        senders, frame = _decode(payload)
    except (DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BadFrame(f"not an array of senders and requests: {error}") from None
    return senders, bytes(frame)
