"""What a caller may pass to a client. A wrong value raises ValueError that names it and what is allowed."""

import ssl
from collections.abc import Callable, Iterable
from numbers import Real
from typing import Any

from raftlock_wire import limits
from raftlock_wire.codec import pack
from raftlock_wire.errors import BadField
from raftlock_wire.messages import Op, check_metadata, check_owner, check_request, check_resource

DEFAULT_ENDPOINTS = ("127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403")


def endpoint(value: str) -> str:
    """Check a node's address."""
    host, colon, port = value.rpartition(":") if isinstance(value, str) else ("", "", "")
    numbered = port.isascii() and port.isdigit() and len(port) <= 5 and 1 <= int(port) <= 65_535
    if not (colon and host and numbered) or any(c == "/" or c.isspace() for c in host):
        raise ValueError(
            f"endpoints: {value!r} is not host:port with a port from 1 to 65535;"
            " it is written without http://, and with the client port (7401 by default)"
        )
    return value


def endpoints(value: str | Iterable[str]) -> list[str]:
    """Return the addresses of a list, or of a string with commas in between, as RAFTLOCK_ENDPOINTS is."""
    if isinstance(value, str):
        value = [part.strip() for part in value.split(",") if part.strip()]
    if not isinstance(value, Iterable):
        raise ValueError(f"endpoints: {value!r} is neither a list of host:port nor such a string")
    found = [endpoint(one) for one in value]
    if not found:
        raise ValueError("endpoints: at least one host:port is needed")
    return found


def host_and_port(value: str) -> tuple[str, int]:
    """Split an address; brackets around an IPv6 address are taken off."""
    host, _, port = endpoint(value).rpartition(":")
    return host.strip("[]"), int(port)


def milliseconds(name: str, seconds: float, low_ms: int, high_ms: int) -> int:
    """Return seconds as milliseconds within bounds."""
    if isinstance(seconds, bool) or not isinstance(seconds, Real):
        raise ValueError(
            f"{name}: {seconds!r} is not a number of seconds"
            f" from {low_ms / 1_000:g} to {high_ms / 1_000:g}"
        )
    value_ms = round(seconds * 1_000) if seconds == seconds and abs(seconds) < 1e12 else -1
    if not low_ms <= value_ms <= high_ms:
        raise ValueError(
            f"{name}: {seconds} is not within {low_ms / 1_000:g} to {high_ms / 1_000:g} seconds"
        )
    return value_ms


def ttl_milliseconds(ttl: float | None) -> int:
    """Return a lock's ttl in milliseconds; 0 for one that lives in its session."""
    return 0 if ttl is None else milliseconds("ttl", ttl, limits.TTL_MS_MIN, limits.TTL_MS_MAX)


def wait_milliseconds(wait: float) -> int:
    """Return how long to wait at most, in milliseconds; 0: not at all."""
    try:
        return milliseconds("wait", wait, 0, limits.WAIT_MS_MAX)
    except ValueError as error:
        raise ValueError(f"{error}; 0 does not wait, and nothing waits for ever") from None


def flag(name: str, value: bool) -> None:
    """Check a yes or no."""
    if not isinstance(value, bool):
        raise ValueError(f"{name}: {value!r} is neither True nor False")


def resource(value: str) -> None:
    """Check a resource's name."""
    checked(lambda: check_resource(value))
    utf8("resource", value)


def grant(name: str, token: int) -> None:
    """Check a resource's name and a token."""
    resource(name)
    checked(lambda: check_request((int(Op.CHECK), 1, name, token)))


def owner(value: str) -> None:
    """Check an owner's name."""
    checked(lambda: check_owner(value))
    utf8("owner", value)


def metadata(value: dict[str, str] | None) -> None:
    """Check metadata."""
    checked(lambda: check_metadata(value))


def request(value: tuple[Any, ...]) -> None:
    """Check a whole request, and that it can be encoded: one that cannot would hold up all others behind it."""
    checked(lambda: check_request(value))
    checked(lambda: pack(value))


def reason(value: str) -> None:
    """Check the reason for ending a lock, or for changing the members."""
    if not isinstance(value, str):
        raise ValueError(f"reason: {value!r} is not text")
    utf8("reason", value)
    if not 1 <= len(value.encode()) <= limits.REASON_SIZE_MAX:
        raise ValueError(f"reason: 1 to {limits.REASON_SIZE_MAX} bytes of UTF-8 are needed")


def access_key(value: str | None) -> None:
    """Check an access key. What is said of a wrong one does not have it."""
    if value is None:
        return
    fits = isinstance(value, str) and 1 <= len(value) <= limits.AUTH_SIZE_MAX
    if not (fits and value.isascii() and value.isprintable() and " " not in value):
        most = limits.AUTH_SIZE_MAX
        raise ValueError(f"access_key: 1 to {most} characters of ASCII without spaces are needed")


def tls(value: ssl.SSLContext | None) -> None:
    """Check what TLS is spoken by."""
    if value is not None and not isinstance(value, ssl.SSLContext):
        raise ValueError(
            f"tls: {value!r} is not an ssl.SSLContext, as ssl.create_default_context(cafile=...) returns it"
        )


def utf8(name: str, value: str) -> None:
    """Refuse half of a surrogate pair: a name from the command line that was not UTF-8 has such."""
    try:
        value.encode()
    except UnicodeEncodeError as error:
        raise ValueError(f"{name}: {value!r} is not UTF-8") from error


def node_id(value: int) -> int:
    """Check a node's id."""
    if type(value) is not int or not 1 <= value <= limits.NODE_ID_MAX:
        raise ValueError(f"node_id: {value!r} is not an integer from 1 to {limits.NODE_ID_MAX}")
    return value


def checked[Value](check: Callable[[], Value]) -> Value:
    """Return what a check returns; what the protocol does not allow is a ValueError."""
    try:
        return check()
    except UnicodeEncodeError as error:
        raise ValueError(f"{error.object!r} is not UTF-8") from error
    except BadField as error:
        raise ValueError(str(error)) from error
