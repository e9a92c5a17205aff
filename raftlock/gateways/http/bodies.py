"""Parses and validates HTTP input: JSON bodies, paths, query strings and headers.

Invalid input raises a `Problem` that names the field and its allowed values.
"""

import json
from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import parse_qsl, unquote_to_bytes

from raftlock.gateways.http.problems import Problem, bad_field
from raftlock.gateways.local.model import AcquireRequest, ForceReleaseRequest, Grant, ListRequest
from raftlock_wire import limits
from raftlock_wire.codec import pack
from raftlock_wire.messages import ListBy

WAIT_S_DEFAULT = 30
LIST_LIMIT_DEFAULT = 100

NAME = f"a string of 1 to {limits.RESOURCE_SIZE_MAX} bytes of UTF-8"
OWNER = f"a string of 1 to {limits.OWNER_SIZE_MAX} bytes of UTF-8"
REASON = f"a string of 1 to {limits.REASON_SIZE_MAX} bytes of UTF-8"
TTL = f"seconds, a number from {limits.TTL_MS_MIN / 1_000} to {limits.TTL_MS_MAX // 1_000}"
WAIT = f"seconds, a number from 0 to {limits.HTTP_WAIT_S_MAX}"
TOKEN = f"a whole number from 1 to {limits.NUMBER_MAX}"
METADATA = f"an object of at most {limits.METADATA_KEYS_MAX} strings, {limits.METADATA_SIZE_MAX} bytes in total"
LIMIT = f"a whole number from 1 to {limits.LIST_PAGE_MAX}"
IDEMPOTENCY_KEY = f"1 to {limits.HTTP_IDEMPOTENCY_KEY_SIZE_MAX} printable ASCII characters"
BOOLEAN = "true or false"

ACQUIRE_FIELDS = ("resourceId", "ttl", "clientId", "blocking", "timeout", "metadata")
GRANT_FIELDS = ("resourceId", "lockToken")
ENDING_FIELDS = ("resourceId", "lockToken", "reason", "now")
ANSWER_FIELDS = (
    "success", "lockId", "expiresAt", "expiresInMs", "state", "session", "acquiredAt", "principal",
    "clientAddress", "waiters", "ageMs",
)  # fmt: skip
"""Fields that appear only in responses."""
KNOWN_FIELDS = frozenset((*ACQUIRE_FIELDS, *ENDING_FIELDS, *ANSWER_FIELDS))
"""Accepted in any body, because clients reuse one record for all requests or send a response back."""


def decode(data: bytes) -> dict[str, Any]:
    """Decode a body, which must be one JSON object without duplicate keys, NaN or Infinity."""
    try:
        value = json.loads(data, object_pairs_hook=_unique, parse_constant=_no_constant)
    except RecursionError:
        raise bad_field("body", "it is nested too deeply", "one JSON object") from None
    except ValueError as error:
        raise bad_field("body", f"invalid JSON: {error}", "one JSON object") from None
    if type(value) is not dict:
        raise bad_field("body", f"{show(value)} is not an object", "one JSON object")
    return value


def _unique(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) != len(pairs):
        raise ValueError("an object has a duplicate key")
    return found


def _no_constant(name: str) -> Any:
    raise ValueError(f"{name} is not a JSON number")


def acquire_order(body: Mapping[str, Any]) -> AcquireRequest:
    """Read the body of an acquire."""
    body = _given(body, ACQUIRE_FIELDS)
    resource = _text(body, "resourceId", limits.RESOURCE_SIZE_MAX, NAME)
    owner = _text(body, "clientId", limits.OWNER_SIZE_MAX, OWNER)
    ttl_ms = _milliseconds(body, "ttl", limits.TTL_MS_MIN, limits.TTL_MS_MAX, TTL)
    blocking = body.get("blocking", False)
    if type(blocking) is not bool:
        raise bad_field("blocking", f"{show(blocking)} is not a boolean", BOOLEAN)
    wait_ms = 0
    if blocking and "timeout" in body:
        wait_ms = _milliseconds(body, "timeout", 0, limits.HTTP_WAIT_S_MAX * 1_000, WAIT)
    elif blocking:
        wait_ms = WAIT_S_DEFAULT * 1_000
    return AcquireRequest(resource, owner, ttl_ms, wait_ms, _metadata(body))


def grant(body: Mapping[str, Any]) -> Grant:
    """Read the body of a renew, a release or a check."""
    body = _given(body, GRANT_FIELDS)
    token = _token(body)
    return Grant(_text(body, "resourceId", limits.RESOURCE_SIZE_MAX, NAME), token)


def ending(body: Mapping[str, Any]) -> ForceReleaseRequest:
    """Read the body of a force-release."""
    body = _given(body, ENDING_FIELDS)
    if "lockId" in body and "lockToken" not in body:
        # The caller means one grant. Ignoring lockId would end whichever grant holds the lock now.
        raise bad_field("lockToken", "this field is required if you send lockId", TOKEN)
    token = _token(body) if "lockToken" in body else None
    resource = _text(body, "resourceId", limits.RESOURCE_SIZE_MAX, NAME)
    reason = _text(body, "reason", limits.REASON_SIZE_MAX, REASON)
    now = body.get("now", False)
    if type(now) is not bool:
        raise bad_field("now", f"{show(now)} is not a boolean", BOOLEAN)
    return ForceReleaseRequest(resource, token, reason, now)


def resource_in_path(raw: str) -> str:
    """Return the resource of a percent-encoded path segment."""
    try:
        name = unquote_to_bytes(raw).decode()
    except UnicodeDecodeError:
        raise bad_field("resourceId", "not valid UTF-8", NAME) from None
    check_text(name, "resourceId", limits.RESOURCE_SIZE_MAX, NAME)
    return name


def query_of(raw: str) -> dict[str, str]:
    """Decode a query string, refusing invalid UTF-8. aiohttp would substitute U+FFFD, which names a different lock."""
    try:
        return dict(parse_qsl(raw, keep_blank_values=True, errors="strict"))
    except UnicodeDecodeError:
        raise bad_field("query", "not valid UTF-8", "percent-encoded UTF-8") from None


def page(query: Mapping[str, str]) -> ListRequest:
    """Read the query of a list."""
    only(query, ("prefix", "owner", "cursor", "limit", "stale"))
    if "prefix" in query and "owner" in query:
        # A form or a template sends its unused parameters empty.
        query = {name: text for name, text in query.items() if text}
    if "prefix" in query and "owner" in query:
        raise bad_field("owner", "filter by prefix or by owner, not both", OWNER)
    by = ListBy.OWNER if "owner" in query else ListBy.PREFIX
    what = query.get("owner", query.get("prefix", ""))
    name = "owner" if by is ListBy.OWNER else "prefix"
    check_text(what, name, limits.RESOURCE_SIZE_MAX, NAME, low=0)
    cursor = query.get("cursor", "")
    check_text(cursor, "cursor", limits.CURSOR_SIZE_MAX, "the cursor from the previous page", low=0)
    text = query.get("limit") or str(LIST_LIMIT_DEFAULT)
    if not (text.isascii() and text.isdigit() and len(text) <= 4):
        raise bad_field("limit", f"{show(text)} is not allowed", LIMIT)
    if not 1 <= int(text) <= limits.LIST_PAGE_MAX:
        raise bad_field("limit", f"{text} is not allowed", LIMIT)
    return ListRequest(by, what, cursor, int(text), stale(query))


def stale(query: Mapping[str, str]) -> bool:
    """Return whether the query allows a stale read from this node's own state."""
    text = query.get("stale", "false")
    if text.lower() not in ("true", "false"):
        raise bad_field("stale", f"{show(text)} is not a boolean", BOOLEAN)
    return text.lower() == "true"


def idempotency_key(header: str | None) -> str | None:
    """Validate the Idempotency-Key header, if there is one."""
    if header is None:
        return None
    fits = 1 <= len(header) <= limits.HTTP_IDEMPOTENCY_KEY_SIZE_MAX
    if not (fits and header.isascii() and header.isprintable()):
        raise bad_field("Idempotency-Key", f"{show(header)} is not allowed", IDEMPOTENCY_KEY)
    return header


def bearer(header: str | None) -> str | None:
    """Return the token of an Authorization header, or None when there is none."""
    if header is None:
        return None
    scheme, _, token = header.partition(" ")
    if (
        scheme.lower() != "bearer"
        or not 1 <= len(token) <= limits.AUTH_SIZE_MAX
        or not token.isascii()
    ):
        raise Problem("unauthenticated", "the Authorization header must be `Bearer API_KEY`")
    return token


# Fields


def only(names: Iterable[str], known: tuple[str, ...]) -> None:
    """Refuse fields that are not known."""
    for name in names:
        if name not in known:
            raise bad_field(_show_name(name), "unknown field", ", ".join(known))


def _given(body: Mapping[str, Any], applicable: tuple[str, ...]) -> dict[str, Any]:
    """Return the fields that are not null. Refuse a name that the API does not have: it is probably misspelt."""
    given = {name: value for name, value in body.items() if value is not None}
    only([name for name in given if name not in KNOWN_FIELDS], applicable)
    return given


def _present(body: Mapping[str, Any], field: str, allowed: str) -> Any:
    if field not in body:
        raise bad_field(field, "this field is required", allowed)
    return body[field]


def _token(body: Mapping[str, Any]) -> int:
    token = _present(body, "lockToken", TOKEN)
    if type(token) is not int or not 1 <= token <= limits.NUMBER_MAX:
        raise bad_field("lockToken", f"{show(token)} is not allowed", TOKEN)
    return token


def _text(body: Mapping[str, Any], field: str, size_max: int, allowed: str) -> str:
    value = _present(body, field, allowed)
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


def _milliseconds(body: Mapping[str, Any], field: str, low: int, high: int, allowed: str) -> int:
    value = _present(body, field, allowed)
    if type(value) not in (int, float) or not low <= value * 1_000 <= high:
        raise bad_field(field, f"{show(value)} is not allowed", allowed)
    milliseconds: int = round(value * 1_000)
    return milliseconds


def _metadata(body: Mapping[str, Any]) -> dict[str, str] | None:
    value = body.get("metadata")
    if value is None:
        return None
    if type(value) is not dict or len(value) > limits.METADATA_KEYS_MAX:
        raise bad_field("metadata", f"{show(value)} is not allowed", METADATA)
    value = {key: text for key, text in value.items() if text is not None}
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
