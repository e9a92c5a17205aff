"""The disk port: the file operations that storage needs, on one flat directory.

Failures raise OSError. ENOSPC can come from creating or extending a file and, on a copy-on-write
file system, from any write.
"""

from typing import Protocol


class Disk(Protocol):
    """A directory of files."""

    def list(self) -> list[str]:
        """Return the names of all files, sorted."""

    def lock(self) -> None:
        """Lock the directory until `close`. Idempotent. Raise BlockingIOError if it is in use."""

    def create(self, name: str) -> None:
        """Create an empty file, or truncate an existing one."""

    def append_zeros(self, name: str, size: int) -> None:
        """Extend a file by `size` zero bytes, allocating their blocks."""

    def shrink(self, name: str, size: int) -> None:
        """Truncate a file to `size` bytes."""

    def pwrite(self, name: str, offset: int, data: bytes) -> None:
        """Write all of `data` at `offset`."""

    def pread(self, name: str, offset: int, size: int) -> bytes:
        """Return up to `size` bytes from `offset`; fewer at the end of the file."""

    def size(self, name: str) -> int:
        """Return a file's size in bytes."""

    def fdatasync(self, name: str) -> None:
        """Make a file's contents durable."""

    def fsync_dir(self) -> None:
        """Make creations, renames and removals durable."""

    def rename(self, source: str, target: str) -> None:
        """Rename a file atomically, replacing any file of that name."""

    def unlink(self, name: str) -> None:
        """Remove a file."""

    def free_bytes(self) -> int:
        """Return the free space."""

    def close(self) -> None:
        """Close all files and release the lock."""
