"""Checks that bodies and queries share. Invalid input raises a `Problem` that names the field and its allowed values."""

from collections.abc import Iterable
from typing import Any

from raftlock.gateways.http.problems import bad_field
from raftlock_wire import limits


def up_to(high: int) -> str:
    """Return the allowed values of a positive integer, in words."""
    return f"a whole number from 1 to {high}"


def text_up_to(size_max: int) -> str:
    """Return the allowed values of a string, in words."""
    return f"a string of 1 to {size_max} bytes of UTF-8"


NAME = text_up_to(limits.RESOURCE_SIZE_MAX)
OWNER = text_up_to(limits.OWNER_SIZE_MAX)
BOOLEAN = "true or false"


def only(names: Iterable[str], known: tuple[str, ...], *, path: str = "") -> None:
    """Refuse fields that are not known."""
    for name in names:
        if name not in known:
            raise bad_field(path + _show_name(name), "unknown field", ", ".join(known))


def check_text(value: str, field: str, size_max: int, allowed: str, *, low: int = 1) -> None:
    """Refuse a string that is too short, too long or not encodable as UTF-8."""
    try:
        size = len(value.encode())
    except UnicodeEncodeError:
        raise bad_field(field, "it contains an unpaired surrogate", allowed) from None
    if not low <= size <= size_max:
        raise bad_field(field, f"it is {size} bytes long", allowed)


def number(text: str, field: str, high: int) -> int:
    """Return the integer from 1 to `high` that a string of decimal digits states."""
    if not (text.isascii() and text.isdigit() and len(text) <= 16 and 1 <= int(text) <= high):
        raise bad_field(field, f"{show(text)} is not allowed", up_to(high))
    return int(text)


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
