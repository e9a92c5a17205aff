"""Errors as problem details (RFC 9457), and the mapping from the cluster's errors.

`outcome` tells a client what it may assume: `refused` is final, `not_taken` means that this request changed nothing,
and `unknown` that it may still take effect.
"""

import json
from typing import Any, NamedTuple

import msgspec

from raftlock.gateways.core import errors
from raftlock.gateways.http import views

CONTENT_TYPE = "application/problem+json"
URN = "urn:raftlock:problem:"


def line(body: dict[str, Any]) -> bytes:
    """Encode JSON in ASCII, with a final newline so that a shell prompt after curl starts on its own line."""
    try:
        text = msgspec.json.format(msgspec.json.encode(body), indent=0)
        if text.isascii():
            return text + b"\n"
    except UnicodeEncodeError:
        pass
    # Several times slower, but msgspec cannot escape other characters.
    return json.dumps(body).encode() + b"\n"


class Kind(NamedTuple):
    """One kind of problem."""

    status: int
    title: str
    outcome: str


REFUSED, NOT_TAKEN, UNKNOWN = "refused", "not_taken", "unknown"

KINDS = {
    "bad-request": Kind(400, "A field is missing or invalid", REFUSED),
    "unauthenticated": Kind(401, "The API key or token is missing or invalid", REFUSED),
    "forbidden": Kind(403, "The request is not permitted", REFUSED),
    "not-found": Kind(404, "Not found", REFUSED),
    "method-not-allowed": Kind(405, "Method not allowed", REFUSED),
    "held": Kind(409, "The lock is held by someone else", REFUSED),
    "not-held": Kind(409, "The token does not hold the lock", REFUSED),
    "ending": Kind(409, "The lock was force-released", REFUSED),
    "timeout": Kind(409, "Timed out waiting for the lock", REFUSED),
    "cancelled": Kind(409, "The acquire was cancelled", REFUSED),
    "several-holders": Kind(409, "The lock has several holders", REFUSED),
    "stale-serial": Kind(409, "The metadata has a later change", REFUSED),
    "too-large": Kind(413, "The body is too large", REFUSED),
    "unsupported-media-type": Kind(415, "The body must be JSON", REFUSED),
    "key-reused": Kind(422, "The Idempotency-Key was used for a different request", REFUSED),
    "quota": Kind(429, "A quota or a cluster limit was reached", REFUSED),
    "internal": Kind(500, "Internal server error", UNKNOWN),
    "unavailable": Kind(503, "The cluster is unavailable", NOT_TAKEN),
    "overloaded": Kind(503, "The server is overloaded", NOT_TAKEN),
    "unknown": Kind(503, "The outcome is unknown: the request may still take effect", UNKNOWN),
}

_OWN_DETAILS: dict[type[Exception], str] = {
    errors.GrantLost: "the lock that this request acquired has since been released or has expired; acquire it again (with a new Idempotency-Key, if you use one)",
    errors.KeyReused: "the Idempotency-Key was already used with a different body; use a new key",
    errors.SeveralHolders: "the lock has several holders; send the lockToken of the one that you mean",
    errors.WaitUnconfirmed: "the cluster has not confirmed how the wait ended; retry with the same Idempotency-Key",
}
"""Errors that HTTP words itself, in order to name its own headers and fields."""


class Problem(Exception):
    """An error response, raised by a handler."""

    def __init__(self, kind: str, detail: str, *, retry_after_ms: int = 0, **extra: Any) -> None:
        super().__init__(f"{kind}: {detail}")
        self.kind = kind
        self.detail = detail
        self.retry_after_ms = retry_after_ms
        self.extra = extra

    @property
    def status(self) -> int:
        """Return the HTTP status."""
        return KINDS[self.kind].status

    def body(self) -> bytes:
        """Return the problem as JSON."""
        return line(self.members())

    def members(self) -> dict[str, Any]:
        """Return the problem as an object."""
        kind = KINDS[self.kind]
        members: dict[str, Any] = {
            "type": URN + self.kind,
            "title": kind.title,
            "status": kind.status,
            "detail": self.detail,
            "success": False,
            "outcome": kind.outcome,
        }
        if self.retry_after_ms:
            members["retryAfterMs"] = self.retry_after_ms
        return members | self.extra

    def headers(self) -> dict[str, str]:
        """Return the headers that the status requires."""
        if self.status in (429, 503):
            return {"Retry-After": str(max(1, -(-self.retry_after_ms // 1_000)))}
        if self.status == 405:
            return {"Allow": self.extra["allowed"]}
        return {"WWW-Authenticate": "Bearer"} if self.status == 401 else {}


def bad_field(field: str, problem: str, allowed: str) -> Problem:
    """Return the problem for an invalid field."""
    return Problem("bad-request", f"{field}: {problem}", field=field, allowed=allowed)


def problem_of(error: errors.Refused | errors.NotServed) -> Problem:
    """Return the problem for an error of the cluster."""
    detail = _OWN_DETAILS.get(type(error), error.why)
    match error:
        case errors.InvalidCredentials():
            return Problem("unauthenticated", detail)
        case errors.Overloaded():
            return Problem("overloaded", detail, retry_after_ms=error.retry_after_ms)
        case errors.NotServed():
            kind = "unknown" if error.unknown else "unavailable"
            return Problem(kind, detail, retry_after_ms=error.retry_after_ms)
        case errors.Contended():
            return Problem(error.code, detail, **_holder_fields(error))
        case errors.NotHeld():
            forced = views.if_forced(error)
            return Problem(error.code, detail, currentToken=error.current_token or None, **forced)
        case errors.ForceReleased():
            return Problem(error.code, detail, **views.if_forced(error))
        case errors.QuotaExceeded():
            named = {"quota": error.quota, "limit": error.limit}
            return Problem(error.code, detail, retry_after_ms=error.retry_after_ms, **named)
        case errors.StaleSerial():
            return Problem(error.code, detail, serial=error.serial)
        case errors.InvalidRequest() if error.field is not None:
            return Problem(error.code, detail, field=error.field)
        case errors.AuditDisabled():
            return Problem("not-found", detail)
        case _:
            return Problem(error.code, detail)


def _holder_fields(error: errors.Contended) -> dict[str, Any]:
    found: dict[str, Any] = {} if error.resource is None else {"resourceId": error.resource}
    if (holder := error.holder) is not None:
        found["holder"] = {
            "clientId": holder.owner,
            "lockToken": holder.token,
            "acquiredAt": holder.since_us // 1_000,
        }
    return found
