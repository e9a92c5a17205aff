"""The encoder of valid values. It gives the bytes of `codec.pack` faster, and also encodes typed records.

Check a caller's value with `codec.pack` first: this one would turn a date or a UUID into text.
"""

from typing import Any

from msgspec.msgpack import encode

from raftlock_wire.codec import pack


def pack_own(value: Any) -> bytes:
    """Return what `pack` does for a value that this process made or decoded. Any thread may call it."""
    try:
        return encode(value)
    except TypeError, RecursionError:
        # A faulty peer may send a timestamp or a very deep array, which must not crash this node.
        return pack(value)
