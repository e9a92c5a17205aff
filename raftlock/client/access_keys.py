"""The forms in which a client is given its API key or JWT: as text, as a file or as a function."""

import contextlib
import os
from collections.abc import Awaitable, Callable

from raftlock.client import arguments
from raftlock_wire.limits import AUTH_SIZE_MAX

type AccessKey = str | Callable[[], str | Awaitable[str]] | None
type KeyPath = str | os.PathLike[str] | None

_READ_SIZE_MAX = 2 * AUTH_SIZE_MAX


class KeyFile:
    """A function that returns what a file holds now. It can be pickled."""

    def __init__(self, path: str, source: str) -> None:
        """Read the file, or raise a ValueError that names `source`, the setting that gave the path."""
        self._where = f"{source}: {path}"
        self._key = self._read(path)
        # The process may change its directory. Links stay unresolved, since Kubernetes replaces them.
        self._path = os.path.abspath(path)  # noqa: PTH100 - pathlib is slow to import

    def __call__(self) -> str:
        """Return the key, or the previous one while the file is missing or being rewritten."""
        # A pipe can be read only once.
        if os.path.isfile(self._path):  # noqa: PTH113
            with contextlib.suppress(ValueError):
                self._key = self._read(self._path)
        return self._key

    def _read(self, path: str) -> str:
        try:
            with open(path, encoding="utf-8") as file:  # noqa: PTH123
                return checked(file.read(_READ_SIZE_MAX), self._where)
        except OSError as error:
            # The key itself may have been given in place of its path.
            is_key = path.startswith(("eyJ", "raftlock_"))
            where = (
                self._where.replace(path, "expected a path, not a key") if is_key else self._where
            )
            raise ValueError(f"{where}: {error.strerror}") from None
        except UnicodeDecodeError:
            raise ValueError(
                f"{self._where}: not a valid API key or JWT: save the file as UTF-8"
            ) from None


def key_now(key: str | KeyFile | None) -> str | None:
    """Return a key, reading its file again if it has one."""
    return key() if isinstance(key, KeyFile) else key


def checked(text: object, where: str) -> str:
    """Return a key without the white space around it. Raise a ValueError that does not quote it."""
    with contextlib.suppress(ValueError):
        if isinstance(text, str) and (key := arguments.access_key(text)):
            return key
    raise ValueError(
        f"{where}: not a valid API key or JWT, which is 1 to {AUTH_SIZE_MAX} ASCII characters without spaces"
    )


def from_arguments(access_key: AccessKey, access_key_file: KeyPath) -> AccessKey:
    """Validate a client's two arguments, and return the one that is given. Raise ValueError."""
    if access_key_file is None:
        return access_key if callable(access_key) else arguments.access_key(access_key)
    if access_key is not None:
        raise ValueError("access_key and access_key_file cannot be given together")
    if not isinstance(access_key_file, str | os.PathLike):
        raise ValueError("access_key_file: must be a path")
    return KeyFile(os.path.expanduser(access_key_file), "access_key_file")  # noqa: PTH111
