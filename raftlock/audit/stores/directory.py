"""A local or network directory as an object store."""

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from raftlock.audit.segments.paths import is_directory, is_file
from raftlock.audit.stores.store import NO_CHANGES, Changes, Listed, StoreUnavailable, sha256_of


class FileStore:
    """An `ObjectStore` in a directory.

    New files are private to the user, as segments are. If the root has the setgid bit, its group
    gets the same access to them as it has to the root, unless the store is `private`.
    """

    def __init__(self, root: Path, *, private: bool = False) -> None:
        self.root = root
        self._private = private
        self.url = root.as_uri().removesuffix("/") + "/"

    def put_new(self, key: str, data: bytes) -> bool:
        """Write and sync a temporary file, then give it the key's name atomically."""
        # Imported here because Windows, where the read-only commands work, has no fcntl.
        from raftlock.audit.stores.drafts import draft, publish, remove_abandoned

        target = self.root / key
        try:
            group = 0 if self._private else self._group_bits()
            _make_directory(target.parent, 0o700 | group)
            # The successor of a killed shipper writes the same object, and so cleans up here.
            remove_abandoned(target.parent)
            mode = 0o600 | group & 0o060
            with draft(target.parent, mode) as (temporary, file):
                file.write(data)
                file.flush()
                os.fsync(file.fileno())
                if not publish(temporary, target, mode):
                    return False
            _sync_directory(target.parent)
        except OSError as error:
            raise StoreUnavailable(f"{target}: {error.strerror or error}") from error
        return True

    def hashes(self, key: str) -> frozenset[str]:
        """Read and hash the file, since a directory stores no metadata."""
        with suppress(FileNotFoundError):
            return frozenset((sha256_of(self.read(key)),))
        return frozenset()

    def list(self, prefix: str, *, after: str = "") -> Iterator[Listed]:
        """Yield the files under a prefix, except hidden ones."""
        # Walk only the prefix's directory, not every day.
        below = self.root / prefix.rpartition("/")[0]
        found = []
        try:
            for path in _files(below) if is_directory(below) else ():
                # A concurrent deletion must not end the listing.
                with suppress(FileNotFoundError):
                    if is_file(path) and not path.name.startswith("."):
                        key = path.relative_to(self.root).as_posix()
                        found.append(Listed(key, path.stat().st_size))
        except OSError as error:
            raise StoreUnavailable(
                f"{error.filename or below}: {error.strerror or error}"
            ) from error
        yield from (one for one in sorted(found) if one.key.startswith(prefix) and one.key > after)

    def read(self, key: str, *, start: int = 0, size: int | None = None) -> bytes:
        """Return a file, or a range of it."""
        try:
            with (self.root / key).open("rb") as file:
                file.seek(start)
                return file.read(-1 if size is None else size)
        except FileNotFoundError:
            raise
        except OSError as error:
            raise StoreUnavailable(f"{self.root / key}: {error.strerror or error}") from error

    def changes(self, prefix: str, *, after: str = "") -> Changes:  # noqa: ARG002 - the protocol's
        """Report no changes, since a directory keeps no versions."""
        return NO_CHANGES

    def _group_bits(self) -> int:
        mode = self.root.stat().st_mode if is_directory(self.root) else 0
        return mode & stat.S_IRWXG if mode & stat.S_ISGID else 0


def _make_directory(path: Path, mode: int) -> None:
    """Create a directory and its missing parents durably. `mkdir(parents=True)` would not give the parents the mode."""
    for missing in reversed([one for one in (path, *path.parents) if not one.exists()]):
        missing.mkdir(mode, exist_ok=True)
        _sync_directory(missing.parent)


def _files(folder: Path) -> Iterator[Path]:
    """Yield the files below a directory. Unlike `rglob`, raise OSError if one is unreadable."""

    def fail(error: OSError) -> None:
        if not isinstance(error, FileNotFoundError):
            raise error

    for below, _, names in os.walk(folder, onerror=fail):
        yield from (Path(below, name) for name in names)


def _sync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        # Some network file systems cannot sync a directory.
        if error.errno != errno.EINVAL:
            raise
    finally:
        os.close(descriptor)
