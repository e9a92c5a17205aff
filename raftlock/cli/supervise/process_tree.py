"""Finding and signalling the descendants of this process, on POSIX systems.

A process can leave its process group and its session, but not the tree below a subreaper. So on Linux the tree is
complete. Elsewhere an orphan goes to init, and is found only while it stays in the job's process group.
"""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import NamedTuple

KILL_WAIT_S = 2.0
"""How long killed processes may take to go. One in uninterruptible I/O can take for ever."""
_KILL_PAUSE_S = 0.002
_NEW_CHILDREN_S = 0.01
_NEWEST_PIDS = 4
_STAT_SIZE_MAX = 4_096


class Process(NamedTuple):
    """A row of the system's process table."""

    pid: int
    parent: int
    group: int
    session: int
    zombie: bool
    name: str

    def __str__(self) -> str:
        return f"{self.name} (pid {self.pid})"


def processes() -> list[Process]:
    """Return the process table, or nothing where it cannot be read. It is not an atomic snapshot."""
    try:
        return list(_from_proc() if sys.platform == "linux" else _from_ps())
    except OSError:
        return []


def _from_proc() -> Iterator[Process]:
    if _has_proc():
        names = os.listdir("/proc")  # noqa: PTH208 - only names are needed
        yield from filter(None, (_read_stat(int(name)) for name in names if name.isdigit()))


def _has_proc() -> bool:
    """Return whether /proc is Linux's and of this PID namespace. In another one's, the numbers mean other processes."""
    return sys.platform == "linux" and os.path.realpath("/proc/self") == f"/proc/{os.getpid()}"


def _read(path: str) -> bytes:
    """Read a short file of /proc in three system calls. A scan does this for every process."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.read(descriptor, _STAT_SIZE_MAX)
    finally:
        os.close(descriptor)


def _read_stat(pid: int) -> Process | None:
    try:
        stat = _read(f"/proc/{pid}/stat")
    except OSError:
        return None
    name, _, rest = stat.partition(b"(")[2].rpartition(b")")
    state, parent, group, session = rest.split(maxsplit=4)[:4]
    return Process(pid, int(parent), int(group), int(session), state == b"Z", os.fsdecode(name))


def _from_ps() -> Iterator[Process]:
    columns = [f"-o{column}=" for column in ("pid", "ppid", "pgid", "stat", "comm")]
    listed = subprocess.run(["/bin/ps", "-A", *columns], capture_output=True, check=False)
    for line in os.fsdecode(listed.stdout).splitlines():
        # Skips what has exited since, which includes ps itself.
        with contextlib.suppress(OSError, ValueError):
            pid, parent, group, state, name = line.split(maxsplit=4)
            session = os.getsid(int(pid))
            yield Process(int(pid), int(parent), int(group), session, state[0] == "Z", name)


def send(pid: int, number: int) -> bool:
    """Signal a process, or a process group by its negated id. Return False if that is not permitted."""
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        pass
    except PermissionError:
        return False
    return True


class ProcessTree:
    """The descendants of this process, together with the members of one process group."""

    def __init__(self, on_exit: Callable[[int, int], None] = lambda _pid, _status: None) -> None:
        """Call `on_exit` with the pid and wait status of each child that is reaped."""
        self._on_exit = on_exit
        self.group = 0
        """0 for none. Its leader must be an unreaped child, or the id could be reused by an unrelated group."""
        self.excluded: set[int] = set()
        """Children that are not part of the tree; neither are their descendants."""

    def reap(self) -> None:
        """Collect the children that have exited."""
        with contextlib.suppress(ChildProcessError):
            while (child := os.waitpid(-1, os.WNOHANG))[0]:
                if child[0] == self.group:
                    self.group = 0
                self.excluded.discard(child[0])
                self._on_exit(*child)

    def members(self) -> list[Process]:
        """Return the tree, parents first.

        A child that is a zombie counts until it is reaped: it may have forked after the table was listed. So an empty
        result proves that nothing is left.
        """
        me = os.getpid()
        children: defaultdict[int, list[Process]] = defaultdict(list)
        for process in processes():
            if process.pid not in self.excluded:
                orphan = self.group and process.group == self.group and process.parent == 1
                children[me if orphan else process.parent].append(process)
        found = children.pop(me, [])
        for process in found:
            found.extend(children.pop(process.pid, ()))
        return [process for process in found if not process.zombie or process.parent == me]

    def signal(self, number: int, members: list[Process]) -> None:
        """Signal the group and these members, each process once."""
        if self.group:
            send(-self.group, number)
        for process in members:
            if process.group != self.group:
                send(process.pid, number)

    def kill(self, spare: Callable[[Process], bool] = lambda _: False) -> list[Process]:
        """Kill the tree, including what it forks meanwhile, and wait for it to go. Return the survivors."""
        until = time.monotonic() + KILL_WAIT_S
        self.signal(signal.SIGKILL, [])
        while True:
            self.reap()
            left = [process for process in self.members() if not spare(process)]
            # Parents first: a script must not see its child die and go on to its next line.
            killed = [process for process in left if send(process.pid, signal.SIGKILL)]
            if not killed:
                self.reap()  # the group's leader may have died during the scan
            if not (killed or self.group) or time.monotonic() >= until:
                return left
            if any(process.zombie for process in killed) and _has_proc():
                self._kill_new_children(spare)
            time.sleep(_KILL_PAUSE_S)

    def _kill_new_children(self, spare: Callable[[Process], bool]) -> None:
        """Kill new children as they are adopted. A chain in which each process forks and exits outruns a full scan."""
        until = time.monotonic() + _NEW_CHILDREN_S
        while time.monotonic() < until:
            try:
                newest = int(_read("/proc/loadavg").split()[-1])
            except OSError:
                return
            for child in filter(None, map(_read_stat, range(newest, newest - _NEWEST_PIDS, -1))):
                if child.parent == os.getpid() and not (child.pid in self.excluded or spare(child)):
                    send(child.pid, signal.SIGKILL)
