"""`bench soak --heap` on real processes: what is kept shows, and what was freed does not."""

import argparse
import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest

from bench import heap, soak
from bench.process import statuses
from bench.report import NoResult
from tests.e2e.node import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.skipif(not heap.COUNTABLE, reason="needs glibc 2.33")]

ASK = "signal.raise_signal(signal.SIGUSR1)"


def least_of(folder: Path, *lines: str) -> dict[str, int]:
    """Run a program to its end, and return the least of its answers."""
    heaps = heap.Heaps(folder)
    command = [sys.executable, "-c", "\n".join(("import signal", *lines))]
    with subprocess.Popen(command, env=os.environ | heaps.environment) as process:
        assert process.wait() == 0
    return heaps.least(process.pid)


@pytest.mark.parametrize(
    ("made", "figure", "size"),
    [
        ("[object() for _ in range(100_000)]", "python_blocks", 100_000),
        ("[bytes(10_000) for _ in range(1_000)]", "malloc_used_bytes", 10_000_000),
        ("bytes(50_000_000)", "malloc_used_bytes", 50_000_000),
    ],
)
def test_only_what_stays_is_counted(made: str, figure: str, size: int, tmp_path: Path) -> None:
    """Each of the three comes from another allocator."""
    empty = least_of(tmp_path, ASK)[figure]

    kept = least_of(tmp_path, f"x = {made}", ASK)[figure]
    freed = least_of(tmp_path, f"x = {made}", ASK, "del x", ASK, f"x = {made}", ASK)[figure]

    assert (kept - empty, freed - empty) == pytest.approx((size, 0), abs=size / 20)


@pytest.mark.parametrize(
    "used",
    [
        "len([(n,) * size for n in range(2_000) for size in range(1, 11)])",
        "any(hasattr(signal.Signals, f'name_{n}') for n in range(20_000))",
    ],
    ids=["free lists", "cache of attributes"],
)
def test_what_the_interpreter_keeps_for_later_is_not_counted(used: str, tmp_path: Path) -> None:
    """Both fill for hours in a node, and were taken for a leak."""
    empty, after = (least_of(tmp_path, line, ASK)["python_blocks"] for line in ("pass", used))

    assert after - empty < 100


def test_cycles_that_a_node_would_keep_are_counted_each_time(tmp_path: Path) -> None:
    """A node never looks at what is old, so the count must not free that for it."""
    cycles = "x = [[] for _ in range(10_000)]", "for one in x: one.append(one)", "gc.collect(1)"
    empty = least_of(tmp_path, ASK)["python_blocks"]

    kept = least_of(tmp_path, "import gc", "gc.disable()", *cycles, "del x", ASK, ASK)

    assert kept["python_blocks"] - empty >= 10_000


def test_a_soaked_cluster_answers_and_holds_its_short_lease() -> None:
    """An answer counts once: else the first minute's would hide all growth."""
    options = argparse.Namespace(heap=True, long_leases=True, snapshot_log_size=None)
    with soak.soaked_cluster(options) as cluster:
        nodes = asyncio.run(statuses(cluster.endpoints)).values()
        pids = [node.pid for node in nodes]
        assert cluster.heaps is not None

        cluster.heaps.ask(pids)
        wait_until(
            lambda: sum(bool(file.read_text()) for file in cluster.folder.glob("*.heap")) == 3,
        )

        assert max(node.locks for node in nodes) == 1
        assert all(cluster.heaps.least(pid)["python_blocks"] for pid in pids)
        with pytest.raises(NoResult, match="has not counted its heap"):
            cluster.heaps.least(pids[0])
