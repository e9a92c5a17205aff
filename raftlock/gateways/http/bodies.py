"""Parses and validates JSON bodies, and the headers of lock requests.

Invalid input raises a `Problem` that names the field and its allowed values.
"""

import json
from collections.abc import Mapping
from typing import Any

from raftlock.gateways.http import fields
from raftlock.gateways.http.claims import CLAIM_FIELDS, claims_of
from raftlock.gateways.http.fields import show
from raftlock.gateways.http.problems import Problem, bad_field
from raftlock.gateways.local.model import (
    AcquireRequest,
    ForceReleaseRequest,
    Grant,
    MetadataRequest,
)
from raftlock_wire import limits

WAIT_S_DEFAULT = 30

REASON = f"a string of 1 to {limits.REASON_SIZE_MAX} bytes of UTF-8"
TTL = f"seconds, a number from {limits.TTL_MS_MIN / 1_000} to {limits.TTL_MS_MAX // 1_000}"
WAIT = f"seconds, a number from 0 to {limits.HTTP_WAIT_S_MAX}"
TOKEN = fields.up_to(limits.NUMBER_MAX)
IDEMPOTENCY_KEY = f"1 to {limits.HTTP_IDEMPOTENCY_KEY_SIZE_MAX} printable ASCII characters"

ACQUIRE_FIELDS = (*CLAIM_FIELDS, "claims", "ttl", "clientId", "blocking", "timeout", "metadata")
GRANT_FIELDS = ("resourceId", "lockToken")
METADATA_FIELDS = (*GRANT_FIELDS, "metadata", "serial")
ENDING_FIELDS = ("resourceId", "lockToken", "reason", "now")
ANSWER_FIELDS = (
    "success", "lockId", "expiresAt", "expiresInMs", "state", "session", "acquiredAt", "principal",
    "clientAddress", "waiters", "ageMs", "elapsedMs", "names", "offer", "holderCount", "totalWeight",
    "smallestLimit", "holders", "queue", "forcings", "cursor", "value",
)  # fmt: skip
"""Fields that appear only in responses."""
KNOWN_FIELDS = frozenset((*ACQUIRE_FIELDS, *METADATA_FIELDS, *ENDING_FIELDS, *ANSWER_FIELDS))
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
    claims = claims_of(body)
    owner = fields.text(body, "clientId", limits.OWNER_SIZE_MAX, fields.OWNER)
    ttl_ms = fields.milliseconds(body, "ttl", limits.TTL_MS_MIN, limits.TTL_MS_MAX, TTL)
    blocking = fields.boolean(body, "blocking")
    wait_ms = 0
    if blocking and "timeout" in body:
        wait_ms = fields.milliseconds(body, "timeout", 0, limits.HTTP_WAIT_S_MAX * 1_000, WAIT)
    elif blocking:
        wait_ms = WAIT_S_DEFAULT * 1_000
    return AcquireRequest(claims, owner, ttl_ms, wait_ms, fields.metadata(body))


def grant(body: Mapping[str, Any]) -> Grant:
    """Read the body of a renew, a release or a check."""
    body = _given(body, GRANT_FIELDS)
    token = _token(body)
    return Grant(fields.resource(body), token)


def metadata_change(body: Mapping[str, Any]) -> MetadataRequest:
    """Read the body of a change of metadata."""
    body = _given(body, METADATA_FIELDS)
    held = grant(body)
    fields.present(body, "metadata", fields.METADATA)
    serial = fields.whole(body, "serial", limits.NUMBER_MAX) if "serial" in body else None
    return MetadataRequest(held, fields.metadata(body), serial)


def ending(body: Mapping[str, Any]) -> ForceReleaseRequest:
    """Read the body of a force-release."""
    body = _given(body, ENDING_FIELDS)
    if "lockId" in body and "lockToken" not in body:
        # The caller means one grant. Ignoring lockId would end whichever grant holds the lock now.
        raise bad_field("lockToken", "this field is required if you send lockId", TOKEN)
    token = _token(body) if "lockToken" in body else None
    resource = fields.resource(body)
    reason = fields.text(body, "reason", limits.REASON_SIZE_MAX, REASON)
    return ForceReleaseRequest(resource, token, reason, fields.boolean(body, "now"))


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


def _given(body: Mapping[str, Any], applicable: tuple[str, ...]) -> dict[str, Any]:
    """Return the fields that are not null. Refuse a name that the API does not have: it is probably misspelt."""
    given = fields.without_nulls(body)
    fields.only([name for name in given if name not in KNOWN_FIELDS], applicable)
    return given


def _token(body: Mapping[str, Any]) -> int:
    return fields.whole(body, "lockToken", limits.NUMBER_MAX)
