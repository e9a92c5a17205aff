"""What the system says of a node's process, and which nodes answer."""

import contextlib
import os
import shutil
import sys
import time
from pathlib import Path

from raftlock.client import NodeStatus, Unavailable
from raftlock.client.connection import fetch_status

CPUCLOCK_SCHED = 2
TICKS = os.sysconf("SC_CLK_TCK")
DYING = ("setpriv", "--pdeathsig", "KILL") if shutil.which("setpriv") else ()
"""Before a command: a run that is killed leaves no servers behind. (Not by `preexec_fn`: grpc does not bear a fork.)"""


def rss(pid: int) -> int:
    """Return a process' resident bytes."""
    return _memory(pid, "VmRSS")


def anonymous(pid: int) -> int:
    """Return the bytes that a process has written to, resident or swapped. Those of its code come and go as the kernel likes."""
    return _memory(pid, "RssAnon") + _memory(pid, "VmSwap")


def peak_rss(pid: int) -> int:
    """Return the most resident bytes that a process has had: what a limit on its memory must allow."""
    return _memory(pid, "VmHWM")


def has_ended(pid: int) -> bool:
    """Return whether a process has ended, also if its parent has not learnt of that yet."""
    try:
        rss(pid)
    except FileNotFoundError, ProcessLookupError:
        return True
    return False


def _memory(pid: int, name: str) -> int:
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith(f"{name}:"):
            return int(line.split()[1]) * 1_024
    raise ProcessLookupError(f"{pid} has no {name}: it is gone")


def available() -> int:
    """Return the bytes that processes may still take before the machine is short of memory."""
    for line in Path("/proc/meminfo").read_text().splitlines():
        if line.startswith("MemAvailable:"):
            return int(line.split()[1]) * 1_024
    raise OSError("/proc/meminfo has no MemAvailable")


def descriptors(pid: int) -> int:
    """Return how many files and sockets a process has open."""
    return len(list(Path(f"/proc/{pid}/fd").iterdir()))


def age_s(pid: int) -> float:
    """Return how long ago a process was started."""
    started = int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[19]) / TICKS
    return float(Path("/proc/uptime").read_text().split()[0]) - started


def cpu_s(pid: int) -> float:
    """Return the processor time that a process has used, all threads together."""
    # The clock that clock_getcpuclockid(3) names, which Python lacks: /proc counts in hundredths of a second.
    return time.clock_gettime(~pid << 3 | CPUCLOCK_SCHED)


class CpuMeter:
    """The processor time that some processes use within a `with`."""

    def __init__(self, pids: list[int]) -> None:
        self._pids = pids
        self.used_s = 0.0

    def __enter__(self) -> None:
        self.used_s -= sum(map(cpu_s, self._pids))

    def __exit__(self, *_: object) -> None:
        self.used_s += sum(map(cpu_s, self._pids))


async def statuses(endpoints: list[str]) -> dict[str, NodeStatus]:
    """Return the status of each node that answers."""
    found: dict[str, NodeStatus] = {}
    for endpoint in endpoints:
        with contextlib.suppress(OSError, TimeoutError, Unavailable):
            found[endpoint] = await fetch_status(endpoint, timeout=5.0)
    return found


def program(name: str) -> str | None:
    """Return the path of a program: beside this interpreter, where `make etcd` puts it, else on PATH."""
    return shutil.which(name, path=Path(sys.executable).parent) or shutil.which(name)
