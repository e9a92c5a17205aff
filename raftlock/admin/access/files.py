"""Replaces an access file, and the copies of it in the folders of `raftlock init`."""

import fcntl
import os
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from tomlkit.exceptions import TOMLKitError

from raftlock.admin.access.document import Document
from raftlock.admin.access.teams import EditError, locks_out
from raftlock.admin.init.files import replace_files
from raftlock.admin.init.folders import ACCESS, CONFIG, PLAN, START
from raftlock.admin.init.texts import ADMIN
from raftlock.replica.access.authorization import MEMBERS, Access
from raftlock.replica.access.principals import digest_of
from raftlock.server.config.access_file import access_of
from raftlock.server.config.schema import ConfigError
from raftlock.server.config.toml_file import FILE_SIZE_MAX, parse


class Edited(NamedTuple):
    """The result of an edit."""

    before: Access
    after: Access
    written: list[Path]
    """The file, and then its copies."""
    warnings: list[str]


def edit(path: Path, change: Callable[[Document, Access], None], *, force: bool = False) -> Edited:
    """Change a file, or the one in a folder of `raftlock init`. Raise EditError or OSError if it is unchanged."""
    path = _master_of(path)
    real = path.resolve(strict=True)
    if real.parent.name.startswith(".."):
        raise EditError(
            f"Kubernetes manages {path}: edit the file that you give to Helm as access.file, or to the Secret"
        )
    # The folder is locked, because the file is replaced.
    folder = os.open(real.parent, os.O_RDONLY)
    try:
        fcntl.flock(folder, fcntl.LOCK_EX)
        old = _read(real)
        before = _parsed(old, path)
        try:
            document = Document(old)
            change(document, before)
        except TOMLKitError as error:
            raise EditError(f"{path} must be edited by hand: {error}") from error
        new = document.encode()
        after = _parsed(new, path, "the result would be invalid: ")
        if not force and locks_out(before, after):
            raise EditError(
                f"this would leave no lasting key with the permission `{MEMBERS}`: "
                "use `raftlock access rotate`, add another administrator first, or pass --force"
            )
        _replace(real, old, new)
        os.fsync(folder)
        edited = Edited(before, after, [path], [])
        _update_copies(real, old, new, edited)
        return edited
    finally:
        os.close(folder)


def _master_of(path: Path) -> Path:
    if path.is_dir():
        return path / ADMIN / ACCESS if (path / ADMIN / PLAN).exists() else path / ACCESS
    real = path.resolve()
    master = real.parent.parent / ADMIN / ACCESS
    if real in _copies_of(master):
        raise EditError(f"{path} is a copy: edit {master}, which updates it too")
    return path


def _copies_of(master: Path) -> list[Path]:
    """Return the files of the nodes' and gateways' folders, if this is the administrator's."""
    if master.name != ACCESS or not (master.parent / PLAN).exists():
        return []
    found = (
        copy.resolve()
        for copy in sorted(master.parent.parent.glob(f"*/{ACCESS}"))
        if (copy.parent / CONFIG).exists() or (copy.parent / START).exists()
    )
    return [copy for copy in dict.fromkeys(found) if copy != master.resolve()]


def _update_copies(master: Path, old: bytes, new: bytes, edited: Edited) -> None:
    for copy in _copies_of(master):
        try:
            _replace(copy, old, new)
        except EditError:
            edited.warnings.append(f"{copy} was not updated, because it differed from {master}")
        except OSError as error:
            edited.warnings.append(f"{copy} was not updated: {error.strerror}")
        else:
            edited.written.append(copy)


def files_with_old_keys(edited: Edited) -> list[Path]:
    """Return the key files beside the access files whose key this edit has ended, or given an expiry."""
    before, after = edited.before, edited.after
    found = []
    for file in (one for path in edited.written for one in sorted(path.parent.glob("*.apikey"))):
        try:
            digest = digest_of(_read(file).decode(errors="replace").strip())
        except OSError:
            continue
        if before.owner_of(digest) and (
            not after.owner_of(digest)
            or after.expiries_s.get(digest) != before.expiries_s.get(digest)
        ):
            found.append(file)
    return found


def _read(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(FILE_SIZE_MAX + 1)


def _parsed(data: bytes, path: Path, context: str = "") -> Access:
    try:
        content = parse(data, where=str(path))
        # A first team may be added to an empty file.
        return access_of(content, where=str(path)) if content or context else Access({}, [])
    except ConfigError as error:
        raise EditError(context + error.problem) from error


def _replace(path: Path, old: bytes, new: bytes) -> None:
    def check_unchanged() -> None:
        # An editor takes no lock.
        if _read(path) != old:
            raise EditError(f"{path} was changed meanwhile: run the command again")

    replace_files(path.parent, {path.name: new}, check=check_unchanged)
