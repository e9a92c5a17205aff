"""A limit of bytes a second, over all bodies that are sent. It must not know what they are."""

import io
import time
from collections.abc import Callable
from typing import Any

BLOCK_SIZE = 16 << 10
"""What is sent at once at most."""


class Pacer:
    """Says how long to wait. A time without sending is not made up for by a burst."""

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
        """Wait until what was sent before has had its time, and count `size` bytes as sent."""
        now_s = self._clock()
        if self._free_at_s > now_s:
            self._sleep(self._free_at_s - now_s)
        self._free_at_s = max(self._free_at_s, now_s) + size / self._bytes_per_s


class PacedBody(io.BytesIO):
    """A body whose reads wait, from the moment when its request is sent."""

    def __init__(self, data: bytes, pacer: Pacer) -> None:
        super().__init__(data)
        self._pacer = pacer
        self._sent = False

    def read(self, size: int | None = -1) -> bytes:
        """Return the next bytes: of a large read only a block, or a slow limit would send in bursts, with long silences."""
        if not self._sent:
            return super().read(size)
        data = super().read(BLOCK_SIZE if size is None or size < 0 else min(size, BLOCK_SIZE))
        if data:
            self._pacer.wait(len(data))
        return data

    def begin(self) -> None:
        """Wait from now on. What reads before that makes the signature."""
        self._sent = True


def begin_pacing(request: Any, **_: object) -> None:
    """Tell the body of a request, if it is a paced one, that it is being sent: a handler of boto3's `before-send`."""
    if isinstance(request.body, PacedBody):
        request.body.begin()
