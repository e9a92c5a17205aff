"""Validation of the client's arguments.

An invalid value raises a ValueError that names it and says what is allowed. Where a function
returns a value, use that in place of the original: it has been normalised (see `plain`).
"""

import ipaddress
import operator
import os
import re
import ssl
from collections.abc import Callable, Iterable, Mapping
from datetime import timedelta
from numbers import Integral, Real
from typing import Any, cast

from raftlock.transport.threads import unpatched
from raftlock.transport.tls import calling
from raftlock_wire import limits
from raftlock_wire.checks import check_metadata, check_owner, check_request, check_resource
from raftlock_wire.codec import pack
from raftlock_wire.errors import BadField
from raftlock_wire.messages import Op

_BOM = "\N{BYTE ORDER MARK}"

type Tls = str | os.PathLike[str] | ssl.SSLContext | Callable[[], ssl.SSLContext] | None
type Seconds = float | timedelta


def plain[Value](value: Value) -> Value:
    """Convert a string or integer to the built-in type, which the encoder requires.

    This covers enum members, Django's SafeString and NumPy's integers. Other values are unchanged.
    """
    if isinstance(value, str):
        # Not str(value), which gives "Job.REPORT" for a member of `class Job(str, Enum)`.
        return cast("Value", str.__str__(value))
    if isinstance(value, bool) or not isinstance(value, Integral):
        return value
    return cast("Value", operator.index(value))


def endpoints(value: str | Iterable[str]) -> list[str]:
    """Return the distinct addresses in one or more strings, split at commas and white space."""
    if isinstance(value, bytes) or not isinstance(value, Iterable):
        raise ValueError(f"endpoints: {value!r} is not a string or a list of host:port")
    found: list[str] = []
    for text in [value] if isinstance(value, str) else value:
        parts = (
            text.removeprefix(_BOM).replace(",", " ").split() if isinstance(text, str) else [text]
        )
        found += map(endpoint, parts)
    if not found:
        raise ValueError("endpoints: at least one host:port is required")
    return list(dict.fromkeys(found))


def endpoint(value: str) -> str:
    """Return one node's address as host:port, with an IPv6 address in brackets."""
    host, port = host_and_port(value)
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def host_and_port(value: str) -> tuple[str, int]:
    """Split an address, removing the brackets from an IPv6 host."""

    def refused(hint: str) -> ValueError:
        return ValueError(
            f"endpoints: {value!r} is not host:port with a port from 1 to 65535; {hint}"
        )

    if not isinstance(value, str):
        raise refused("write it as a string, such as 'node1:7401'")
    if "://" in value:
        raise refused(
            "write it without http:// or any other scheme, and with the client port (7401 by default)"
        )
    host, colon, port = value.rpartition(":")
    if not colon or value.endswith("]"):
        raise refused("add the client port (7401 by default)")
    if ":" in host and (bare := _ipv6(host)):
        host = bare
    elif _ipv6(value):
        raise refused("write an IPv6 address in brackets, such as [::1]:7401")
    elif not re.fullmatch(r"[\w.-]+", host):
        raise refused(f"{host!r} is neither a host name nor an IP address")
    if not (re.fullmatch(r"[0-9]{1,5}", port) and 1 <= int(port) <= 65_535):
        raise refused(f"{port!r} is not a valid port")
    return host, int(port)


def _ipv6(text: str) -> str | None:
    """Return an IPv6 address without its brackets, or None if the text is not one."""
    bare = text[1:-1] if text.startswith("[") and text.endswith("]") else text
    try:
        ipaddress.IPv6Address(bare)
    except ValueError:
        return None
    return bare


def milliseconds(name: str, seconds: Seconds, low_ms: int, high_ms: int) -> int:
    """Convert seconds or a timedelta to milliseconds, and check the bounds."""
    if isinstance(seconds, timedelta):
        seconds = seconds.total_seconds()
    # The exact types come first, because an abstract class is slow to check.
    if type(seconds) not in (float, int) and (
        isinstance(seconds, bool) or not isinstance(seconds, Real)
    ):
        raise ValueError(
            f"{name}: {seconds!r} is not a number of seconds"
            f" from {low_ms / 1_000:g} to {high_ms / 1_000:g}"
        )
    value_ms = round(float(seconds) * 1_000) if seconds == seconds and abs(seconds) < 1e12 else -1
    if not low_ms <= value_ms <= high_ms:
        raise ValueError(
            f"{name}: {seconds} is outside the range of {low_ms / 1_000:g} to {high_ms / 1_000:g} seconds"
        )
    return value_ms


def seconds(value: Seconds) -> float:
    """Return a time that needs no bounds as a number of seconds."""
    return value.total_seconds() if isinstance(value, timedelta) else value


def ttl_milliseconds(ttl: Seconds | None) -> int:
    """Return a lock's TTL in milliseconds, or 0 for a lock that is tied to its session."""
    return 0 if ttl is None else milliseconds("ttl", ttl, limits.TTL_MS_MIN, limits.TTL_MS_MAX)


def integer(name: str, value: int, low: int, high: int, remark: str = "") -> int:
    """Return a valid integer."""
    value = plain(value)
    if type(value) is not int or not low <= value <= high:
        raise ValueError(f"{name}: {value!r} is not an integer from {low} to {high}{remark}")
    return value


def flag(name: str, value: bool) -> None:
    """Check that a value is a bool."""
    if not isinstance(value, bool):
        raise ValueError(f"{name}: {value!r} is neither True nor False")


def resource(value: str) -> str:
    """Return a valid resource name."""
    return _text("resource", value, check_resource)


def grant(name: str, token: int) -> tuple[str, int]:
    """Return a valid resource name and token."""
    name, token = resource(name), plain(token)
    checked(check_request, (int(Op.CHECK), 1, name, token))
    return name, token


def owner(value: str) -> str:
    """Return a valid owner label."""
    return _text("owner", value, check_owner)


def _text(name: str, value: str, check: Callable[[str], None]) -> str:
    if type(value) is not str:
        value = plain(value)
    checked(check, value)
    if not value.isascii():
        utf8(name, value)
    return value


def metadata(value: Mapping[str, str] | None) -> dict[str, str] | None:
    """Return a copy, so that every attempt sends the same even if the caller changes the original."""
    if isinstance(value, Mapping):
        value = {plain(key): plain(item) for key, item in value.items()}
    checked(check_metadata, value)
    return dict(value) if value else None


def request(value: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return a valid request. One that cannot be encoded would block all those behind it."""
    value = tuple(map(plain, value))
    checked(check_request, value)
    checked(pack, value)
    return value


def reason(value: str) -> str:
    """Return a valid reason, which an administrative request records in the audit log."""
    if not isinstance(value, str):
        raise ValueError(f"reason: {value!r} is not a string")
    utf8("reason", value)
    if not 1 <= len(value.encode()) <= limits.REASON_SIZE_MAX:
        raise ValueError(f"reason: must be 1 to {limits.REASON_SIZE_MAX} bytes of UTF-8")
    return value


def access_key(value: str | None) -> str | None:
    """Strip the BOM and white space that a file may add to an API key. Errors never quote it."""
    if value is None:
        return None
    key = value.removeprefix(_BOM).strip() if isinstance(value, str) else ""
    if not re.fullmatch(r"[!-~]+", key) or len(key) > limits.AUTH_SIZE_MAX:
        most = limits.AUTH_SIZE_MAX
        raise ValueError(f"access_key: must be 1 to {most} ASCII characters without spaces")
    return plain(key)


def tls(value: Tls) -> ssl.SSLContext | None:
    """Return the TLS context, which may be given as the path of a CA file or as a function."""
    if value is None:
        return None
    if isinstance(value, str | os.PathLike):
        try:
            return calling(os.fspath(value))
        except ValueError as error:
            raise ValueError(f"tls: {error}") from None
    context = value() if callable(value) else value
    # gevent replaces SSLContext with a subclass. Accept contexts created before that too.
    if not isinstance(context, unpatched("ssl", "SSLContext")):
        raise ValueError(f"tls: {context!r} is not an ssl.SSLContext or the path of a CA file")
    return cast("ssl.SSLContext", context)


def utf8(name: str, value: str) -> None:
    """Reject lone surrogates, which Python produces for command-line bytes that are not UTF-8."""
    try:
        value.encode()
    except UnicodeEncodeError as error:
        raise ValueError(f"{name}: {value!r} is not UTF-8") from error


def node_id(value: int) -> int:
    """Return a valid node ID."""
    return integer("node_id", value, 1, limits.NODE_ID_MAX)


def checked[*Given, Value](check: Callable[[*Given], Value], *given: *Given) -> Value:
    """Run a check of the wire package, converting its errors to ValueError."""
    try:
        return check(*given)
    except UnicodeEncodeError as error:
        raise ValueError(f"{error.object!r} is not UTF-8") from error
    except BadField as error:
        raise ValueError(str(error)) from error
