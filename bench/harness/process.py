"""Memory, CPU time and status of node processes (Linux).

A process's figures include those of its descendants, because a node's gateway is part of its cost.
"""

import contextlib
import os
import shutil
import sys
import time
from collections.abc import Callable
from pathlib import Path

from raftlock.client import NodeStatus, Unavailable
from raftlock.client.net.connection import fetch_status

CPUCLOCK_SCHED = 2
TICKS = os.sysconf("SC_CLK_TCK")
DIE_WITH_PARENT = ("setpriv", "--pdeathsig", "KILL") if shutil.which("setpriv") else ()
"""A command prefix, so that a killed run leaves no servers. (`preexec_fn` forks, which breaks gRPC.)"""


def rss(pid: int) -> int:
    """Return the resident set size in bytes."""
    return _memory(pid, "VmRSS")


def anonymous(pid: int) -> int:
    """Return anonymous memory, resident or swapped. File pages come and go, and could hide a leak."""
    return _memory(pid, "RssAnon") + _memory(pid, "VmSwap")


def peak_rss(pid: int) -> int:
    """Return the sum of the processes' peak resident set sizes in bytes."""
    return _memory(pid, "VmHWM")


def has_ended(pid: int) -> bool:
    """Return whether a process has exited, even if it has not been reaped."""
    try:
        rss(pid)
    except FileNotFoundError, ProcessLookupError:
        return True
    return False


def _of_children[T: (int, float)](pid: int, measure: Callable[[int], T]) -> list[T]:
    found = []
    for child in children(pid):
        # It may have exited since it was listed.
        with contextlib.suppress(OSError):
            found.append(measure(child))
    return found


def _memory(pid: int, name: str) -> int:
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith(f"{name}:"):
            own = int(line.split()[1]) * 1_024
            return own + sum(_of_children(pid, lambda child: _memory(child, name)))
    raise ProcessLookupError(f"{pid} has no {name}: it is gone")


def available() -> int:
    """Return the machine's available memory in bytes."""
    for line in Path("/proc/meminfo").read_text().splitlines():
        if line.startswith("MemAvailable:"):
            return int(line.split()[1]) * 1_024
    raise OSError("/proc/meminfo has no MemAvailable")


def descriptors(pid: int) -> int:
    """Return the number of open file descriptors."""
    return len(list(Path(f"/proc/{pid}/fd").iterdir())) + sum(_of_children(pid, descriptors))


def children(pid: int) -> list[int]:
    """Return the processes that any thread of a process has started."""
    found: list[int] = []
    for one in Path(f"/proc/{pid}/task").glob("*/children"):
        # The thread may have exited since it was listed.
        with contextlib.suppress(OSError):
            found += map(int, one.read_text().split())
    return found


def _stat_s(pid: int, field: int) -> float:
    """Return a time from /proc/PID/stat, by the field's number in proc_pid_stat(5)."""
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[field - 3]) / TICKS


def age_s(pid: int) -> float:
    """Return how long ago a process was started."""
    return float(Path("/proc/uptime").read_text().split()[0]) - _stat_s(pid, 22)


def cpu_s(pid: int) -> float:
    """Return the CPU time of a process and its descendants, including those that have exited."""
    return own_cpu_s(pid) + reaped_cpu_s(pid) + sum(_of_children(pid, cpu_s))


def reaped_cpu_s(pid: int) -> float:
    """Return the CPU time of the children that a process has waited for."""
    return _stat_s(pid, 16) + _stat_s(pid, 17)


def own_cpu_s(pid: int) -> float:
    """Return the CPU time of all threads of a process, without its children."""
    # Python lacks clock_getcpuclockid(3), and /proc has a resolution of only 10 ms.
    return time.clock_gettime(~pid << 3 | CPUCLOCK_SCHED)


class CpuMeter:
    """Accumulates the CPU time that some processes use inside `with` blocks."""

    def __init__(self, pids: list[int], clock: Callable[[int], float] = cpu_s) -> None:
        self._pids, self._clock = pids, clock
        self.used_s = 0.0

    def __enter__(self) -> None:
        self.used_s -= sum(map(self._clock, self._pids))

    def __exit__(self, *_: object) -> None:
        self.used_s += sum(map(self._clock, self._pids))


async def statuses(endpoints: list[str]) -> dict[str, NodeStatus]:
    """Return the status of each node that answers."""
    found: dict[str, NodeStatus] = {}
    for endpoint in endpoints:
        with contextlib.suppress(OSError, TimeoutError, Unavailable):
            found[endpoint] = await fetch_status(endpoint, timeout=5.0)
    return found


async def node_pids(endpoints: list[str]) -> list[int]:
    return [node.pid for node in (await statuses(endpoints)).values()]


def program(name: str) -> str | None:
    """Find a program beside this interpreter, where `make etcd` installs it, or on PATH."""
    return shutil.which(name, path=Path(sys.executable).parent) or shutil.which(name)
