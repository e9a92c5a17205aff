"""What nodes have allocated and not freed. Their resident memory also holds what the allocators keep of the busiest moment.

A node has no metric of this: both counts walk its heap, which would stall one with a large table at every scrape.
So a bench puts `sitecustomize.py` on its nodes' path. That needs glibc 2.33 or later.
"""

import ctypes
import json
import os
import signal
from collections.abc import Iterable
from pathlib import Path

from bench.report import NoResult

FIGURES = ("python_blocks", "malloc_used_bytes", "malloc_free_bytes")
"""Python's objects and their buffers, of any size; what is in use of malloc, which has those above 512 bytes; what that keeps for later."""
COUNTABLE = hasattr(ctypes.CDLL(None), "mallinfo2")


class Heaps:
    """Asks processes that were started with `environment`. They answer into a folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    @property
    def environment(self) -> dict[str, str]:
        """Return the variables that make a Python process answer. One without them ends when it is asked."""
        path = filter(None, (str(Path(__file__).parent), os.environ.get("PYTHONPATH")))
        return {"PYTHONPATH": os.pathsep.join(path), "BENCH_HEAPS": str(self._folder)}

    def ask(self, pids: Iterable[int]) -> None:
        """Have each process count its heap, and do not wait for that."""
        for pid in pids:
            os.kill(pid, signal.SIGUSR1)

    def least(self, pid: int) -> dict[str, int]:
        """Return the least of each of FIGURES since the last call: a leak is in every answer. Raise NoResult if there was none."""
        file = self._folder / f"{pid}.heap"
        answers = list(map(json.loads, file.read_text().splitlines())) if file.exists() else []
        if not answers:
            raise NoResult(f"process {pid} has not counted its heap")
        file.unlink()
        return {figure: min(one[figure] for one in answers) for figure in FIGURES}
