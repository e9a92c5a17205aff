"""The clock for the client's deadlines: monotonic, and running while the machine is suspended."""

import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any


def choose_clock(platform: str, source: Any) -> Callable[[], int]:
    """Return a platform's nanosecond clock. `source` is its `time` module.

    With a clock that stops during suspend, a holder could wake up and rely on a lease that expired
    long ago.
    """
    if hasattr(source, "CLOCK_BOOTTIME"):
        return partial(source.clock_gettime_ns, source.CLOCK_BOOTTIME)
    if platform == "darwin" and hasattr(source, "clock_gettime_ns"):
        # On macOS, CLOCK_MONOTONIC includes sleep, but time.monotonic() does not.
        return partial(source.clock_gettime_ns, source.CLOCK_MONOTONIC)
    if platform == "win32":
        # The performance counter includes sleep.
        return lambda: int(source.perf_counter_ns())
    return lambda: int(source.monotonic_ns())


_NOW_NS = choose_clock(sys.platform, time)


def client_now_us() -> int:
    """Return the client's clock, in microseconds."""
    return _NOW_NS() // 1_000
