"""Limits the bandwidth of uploads."""

import io
import time
from collections.abc import Callable
from typing import Any

BLOCK_SIZE = 16 << 10
"""The most bytes sent at once."""


class Pacer:
    """Spaces out sends to a fixed rate. Idle time earns no credit for a later burst."""

    def __init__(
        self,
        bytes_per_s: int,
        *,
        clock: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._bytes_per_s = bytes_per_s
        self._clock, self._sleep = clock, sleep
        self._free_at_s = 0.0

    def wait(self, size: int) -> None:
        """Wait until earlier sends have used up their time, then account for `size` bytes."""
        now_s = self._clock()
        if self._free_at_s > now_s:
            self._sleep(self._free_at_s - now_s)
        self._free_at_s = max(self._free_at_s, now_s) + size / self._bytes_per_s


class PacedBody(io.BytesIO):
    """A request body whose reads are throttled once the request is being sent."""

    def __init__(self, data: bytes, pacer: Pacer) -> None:
        super().__init__(data)
        self._pacer = pacer
        self._sent = False

    def read(self, size: int | None = -1) -> bytes:
        """Read at most one block, so that a low limit does not cause bursts and long silences."""
        if not self._sent:
            return super().read(size)
        data = super().read(BLOCK_SIZE if size is None or size < 0 else min(size, BLOCK_SIZE))
        if data:
            self._pacer.wait(len(data))
        return data

    def begin(self) -> None:
        """Start throttling. Earlier reads only compute the request's signature."""
        self._sent = True


def begin_pacing(request: Any, **_: object) -> None:
    """Handle boto3's `before-send` event: start throttling the body if it is paced."""
    if isinstance(request.body, PacedBody):
        request.body.begin()
