"""Schedule Python's cyclic garbage collector so that it never stalls the event loop.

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

COLLECT_EVERY_S = 0.05
"""A collection scans what was allocated since the last one, so a short interval keeps each pause short."""
COLLECTIONS_PER_GENERATION = 5
"""Every so many collections also scan the survivors of earlier ones, as a safety net for unknown cycles."""
YOUNG_MAX = 20_000
"""Collect after a turn if the net number of new objects exceeds this. With balanced churn only the timer applies."""


def begin(loop: asyncio.AbstractEventLoop) -> None:
    """Take over garbage collection. Everything that exists now is frozen and never scanned again."""
    # Do not collect first: a freshly loaded table is entirely in the young generation.
    gc.freeze()
    gc.disable()
    _schedule_collection(loop)


def after_turn() -> None:
    """Collect the young generations if they have grown large."""
    if gc.get_count()[0] > YOUNG_MAX:
        gc.collect(_oldest_young_generation())


def _oldest_young_generation() -> int:
    """Return the highest generation that can be collected without scanning the lock table.

    Python 3.14.0 to 3.14.4 have one young generation. There `gc.collect(1)` is an increment of the old one, which stalls the
    loop for longer the larger the table is, and may leave young cycles uncollected.
    """
    return 1 if sys.version_info >= (3, 14, 5) else 0


def _schedule_collection(loop: asyncio.AbstractEventLoop) -> None:
    def collect() -> None:
        is_due = gc.get_count()[1] + 1 >= COLLECTIONS_PER_GENERATION
        gc.collect(_oldest_young_generation() if is_due else 0)
        _schedule_collection(loop)

    loop.call_later(COLLECT_EVERY_S, collect)
