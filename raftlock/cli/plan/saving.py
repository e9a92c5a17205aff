"""Writes generated files without overwriting anything that a person wrote."""

import os
from pathlib import Path
from zlib import crc32

from raftlock.cli.output import EXIT_USAGE, fail
from raftlock.planning.files import FILE_SIZE_MAX


def _sealed(text: bytes) -> bytes:
    return text + b"# `raftlock plan` replaces this file only while it is unedited: %08x\n" % crc32(
        text
    )


def check_replaceable(path: Path, flag: str) -> None:
    """Exit unless the file is new, empty, or exactly as `save` wrote it."""
    if not os.access(path if path.exists() else path.absolute().parent, os.W_OK):
        fail(f"{flag}: {path} cannot be written", EXIT_USAGE)
    if not path.is_file():
        return
    with path.open("rb") as file:
        old = file.read(FILE_SIZE_MAX)
    if old and old != _sealed(b"".join(old.splitlines(True)[:-1])):
        fail(
            f"{flag}: {path} has content that `raftlock plan` did not write: remove it, or name another file",
            EXIT_USAGE,
        )


def save(path: Path, text: str) -> None:
    """Write a file whose comments start with `#`."""
    path.write_bytes(_sealed(text.encode()))
