"""The server's encoder. It gives the bytes of `codec.pack` faster, and also encodes typed records.

Clients keep `codec.pack`: they do not depend on msgspec, which would also turn a date or a UUID
into text where the caller should get an error.
"""

from typing import Any

from msgspec.msgpack import encode

from raftlock_wire.codec import pack


def pack_own(value: Any) -> bytes:
    """Return what `pack` does for a value that this node made or decoded. Any thread may call it."""
    try:
        return encode(value)
    except TypeError, RecursionError:
        # A faulty peer may send a timestamp or a very deep array, which must not crash this node.
        return pack(value)
