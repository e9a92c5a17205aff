"""Gives the room of large files back a slice at a time, between the writes of the log.

It owns files that nobody needs any more. A file system frees one in a single transaction, and may tell the device of every
block (`discard`): four segments at once kept the log of each node from its disk for half a second, which cost the leader.
"""

from collections.abc import Collection

from raftlock.storage.disk import Disk

SUFFIX = ".gone"
SLICE_SIZE = 4 << 20


def leave(disk: Disk, name: str) -> None:
    """Take a file out of use. The caller makes that durable."""
    disk.rename(name, name + SUFFIX)


def remove_all(disk: Disk, temporary: Collection[str]) -> None:
    """Remove at a start, when nobody waits for the disk, what was left before, and these temporary files."""
    for name in disk.list():
        if name.endswith(SUFFIX) or name in temporary:
            disk.unlink(name)


class DeferredDelete:
    """What was left in a directory."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._names: list[str] = []

    def __bool__(self) -> bool:
        """Return whether there is anything left."""
        return bool(self._names)

    def look(self) -> None:
        """Learn what there is."""
        self._names = [name for name in self._disk.list() if name.endswith(SUFFIX)]

    def free_slice(self) -> None:
        """Free a part of one file. What a crash keeps of it is removed at the next start."""
        name = self._names[-1]
        size = self._disk.size(name) - SLICE_SIZE
        if size > 0:
            self._disk.shrink(name, size)
            # Here, so that the next write of the log does not pay for it.
            self._disk.fdatasync(name)
        else:
            self._disk.unlink(name)
            self._names.pop()
