"""Length-prefixed frames on an asyncio transport: the one parser for clients and peers.

It owns the cutting of a byte stream into payloads. It must not know what a payload says.
"""

import asyncio
import struct
import sys
from typing import Final

from raftlock_wire.errors import FrameTooLarge
from raftlock_wire.limits import FRAME_HEADER_SIZE

# One buffer for all connections of the loop: a read is parsed before the next one starts, and what is left of an
# incomplete frame is copied out. 10,000 idle connections then cost no buffers.
_SCRATCH: Final = bytearray(256 << 10)
_SCRATCH_VIEW: Final = memoryview(_SCRATCH)
_TLS_HANDSHAKE: Final = 0x1603
size_at: Final = struct.Struct(">I").unpack_from


def read_view(size: int) -> memoryview:
    """Return the shared buffer for reads of at most `size` bytes."""
    return _SCRATCH_VIEW[:size]


def frame(payload: bytes) -> bytes:
    """Return `payload` behind its length."""
    return len(payload).to_bytes(4, "big") + payload


def why_too_large(error: FrameTooLarge) -> str:
    """Return why a frame is refused by its header, in words. A TLS handshake (0x16, version 3) reads like a huge one."""
    return (
        "the other side uses TLS, but this node does not"
        if error.size >> 16 == _TLS_HANDSHAKE
        else str(error)
    )


class FramedProtocol(asyncio.BufferedProtocol):
    """Cut what arrives into payloads, and hand each to `frame_received`."""

    frame_size_max: int = 0
    """Set by the subclass."""
    read_view: memoryview = _SCRATCH_VIEW
    """What one read may fill."""
    frames_at_once: int = sys.maxsize
    """So many frames are handed on together; the others are held back until `parse_held`."""

    def __init__(self) -> None:
        self._partial = bytearray()
        self.discarding = False
        """Whether what still arrives is thrown away."""
        self.holds = False
        """Whether whole frames may be held back."""

    def discard_input(self) -> None:
        """Throw away whatever arrives from now on."""
        self.discarding = True

    def frame_received(self, payload: bytes) -> None:
        """Take one payload. It is the receiver's own copy."""
        raise NotImplementedError

    def frame_begun(self) -> None:
        """Learn that a frame has begun to arrive, and is not whole yet."""

    def frame_refused(self, error: FrameTooLarge) -> None:
        """Learn that the peer announced a frame over the limit. Nothing more will be parsed."""
        raise NotImplementedError

    def get_buffer(self, sizehint: int) -> memoryview:
        """Lend the shared buffer for one read (asyncio.BufferedProtocol)."""
        del sizehint
        return self.read_view

    def buffer_updated(self, nbytes: int) -> None:
        """Parse what one read brought (asyncio.BufferedProtocol)."""
        if self.discarding:
            return
        if self._partial:
            self._partial += _SCRATCH_VIEW[:nbytes]
            self.parse_held()
            return
        used = self._parse(_SCRATCH_VIEW, nbytes)
        if used < nbytes:
            self._partial += _SCRATCH_VIEW[used:nbytes]
            self.frame_begun()

    def parse_held(self) -> None:
        """Parse what is kept: the begin of a frame, or frames that were held back."""
        with memoryview(self._partial) as view:
            used = self._parse(view, len(view))
        del self._partial[:used]
        if used and self._partial:
            self.frame_begun()

    def _parse(self, view: memoryview, end: int) -> int:
        """Hand on the whole frames in view[:end]. Return how many bytes they took; all of them after a refusal."""
        start = 0
        left = self.frames_at_once
        self.holds = False
        while end - start >= FRAME_HEADER_SIZE and not self.discarding:
            (size,) = size_at(view, start)
            if size > self.frame_size_max:
                self.frame_refused(FrameTooLarge(size=size, size_max=self.frame_size_max))
                return end
            after = start + FRAME_HEADER_SIZE + size
            if after > end:
                break
            if not left:
                self.holds = True
                break
            left -= 1
            self.frame_received(view[start + FRAME_HEADER_SIZE : after].tobytes())
            start = after
        return end if self.discarding else start
