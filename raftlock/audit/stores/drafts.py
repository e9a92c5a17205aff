"""Create-only, atomic writes for a directory store, and cleanup after killed writers.

A draft is a temporary file that stays locked while its writer lives, even on another NFS client.
"""

import errno
import fcntl
import os
import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO

from raftlock.audit.segments.paths import is_file

_NO_HARD_LINKS = frozenset(
    {errno.EPERM, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS, errno.EMLINK, errno.EXDEV}
)
"""Errors of link(2) on exFAT, SMB shares and FUSE mounts without hard links."""


@contextmanager
def draft(folder: Path, mode: int) -> Iterator[tuple[Path, BinaryIO]]:
    """Yield a new draft's path and file, and remove the path on exit. Raise OSError."""
    path, file = _claimed(folder, mode)
    with file:
        try:
            yield path, file
        finally:
            path.unlink(missing_ok=True)


def publish(temporary: Path, target: Path, mode: int) -> bool:
    """Atomically give a draft its final name. Return False if that is taken. Raise OSError."""
    try:
        os.link(temporary, target)
    except FileExistsError:
        return False
    except OSError as error:
        if error.errno not in _NO_HARD_LINKS:
            raise
        return _rename_if_absent(temporary, target, mode)
    return True


def _rename_if_absent(temporary: Path, target: Path, mode: int) -> bool:
    """Publish without hard links. A rename replaces its target, so writers take a file lock."""
    # The lock file is never removed, or two writers could lock different files of this name.
    with open(target.with_name(".lock"), "ab", opener=partial(os.open, mode=mode)) as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
        except OSError as error:
            problem = (
                f"the file system supports neither hard links nor file locks ({error.strerror})"
            )
            raise OSError(error.errno, problem) from error
        if is_file(target):
            return False
        temporary.rename(target)
        return True


def _claimed(folder: Path, mode: int) -> tuple[Path, BinaryIO]:
    while True:
        path = folder / f".{secrets.token_hex(8)}.tmp"
        file = open(path, "xb", opener=partial(os.open, mode=mode))  # noqa: SIM115 - the caller closes it
        # Without file locks, abandoned drafts cannot be recognised and are never removed.
        with suppress(OSError):
            fcntl.flock(file, fcntl.LOCK_EX)
        if is_file(path):
            return path, file
        # Another writer removed it as abandoned before it was locked.
        file.close()


def remove_abandoned(folder: Path) -> None:
    """Remove the drafts whose writers have died."""
    with os.scandir(folder) as found:
        names = [one.name for one in found if re.fullmatch(r"\.[0-9a-f]{16}\.tmp", one.name)]
    for name in names:
        # Skip a draft that is locked, already gone, or another user's.
        with suppress(OSError), (folder / name).open("r+b") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            (folder / name).unlink()
