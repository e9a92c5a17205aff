"""The errors of a data directory."""

import errno
from collections.abc import Iterator
from contextlib import contextmanager


class StorageError(Exception):
    """The base class. Unless a subclass is handled, the node exits or refuses to start."""


class Damaged(StorageError):
    """A file is corrupt. It is left as it was found."""

    def __init__(self, *, file: str, offset: int, problem: str) -> None:
        super().__init__(f"{file} at offset {offset}: {problem}")
        self.file, self.offset, self.problem = file, offset, problem


class Halted(StorageError):
    """A node found that this directory contradicts its cluster, and stopped permanently."""


class DiskFailed(StorageError):
    """A write, sync or rename failed. Nothing that depends on it may be acknowledged.

    It is never retried: a second fsync can report success for data that the kernel has discarded.
    """


class NoRoom(StorageError):
    """There is no space for another segment or snapshot. Existing data is unaffected."""


class NotOurs(StorageError):
    """The directory belongs to another node, or is not a data directory."""


class DirectoryInUse(StorageError):
    """Another process has the directory open."""


class ClusterMismatch(StorageError):
    """The directory belongs to another cluster."""


class BadSnapshot(StorageError):
    """A received snapshot does not match its announced metadata."""


class SnapshotGone(StorageError):
    """The snapshot's file was replaced by a newer one."""


@contextmanager
def disk_errors(doing: str, *, may_be_full: bool = False) -> Iterator[None]:
    """Convert OSError to DiskFailed. With `may_be_full`, ENOSPC becomes NoRoom instead."""
    try:
        yield
    except OSError as error:
        if may_be_full and error.errno == errno.ENOSPC:
            raise NoRoom(f"{doing}: {error}") from error
        raise DiskFailed(f"{doing}: {error}") from error
