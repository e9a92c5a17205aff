"""A client's endpoints, TLS and API key, from the environment. The command line uses it too."""

import os
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypedDict

from raftlock.client import arguments
from raftlock.client.arguments import Seconds, Tls
from raftlock.transport.environment import (
    DEFAULT_ENDPOINTS,
    file_of,
    source_of,
    tls_maker,
    variable_of,
)
from raftlock.transport.tls import BadPem
from raftlock_wire.limits import AUTH_SIZE_MAX

ENDPOINTS_VARIABLE = variable_of("endpoints")
ACCESS_KEY_VARIABLE = variable_of("access_key")
_READ_SIZE_MAX = 2 * AUTH_SIZE_MAX


class ClientOptions(TypedDict, total=False):
    """The arguments of a client's constructor."""

    endpoints: str | Iterable[str]
    session_ttl: Seconds
    owner: str | None
    request_timeout: Seconds
    tls: Tls
    access_key: str | None


def completed(options: ClientOptions) -> dict[str, Any]:
    """Add what the environment says to a client's arguments. Raise ValueError.

    A variable whose argument is given is not read.
    """
    readers: dict[str, Callable[[], object]]
    readers = {"endpoints": _endpoints, "tls": _tls, "access_key": lambda: access_key({})}
    return {name: read() for name, read in readers.items() if name not in options} | dict(options)


def endpoints(text: str, where: str) -> list[str]:
    """Parse a list of addresses. Raise ValueError that names `where` it came from."""
    try:
        return arguments.endpoints(text)
    except ValueError as error:
        raise ValueError(f"{where}: {str(error).removeprefix('endpoints: ')}") from None


def _endpoints() -> Iterable[str]:
    text = os.environ.get(ENDPOINTS_VARIABLE)
    return endpoints(text, ENDPOINTS_VARIABLE) if text else DEFAULT_ENDPOINTS


def _tls() -> Tls:
    """Return a function rather than a context, so that a Client can be pickled."""
    make = tls_maker({}, variable_of)
    if make is not None:
        try:
            make()
        except BadPem as error:
            raise ValueError(str(error)) from error
    return make


def access_key(flags: Mapping[str, str]) -> str | None:
    """Return the key in the file that a flag or variable names, else in its own. Raise ValueError."""
    path = file_of("access_key_file", flags)
    if not path:
        text = os.environ.get(ACCESS_KEY_VARIABLE, "")
        return _checked_key(text, ACCESS_KEY_VARIABLE) if text.strip() else None
    where = f"{source_of('access_key_file', flags)}: {path}"
    try:
        with open(path, encoding="utf-8") as file:  # noqa: PTH123 - pathlib is slow to import
            return _checked_key(file.read(_READ_SIZE_MAX), where)
    except OSError as error:
        raise ValueError(f"{where}: {error.strerror}") from error
    except UnicodeDecodeError as error:
        raise ValueError(f"{where}: not a valid API key: save the file as UTF-8") from error


def _checked_key(text: str, where: str) -> str | None:
    try:
        return arguments.access_key(text)
    except ValueError as error:
        raise ValueError(f"{where}: not a valid API key") from error
