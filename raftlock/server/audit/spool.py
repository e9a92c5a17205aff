"""The temporary file that backfill downloads a segment to."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftlock.audit.segments.retention import FETCHED


class Spool:
    """The temporary file that a segment is downloaded to."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / FETCHED
        self._fd = -1

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Start with an empty file. Make it durable after the block, or delete it if that raises."""
        self._path.unlink(missing_ok=True)
        self._fd = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            yield
            os.fdatasync(self._fd)
        except BaseException:
            self._path.unlink(missing_ok=True)
            raise
        finally:
            os.close(self._fd)

    def write(self, data: bytes) -> None:
        """Append to the file."""
        view = memoryview(data)
        while view:
            view = view[os.write(self._fd, view) :]

    def pread(self, offset: int, size: int) -> bytes:
        """Return up to `size` bytes from `offset`."""
        return os.pread(self._fd, size, offset)

    def free_bytes(self) -> int:
        """Return the free space on the file's disk."""
        stat = os.statvfs(self._path.parent)
        return stat.f_bavail * stat.f_frsize
