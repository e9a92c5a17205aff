"""Schedule Python's cyclic garbage collector so that it never stalls the event loop (decision 17).

A full collection pauses the process for a time proportional to the lock table, which can exceed an election timeout. So
automatic collection is off, everything loaded at startup is frozen, and only the young generations are collected: every 50 ms,
and after a loop iteration that leaves many new objects. Reference counting frees everything else.

The price is that a reference cycle which survives for a quarter of a second is never freed. No recurring code path may leave
one, in a library either. The usual cause is an exception that a frame of its own traceback refers to.
tests/e2e/test_cycles.py counts cycles on real nodes.
"""

import asyncio
import gc
import sys

LOOK_EVERY_S = 0.05
"""What came since the last time is looked at: at 67,000 operations a second a quarter of a second of it took up to 19 ms."""
LOOKS_A_GENERATION = 5
"""What outlives one look is looked at once more, with the next of so many: for cycles that nobody knows of."""
YOUNG_MAX = 20_000
"""With so many more objects than at the last look it looks at the end of a turn. Where as many go as come, only the time
bounds a look."""


def begin(loop: asyncio.AbstractEventLoop) -> None:
    """Take the collector over: what there is now lives as long as the process, and is never looked at again."""
    # No collection first: the whole table is young when it has just been loaded.
    gc.freeze()
    gc.disable()
    _look_later(loop)


def after_turn() -> None:
    """Look at what is young, if that is much."""
    if gc.get_count()[0] > YOUNG_MAX:
        gc.collect(_oldest_young_generation())


def _oldest_young_generation() -> int:
    """Return the highest generation that can be collected without scanning the lock table.

    Python 3.14.0 to 3.14.4 have one young generation. There `gc.collect(1)` is an increment of the old one, which stalls the
    loop for longer the larger the table is, and may leave young cycles uncollected.
    """
    return 1 if sys.version_info >= (3, 14, 5) else 0


def _look_later(loop: asyncio.AbstractEventLoop) -> None:
    def look() -> None:
        is_due = gc.get_count()[1] + 1 >= LOOKS_A_GENERATION
        gc.collect(_oldest_young_generation() if is_due else 0)
        _look_later(loop)

    loop.call_later(LOOK_EVERY_S, look)
