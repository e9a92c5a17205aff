"""The encoder of a node: the bytes of `codec.pack` in a third of the time.

It is msgspec's, which comes with the extra `server`. Clients stay with `codec.pack`: msgspec makes text of a date or a UUID,
where a caller should get an error. What has no fixed shape is decoded by msgpack, which can be made strict.
"""

from typing import Any

from msgspec.msgpack import encode

from raftlock_wire.codec import pack


def pack_own(value: Any) -> bytes:
    """Return what `pack` does for a value that this node made or decoded. Any thread may call it."""
    try:
        return encode(value)
    except TypeError, RecursionError:
        # A timestamp, or arrays a thousand deep: a member that lies may send them, and must not end this node by that.
        return pack(value)
