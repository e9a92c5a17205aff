"""The interfaces through which pure code reaches an audit directory."""

from typing import Protocol


class Files(Protocol):
    """A node's audit directory. `size` and `pread` may raise FileNotFoundError: files are renamed and deleted."""

    def list(self) -> list[str]:
        """Return the names of all files, sorted."""

    def size(self, name: str) -> int:
        """Return a file's size in bytes."""

    def pread(self, name: str, offset: int, size: int) -> bytes:
        """Return up to `size` bytes from `offset`."""


class AuditDisk(Protocol):
    """The disk port of the audit log, which `storage.Disk` satisfies. Methods raise OSError."""

    def list(self) -> list[str]:
        """Return the names of all files, sorted."""

    def create(self, name: str) -> None:
        """Create an empty file, truncating any existing one."""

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
        """Rename a file, replacing any existing target."""

    def unlink(self, name: str) -> None:
        """Remove a file."""

    def close(self) -> None:
        """Close all open files."""


class Source(Protocol):
    """A directory to read."""

    def list(self) -> list[str]:
        """Return the names of all files, sorted."""

    def read(self, name: str) -> bytes:
        """Return a file's bytes. Raise FileNotFoundError if it is gone."""
