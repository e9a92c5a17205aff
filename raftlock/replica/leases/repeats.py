"""Renew requests that a leader has seen before, known by their bytes: to decode and check them is most of their cost.

It owns how such a request is found in a frame. It must not know which are worth keeping, nor whether their leases are held.
Equal bytes say the same, so a frame means here what it means to the strict decoder; what is in doubt is left to that.
"""

import re
from collections.abc import Container, Iterator
from functools import cached_property
from typing import Any

from raftlock_wire import limits
from raftlock_wire.codec import array_count, array_header, split_array, unpack
from raftlock_wire.errors import BadFrame
from raftlock_wire.messages import Op

REQUEST_SIZE_MIN = 512
"""Bytes that the requests of a frame have on average if it is looked through: acquires and releases have far less."""
_RENEW = int(Op.RENEW)
_HEAD = re.compile(b"(?s)\x93%c([\x01-\x7f]|\xcc.|\xcd.{2}|\xce.{4}|\xcf.{8})" % _RENEW)
"""An array of three, the code, and an id without a sign. The leases follow."""


class Repeat:
    """Stands for the (resource, token) of a request that passed the checks before. It is decoded when somebody looks."""

    def __init__(self, encoded: bytes) -> None:
        self.encoded = encoded

    @cached_property
    def _leases(self) -> tuple[tuple[str, int], ...]:
        leases: tuple[tuple[str, int], ...] = unpack(self.encoded)
        return leases

    def __len__(self) -> int:
        return array_count(self.encoded)

    def __getitem__(self, position: int) -> tuple[str, int]:
        return self._leases[position]

    def __iter__(self) -> Iterator[tuple[str, int]]:
        return iter(self._leases)


def is_repeat(request: Any) -> bool:
    """Return whether `with_repeats` made this request, which is well formed then. No decoder makes a Repeat."""
    return type(request) is tuple and len(request) == 3 and type(request[2]) is Repeat


def with_repeats(payload: bytes, known: Container[bytes]) -> tuple[Any, ...] | None:
    """Return the requests of a frame, with a Repeat for each array of leases whose encoding is `known`.

    None: it has no such array, or may be no frame.
    """
    if len(payload) < REQUEST_SIZE_MIN * max(array_count(payload), 1):
        return None
    try:
        parts = split_array(payload)
        repeats = [_repeat(part, known) for part in parts]
        if not any(repeats):
            return None
        # Each in an array, as in its frame: the decoder bounds the depth.
        pairs = zip(repeats, parts, strict=True)
        return tuple([one or unpack(array_header(1) + part)[0] for one, part in pairs])
    except BadFrame:
        return None


def _repeat(part: bytes, known: Container[bytes]) -> tuple[int, int, Repeat] | None:
    head = _HEAD.match(part)
    if head is None:
        return None
    request_id, encoded = unpack(head[1]), part[head.end() :]
    is_known = encoded in known and 0 < request_id <= limits.NUMBER_MAX
    return (_RENEW, request_id, Repeat(encoded)) if is_known else None
