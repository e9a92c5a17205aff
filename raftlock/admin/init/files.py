"""Writes folders of secrets: private from the first byte, complete or not at all."""

import os
import shutil
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path

from raftlock.admin.init.plan import InitError

type Files = Mapping[str, bytes]

SECRET_SUFFIXES = (".key", ".apikey")


def create_folders(out: Path, folders: Mapping[str, Files]) -> None:
    """Create folders that only their owner can enter. Raise InitError if one exists, or OSError."""
    for name in folders:
        if os.path.lexists(out / name):
            raise InitError(f"{out / name} exists, and is never overwritten: move it away first")
    out.mkdir(mode=0o700, parents=True, exist_ok=True)
    created = []
    try:
        for name, files in folders.items():
            (out / name).mkdir(mode=0o700)
            created.append(out / name)
            replace_files(out / name, files)
    except BaseException:
        for folder in created:
            shutil.rmtree(folder, ignore_errors=True)
        raise


def replace_files(folder: Path, files: Files, *, check: Callable[[], None] = lambda: None) -> None:
    """Put files into a folder. A running node never sees part of one, and can still read it. Raise OSError.

    `check` may raise an error at the last moment, which leaves the old files in place.
    """
    written: dict[Path, Path] = {}
    try:
        for name, data in files.items():
            target = folder / name
            target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            descriptor, temporary = tempfile.mkstemp(dir=folder, prefix=f".{target.name}.")
            written[Path(temporary)] = target
            with os.fdopen(descriptor, "wb") as file:
                file.write(data)
                file.flush()
                _set_permissions(descriptor, target)
                os.fsync(descriptor)
        check()
        # Last, so that a full disk cannot leave a new certificate beside an old key.
        for source, target in written.items():
            source.replace(target)
    finally:
        for source in written:
            source.unlink(missing_ok=True)


def _set_permissions(descriptor: int, target: Path) -> None:
    if not target.exists():
        os.fchmod(descriptor, 0o600 if target.suffix in SECRET_SUFFIXES else 0o644)
        return
    old, new = target.stat(), os.fstat(descriptor)
    if (old.st_uid, old.st_gid) != (new.st_uid, new.st_gid):
        os.fchown(descriptor, old.st_uid, old.st_gid)
    os.fchmod(descriptor, old.st_mode & 0o777)
