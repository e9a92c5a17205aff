"""The `Disk` port on a real file system. No other storage module makes system calls."""

import fcntl
import os
from pathlib import Path

ZEROS = bytes(1 << 20)
LOCK_NAME = "lock"
NOT_OURS = frozenset((LOCK_NAME, "lost+found"))
"""The entries that `list` hides. A dedicated volume has a `lost+found`."""
OPEN_MAX = 32
"""The most files to keep open. The audit log may have thousands, and clients need descriptors too.
"""


class OsDisk:
    """A directory on the file system. The most recently written files stay open."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._fds: dict[str, int] = {}
        self._dir_fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        self._lock_fd: int | None = None

    def _fd(self, name: str) -> int:
        fd = self._fds.pop(name, None)
        if fd is None:
            fd = os.open(name, os.O_RDWR | os.O_CLOEXEC, dir_fd=self._dir_fd)
        self._fds[name] = fd
        while len(self._fds) > OPEN_MAX:
            self._drop(next(iter(self._fds)))
        return fd

    def _drop(self, name: str) -> None:
        fd = self._fds.pop(name, None)
        if fd is not None:
            os.close(fd)

    def list(self) -> list[str]:
        return sorted(name for name in os.listdir(self._path) if name not in NOT_OURS)

    def lock(self) -> None:
        """Take an flock, which the kernel releases however the process ends."""
        if self._lock_fd is not None:
            return
        fd = os.open(LOCK_NAME, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600, dir_fd=self._dir_fd)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(fd)
            raise
        self._lock_fd = fd

    def create(self, name: str) -> None:
        self._drop(name)
        flags = os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
        self._fds[name] = os.open(name, flags, 0o600, dir_fd=self._dir_fd)

    def append_zeros(self, name: str, size: int) -> None:
        """Write real zeros: after fallocate, each fdatasync would have extents to convert."""
        offset = self.size(name)
        while size > 0:
            part = min(size, len(ZEROS))
            self.pwrite(name, offset, ZEROS if part == len(ZEROS) else ZEROS[:part])
            offset += part
            size -= part

    def shrink(self, name: str, size: int) -> None:
        os.ftruncate(self._fd(name), size)

    def pwrite(self, name: str, offset: int, data: bytes) -> None:
        fd = self._fd(name)
        view = memoryview(data)
        while view:
            written = os.pwrite(fd, view, offset)
            view = view[written:]
            offset += written

    def pread(self, name: str, offset: int, size: int) -> bytes:
        """Read without keeping the file open, since many audit segments are read only once."""
        fd = os.open(name, os.O_RDONLY | os.O_CLOEXEC, dir_fd=self._dir_fd)
        parts = []
        try:
            while size > 0 and (part := os.pread(fd, size, offset)):
                parts.append(part)
                offset += len(part)
                size -= len(part)
        finally:
            os.close(fd)
        return b"".join(parts)

    def size(self, name: str) -> int:
        return os.stat(name, dir_fd=self._dir_fd).st_size

    def fdatasync(self, name: str) -> None:
        os.fdatasync(self._fd(name))

    def fsync_dir(self) -> None:
        os.fsync(self._dir_fd)

    def rename(self, source: str, target: str) -> None:
        os.rename(source, target, src_dir_fd=self._dir_fd, dst_dir_fd=self._dir_fd)
        self._drop(target)
        # Most files are renamed when they are finished, and are not written again.
        self._drop(source)

    def unlink(self, name: str) -> None:
        os.unlink(name, dir_fd=self._dir_fd)
        self._drop(name)

    def free_bytes(self) -> int:
        stat = os.fstatvfs(self._dir_fd)
        return stat.f_bavail * stat.f_frsize

    def close(self) -> None:
        """Close everything. Idempotent, since the descriptor numbers may have been reused."""
        for name in list(self._fds):
            self._drop(name)
        if self._dir_fd >= 0:
            os.close(self._dir_fd)
            self._dir_fd = -1
        if self._lock_fd is not None:
            os.close(self._lock_fd)
            self._lock_fd = None
