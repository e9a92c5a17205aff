"""Runs at the start of a process that `Heaps` will ask: at each SIGUSR1 it adds a line to the file of its pid."""

import ctypes
import gc
import json
import os
import signal
import sys
from pathlib import Path

FIELDS = ("arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks", "uordblks", "fordblks", "keepcost")  # fmt: skip


class Mallinfo2(ctypes.Structure):
    """See mallinfo(3)."""

    _fields_ = tuple((name, ctypes.c_size_t) for name in FIELDS)


def empty_caches() -> None:
    """Free what the interpreter keeps for later: up to 4,096 names of attributes, and 2,000 tuples of each length."""
    sys._clear_type_cache()
    gc.collect(1)
    # Only a full collection empties the free lists. A node makes none, so old cycles stay, in `gc.garbage`.
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    gc.set_debug(0)


def answer(*_: object) -> None:
    """Count the heap. Malloc maps its largest blocks one by one, and counts those apart."""
    empty_caches()
    malloc = mallinfo2()
    figures = {
        "python_blocks": sys.getallocatedblocks(),
        "malloc_used_bytes": malloc.uordblks + malloc.hblkhd,
        "malloc_free_bytes": malloc.fordblks,
    }
    with file.open("a") as lines:
        lines.write(json.dumps(figures) + "\n")


if __name__ == "sitecustomize":
    file = Path(os.environ["BENCH_HEAPS"], f"{os.getpid()}.heap")
    mallinfo2 = ctypes.CDLL(None).mallinfo2
    mallinfo2.restype = Mallinfo2
    signal.signal(signal.SIGUSR1, answer)
