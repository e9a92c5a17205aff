"""Deletes large files a slice at a time, between WAL writes.

A file system frees a file in one transaction, and may also discard each of its blocks on the
device. Unlinking several segments at once can thus block WAL writes for longer than an election
timeout, and all nodes compact at about the same time.
"""

from collections.abc import Collection

from raftlock.storage.disk import Disk

SUFFIX = ".gone"
SLICE_SIZE = 4 << 20


def retire(disk: Disk, name: str) -> None:
    """Rename a file to mark it for deletion. The caller syncs the directory."""
    disk.rename(name, name + SUFFIX)


def remove_all(disk: Disk, temporary: Collection[str]) -> None:
    """Delete the retired and `temporary` files at once. For startup, when no write is waiting."""
    for name in disk.list():
        if name.endswith(SUFFIX) or name in temporary:
            disk.unlink(name)


class DeferredDelete:
    """The retired files of a directory that have yet to be freed."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._names: list[str] = []

    def __bool__(self) -> bool:
        """Return whether any file remains."""
        return bool(self._names)

    def scan(self) -> None:
        """List the retired files."""
        self._names = [name for name in self._disk.list() if name.endswith(SUFFIX)]

    def free_slice(self) -> None:
        """Free a slice of one file. Whatever remains after a crash is deleted at startup."""
        name = self._names[-1]
        size = self._disk.size(name) - SLICE_SIZE
        if size > 0:
            self._disk.shrink(name, size)
            # Sync now, so that the next WAL write does not pay for the truncation.
            self._disk.fdatasync(name)
        else:
            self._disk.unlink(name)
            self._names.pop()
