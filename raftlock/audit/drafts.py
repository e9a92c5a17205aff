"""Objects of a directory on their way to their names, and what is left of those whose writer was killed.

A draft is locked as long as its writer lives, on this host or, over NFS, on another one.
"""

import fcntl
import os
import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from raftlock.audit.paths import is_file


@contextmanager
def draft(folder: Path) -> Iterator[tuple[Path, BinaryIO]]:
    """Give a new file and its name, which is gone at the end. Raise OSError."""
    path, file = _claimed(folder)
    with file:
        try:
            yield path, file
        finally:
            path.unlink(missing_ok=True)


def _claimed(folder: Path) -> tuple[Path, BinaryIO]:
    while True:
        path = folder / f".{secrets.token_hex(8)}.tmp"
        file = path.open("xb")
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
