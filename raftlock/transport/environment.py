"""The default endpoints, the RAFTLOCK_* variables, and the TLS context that they describe.

The command line and `Client.from_env` both read them here. It imports little, so that
`raftlock --help` starts quickly.
"""

import os
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import ssl

DEFAULT_ENDPOINTS = ("127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403")
TLS_FILES = ("tls_ca", "tls_cert", "tls_key")


def flag_of(name: str) -> str:
    """Return the flag that sets a value, such as --tls-ca."""
    return "--" + name.replace("_", "-")


def variable_of(name: str) -> str:
    """Return the environment variable that sets a value, such as RAFTLOCK_TLS_CA."""
    return f"RAFTLOCK_{name.upper()}"


def file_of(name: str, flags: Mapping[str, str]) -> str:
    """Return the path that one of `flags` or else its variable names, or "" if neither does."""
    if name in flags:
        return flags[name]
    return os.path.expanduser(os.environ.get(variable_of(name), "").strip())  # noqa: PTH111 - Path raises for an unknown user


def source_of(name: str, flags: Mapping[str, str]) -> str:
    """Return the flag or the variable that `file_of` read, for error messages."""
    return flag_of(name) if name in flags else variable_of(name)


def tls_maker(
    flags: Mapping[str, str], spell: Callable[[str], str]
) -> Callable[[], ssl.SSLContext] | None:
    """Return a function that makes the TLS context or raises BadPem, or None without TLS.

    Raise ValueError if a file is missing from the set. `spell` names a setting in that message.
    """
    ca, cert, key = (file_of(name, flags) for name in TLS_FILES)
    pair = f"{spell('tls_cert')} and {spell('tls_key')}"
    if not ca:
        if cert or key:
            raise ValueError(f"{pair} need {spell('tls_ca')} to verify the nodes")
        return None
    if bool(cert) != bool(key):
        raise ValueError(f"{pair} must be given together")
    from raftlock.transport.tls import calling

    return partial(calling, ca, cert, key)
