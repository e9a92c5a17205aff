"""How much memory this process may use: the least of the machine's, its cgroups' and its resource limits."""

import os
import resource
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

_CGROUP_FILES = {"cgroup2": ("memory.max", "memory.high"), "cgroup": ("memory.limit_in_bytes",)}
"""By type of file system. Above `memory.high` a process is throttled, which is as bad for a node as being killed."""


def memory_limit(proc: Path = Path("/proc/self")) -> int:
    """Return the limit in bytes. Swap does not count: a table in swap cannot renew leases in time."""
    physical = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    rlimits = [resource.getrlimit(kind)[0] for kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA)]
    finite = [limit for limit in rlimits if limit != resource.RLIM_INFINITY]
    return min([physical, *finite, *_cgroup_limits(proc)])


def resident_size() -> int:
    """Return how many bytes of memory this process occupies, or 0 without /proc."""
    pages = _read(Path("/proc/self/statm")).split()[1:2]
    return sum(map(int, pages)) * os.sysconf("SC_PAGE_SIZE")


def _cgroup_limits(proc: Path) -> Iterator[int]:
    """Yield the limits of this process's cgroup and of each ancestor that is visible, under cgroup v1 and v2."""
    for kind, mount_point, group in _memory_cgroups(proc):
        for level in (group, *group.parents):
            for name in _CGROUP_FILES[kind]:
                text = _read(mount_point / level / name).strip()
                if text.isdecimal():
                    yield int(text)


def _memory_cgroups(proc: Path) -> Iterator[tuple[str, Path, PurePosixPath]]:
    """Yield (type, mount point, this process's cgroup relative to it) of each hierarchy that may limit memory."""
    groups: dict[str, PurePosixPath] = {}
    for line in _read(proc / "cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        if not controllers or "memory" in controllers.split(","):
            groups["cgroup" if controllers else "cgroup2"] = PurePosixPath(path)
    for line in _read(proc / "mountinfo").split("\n")[:-1]:
        mount, file_system = (part.split(" ") for part in line.split(" - ", 1))
        kind, options = file_system[0], file_system[-1].split(",")
        if kind in groups and (kind == "cgroup2" or "memory" in options):
            # A container often has only its own part of the hierarchy mounted.
            root, mount_point = map(_unescaped, mount[3:5])
            if groups[kind].is_relative_to(root):
                yield kind, Path(mount_point), groups[kind].relative_to(root)


def _unescaped(path: str) -> str:
    """Undo mountinfo's escapes. systemd's unit names often have a backslash."""
    return path.replace("\\040", " ").replace("\\134", "\\")


def _read(path: Path) -> str:
    """Return a file's text, or "" if it cannot be read: not every system has cgroups, nor every cgroup each file."""
    try:
        return os.fsdecode(path.read_bytes())
    except OSError:
        return ""
