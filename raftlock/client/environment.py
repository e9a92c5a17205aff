"""A client's endpoints, TLS and API key, from the environment. The command line uses it too."""

import os
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypedDict

from raftlock.client import arguments
from raftlock.client.access_keys import AccessKey, KeyFile, KeyPath, checked
from raftlock.client.arguments import Seconds, Tls
from raftlock.transport.environment import (
    DEFAULT_ENDPOINTS,
    file_of,
    source_of,
    tls_maker,
    variable_of,
)
from raftlock.transport.tls import BadPem

ENDPOINTS_VARIABLE = variable_of("endpoints")
ACCESS_KEY_VARIABLE = variable_of("access_key")


class ClientOptions(TypedDict, total=False):
    """The arguments of a client's constructor."""

    endpoints: str | Iterable[str]
    session_ttl: Seconds
    owner: str | None
    request_timeout: Seconds
    tls: Tls
    access_key: AccessKey
    access_key_file: KeyPath


def completed(options: ClientOptions) -> dict[str, Any]:
    """Add what the environment says to a client's arguments. Raise ValueError.

    A variable whose argument is given is not read.
    """
    readers: dict[str, Callable[[], object]]
    readers = {"endpoints": _endpoints, "tls": _tls, "access_key": lambda: access_key({})}
    if options.get("access_key_file") is not None:
        del readers["access_key"]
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


def access_key(flags: Mapping[str, str]) -> str | KeyFile | None:
    """Return the key file that a flag or variable names, else the key in its own. Raise ValueError."""
    if path := file_of("access_key_file", flags):
        return KeyFile(path, source_of("access_key_file", flags))
    text = os.environ.get(ACCESS_KEY_VARIABLE, "")
    return checked(text, ACCESS_KEY_VARIABLE) if text.strip() else None
