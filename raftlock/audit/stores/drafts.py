"""Objects of a directory on their way to their names, and what is left of those whose writer was killed.

A draft is locked as long as its writer lives, on this host or, over NFS, on another one.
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
"""What link(2) says on exFAT, on SMB shares and on FUSE mounts that have none."""


@contextmanager
def draft(folder: Path, mode: int) -> Iterator[tuple[Path, BinaryIO]]:
    """Give a new file and its name, which is gone at the end. Raise OSError."""
    path, file = _claimed(folder, mode)
    with file:
        try:
            yield path, file
        finally:
            path.unlink(missing_ok=True)


def publish(temporary: Path, target: Path, mode: int) -> bool:
    """Give a draft its name atomically. Return False, and change nothing, if the name is taken. Raise OSError."""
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
    """A rename replaces its target, so writers take turns under a lock, which the kernel releases if one is killed."""
    # Never removed: two writers could then each lock a file of this name.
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
        # A file system without locks keeps what is left, too: nobody can tell there that it is abandoned.
        with suppress(OSError):
            fcntl.flock(file, fcntl.LOCK_EX)
        if is_file(path):
            return path, file
        # Between the two lines above somebody took it for abandoned.
        file.close()


def remove_abandoned(folder: Path) -> None:
    """Remove the drafts of a folder that nobody writes any more."""
    with os.scandir(folder) as found:
        names = [one.name for one in found if re.fullmatch(r"\.[0-9a-f]{16}\.tmp", one.name)]
    for name in names:
        # It is locked, gone already, or another user's.
        with suppress(OSError), (folder / name).open("r+b") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            (folder / name).unlink()
