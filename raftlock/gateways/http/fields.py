"""Reads one field of a body or a query. An invalid one raises a `Problem` that names it and its allowed values."""

from collections.abc import Iterable, Mapping
from typing import Any

from raftlock.gateways.http.problems import bad_field
from raftlock_wire import limits
from raftlock_wire.codec import pack

NAME = f"a string of 1 to {limits.RESOURCE_SIZE_MAX} bytes of UTF-8"
OWNER = f"a string of 1 to {limits.OWNER_SIZE_MAX} bytes of UTF-8"
METADATA = f"an object of at most {limits.METADATA_KEYS_MAX} strings, {limits.METADATA_SIZE_MAX} bytes in total"
BOOLEAN = "true or false"


def only(names: Iterable[str], known: tuple[str, ...]) -> None:
    """Refuse fields that are not known."""
    for name in names:
        if name not in known:
            raise bad_field(_show_name(name), "unknown field", ", ".join(known))


def without_nulls(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields that are not null, since null means absent."""
    return {name: value for name, value in given.items() if value is not None}


def present(body: Mapping[str, Any], field: str, allowed: str) -> Any:
    """Return a required field."""
    if field not in body:
        raise bad_field(field, "this field is required", allowed)
    return body[field]


def up_to(high: int) -> str:
    """Return the allowed values of a positive integer, in words."""
    return f"a whole number from 1 to {high}"


def whole(body: Mapping[str, Any], field: str, high: int) -> int:
    """Return a required integer from 1 to `high`."""
    value = present(body, field, up_to(high))
    if type(value) is not int or not 1 <= value <= high:
        raise bad_field(field, f"{show(value)} is not allowed", up_to(high))
    return value


def boolean(body: Mapping[str, Any], field: str) -> bool:
    """Return a boolean that is false by default."""
    value = body.get(field, False)
    if type(value) is not bool:
        raise bad_field(field, f"{show(value)} is not a boolean", BOOLEAN)
    return value


def resource(body: Mapping[str, Any]) -> str:
    """Return the required resourceId."""
    return text(body, "resourceId", limits.RESOURCE_SIZE_MAX, NAME)


def text(body: Mapping[str, Any], field: str, size_max: int, allowed: str) -> str:
    """Return a required string of 1 to `size_max` bytes."""
    value = present(body, field, allowed)
    if type(value) is not str:
        raise bad_field(field, f"{show(value)} is not a string", allowed)
    check_text(value, field, size_max, allowed)
    return value


def check_text(value: str, field: str, size_max: int, allowed: str, *, low: int = 1) -> None:
    """Refuse a string that is too short, too long or not encodable as UTF-8."""
    size = _size(value)
    if size is None:
        raise bad_field(field, "it contains an unpaired surrogate", allowed)
    if not low <= size <= size_max:
        raise bad_field(field, f"it is {size} bytes long", allowed)


def _size(value: str) -> int | None:
    """Return a string's length in UTF-8, or None if it cannot be encoded."""
    try:
        return len(value.encode())
    except UnicodeEncodeError:
        return None


def milliseconds(body: Mapping[str, Any], field: str, low: int, high: int, allowed: str) -> int:
    """Return a required number of seconds in milliseconds, from `low` to `high`."""
    value = present(body, field, allowed)
    if type(value) not in (int, float) or not low <= value * 1_000 <= high:
        raise bad_field(field, f"{show(value)} is not allowed", allowed)
    rounded: int = round(value * 1_000)
    return rounded


def metadata(body: Mapping[str, Any]) -> dict[str, str] | None:
    """Return the optional metadata."""
    value = body.get("metadata")
    if value is None:
        return None
    if type(value) is not dict or len(value) > limits.METADATA_KEYS_MAX:
        raise bad_field("metadata", f"{show(value)} is not allowed", METADATA)
    value = without_nulls(value)
    for key, text in value.items():
        if type(text) is not str or _size(key) is None or _size(text) is None:
            raise bad_field("metadata", f"{show(key)}: {show(text)} is not allowed", METADATA)
    if len(pack(value)) > limits.METADATA_SIZE_MAX:
        raise bad_field("metadata", f"it is {len(pack(value))} bytes long when encoded", METADATA)
    return value


def show(value: Any) -> str:
    """Format a client's value for an error message."""
    # ASCII, so that the message can be encoded whatever the client sent.
    try:
        text = ascii(value)
    except RecursionError:
        return f"a {type(value).__name__} that is nested too deeply"
    return text if len(text) <= 60 else text[:57] + "..."


def _show_name(name: str) -> str:
    return name if name.isascii() and name.isprintable() and len(name) <= 60 else show(name)
