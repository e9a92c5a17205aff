"""Length-prefixed frames on an asyncio transport: the parser for client and peer connections."""

import asyncio
import struct
import sys
from typing import Final

from raftlock_wire.errors import FrameTooLarge
from raftlock_wire.limits import FRAME_HEADER_SIZE

# All connections share one read buffer, so idle ones cost no memory. This is safe because each read
# is parsed before the next starts, and any incomplete frame is copied out.
_SCRATCH: Final = bytearray(256 << 10)
_SCRATCH_VIEW: Final = memoryview(_SCRATCH)
_TLS_HANDSHAKE: Final = 0x1603
size_at: Final = struct.Struct(">I").unpack_from


def read_view(size: int) -> memoryview:
    """Return the shared buffer for reads of at most `size` bytes."""
    return _SCRATCH_VIEW[:size]


def frame(payload: bytes) -> bytes:
    """Prefix `payload` with its length."""
    return len(payload).to_bytes(4, "big") + payload


def why_too_large(error: FrameTooLarge) -> str:
    """Explain an oversized frame. A TLS handshake (0x16, version 3) reads as a huge size."""
    return (
        "the other side uses TLS, but this node does not"
        if error.size >> 16 == _TLS_HANDSHAKE
        else str(error)
    )


class FramedProtocol(asyncio.BufferedProtocol):
    """Splits the byte stream into payloads, and passes each to `frame_received`."""

    frame_size_max: int = 0
    """Set by the subclass."""
    read_view: memoryview = _SCRATCH_VIEW
    """The buffer for one read, whose size limits that read."""
    frames_at_once: int = sys.maxsize
    """The most frames to deliver at once. The rest are held back until `parse_held`."""

    def __init__(self) -> None:
        self._partial = bytearray()
        self.discarding = False
        """Whether further input is discarded."""
        self.holds = False
        """Whether complete frames are being held back."""

    def discard_input(self) -> None:
        """Discard all further input."""
        self.discarding = True

    def frame_received(self, payload: bytes) -> None:
        """Handle one payload, which is a copy that the receiver may keep."""
        raise NotImplementedError

    def frame_begun(self) -> None:
        """Called when a frame has started to arrive but is incomplete."""

    def frame_refused(self, error: FrameTooLarge) -> None:
        """Handle a header that announces an oversized frame. Nothing more is parsed."""
        raise NotImplementedError

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the shared buffer for one read."""
        del sizehint
        return self.read_view

    def buffer_updated(self, nbytes: int) -> None:
        """Parse one read."""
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
        """Parse the buffered input: the start of a frame, or frames that were held back."""
        with memoryview(self._partial) as view:
            used = self._parse(view, len(view))
        del self._partial[:used]
        if used and self._partial:
            self.frame_begun()

    def _parse(self, view: memoryview, end: int) -> int:
        """Deliver the complete frames in view[:end]. Return the bytes consumed or discarded."""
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
