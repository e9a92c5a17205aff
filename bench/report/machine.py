"""The machine and commit that a result was measured on."""

import os
import platform
import re
import statistics
import subprocess
import time
import timeit
from importlib.metadata import version
from pathlib import Path
from typing import Any

import msgpack


def yardstick_ms(repeat: int = 15) -> float:
    """Time a fixed piece of Python. Rates from two runs are comparable only if this is similar."""

    def work() -> None:
        held = {f"lock:{number}": (number, number) for number in range(10_000)}
        for name in list(held):
            del held[name]

    times = timeit.repeat(work, timer=time.thread_time, number=1, repeat=repeat)
    return round(statistics.median(times) * 1e3, 2)


def cpu_ticks(stat: str) -> list[int]:
    """Return the first eight CPU counters of /proc/stat. The last of them is steal time."""
    # The guest columns that follow are already included in the first two.
    return [int(word) for word in stat.split()[1:9]]


def steal_share(before: list[int], after: list[int]) -> float:
    """Return the share of CPU time that the hypervisor gave to other guests."""
    return round((after[-1] - before[-1]) / max(1, sum(after) - sum(before)), 3)


_STAT = Path("/proc/stat")
_AT_START = cpu_ticks(_STAT.read_text())


def machine() -> dict[str, Any]:
    """Describe the hardware, and the versions of this process."""
    model = re.search(r"model name.*: (.*)", Path("/proc/cpuinfo").read_text())
    return {
        "cpu": model[1] if model else "unknown",
        "cores": os.cpu_count(),
        "kernel": platform.release(),
        "python": platform.python_version(),
        "uvloop": version("uvloop"),
        "msgpack": ".".join(map(str, msgpack.version)),
        "load_average": round(os.getloadavg()[0], 2),
        "yardstick_ms": yardstick_ms(),
        "steal": steal_share(_AT_START, cpu_ticks(_STAT.read_text())),
        "nodes": 3,
        "fsync": True,
        "load_on_the_same_machine": True,
    }


def commit() -> str | None:
    """Return the current commit, with "-dirty" if code changed; None outside a repository."""

    def git(*arguments: str) -> str:
        command = ["git", "-C", str(Path(__file__).parents[2]), *arguments]
        return subprocess.check_output(command, text=True, stderr=subprocess.DEVNULL).strip()

    try:
        # Not what a measurement itself rewrites, or the next one would count as dirty.
        changed = git("diff", "--name-only", "HEAD", "--", ":!bench/results", ":!docs", ":!*.md")
        return git("describe", "--always") + "-dirty" * bool(changed)
    except OSError, subprocess.CalledProcessError:
        return None


def machine_line(setup: str = "3 nodes, fsync on, load generator on the same machine") -> str:
    """Describe the machine, for the footer of a table."""
    about = machine()
    return (
        f"{setup}; {about['cores']} cores ({about['cpu']}), load average {about['load_average']}, "
        f"CPU yardstick {about['yardstick_ms']} ms, steal {about['steal']:.0%}; "
        f"Python {about['python']}"
    )
