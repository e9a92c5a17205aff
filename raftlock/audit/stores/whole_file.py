"""Atomic file replacement: a concurrent reader sees either the old content or the new."""

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO


@contextmanager
def whole_file(path: Path, *, mode: int = 0o600) -> Iterator[BinaryIO]:
    """Yield a temporary file that replaces `path` on success and is removed on failure.

    A new file gets `mode` less the umask; the default suits audit and lock data. A replaced file
    keeps its mode and group, and symbolic links are followed. A device or pipe is written directly,
    since replacing /dev/null would break other processes. Raise OSError.
    """
    if path.exists() and not path.is_file():
        with path.open("wb") as file:
            yield file
        return
    path = path.resolve()
    temporary = path.with_name(f".{path.name}.tmp")
    try:
        # A leftover of a killed process would keep its own mode.
        temporary.unlink(missing_ok=True)
        with open(temporary, "xb", opener=partial(os.open, mode=mode)) as file:
            with suppress(FileNotFoundError):
                _copy_access(path.stat(), file.fileno())
            yield file
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def _copy_access(old: os.stat_result, descriptor: int) -> None:
    # If the group cannot be kept, neither is the mode: it would open the file to another group.
    with suppress(OSError):
        if os.fstat(descriptor).st_gid != old.st_gid:
            os.fchown(descriptor, -1, old.st_gid)
        os.fchmod(descriptor, stat.S_IMODE(old.st_mode))
