"""Turns the bodies and headers of lock requests into the protocol's requests.

`structs` states what each field may be, and this module the rules that span several. Invalid input raises a `Problem`.
"""

from typing import Any

from msgspec import UNSET, Struct

from raftlock.client.core.handles import Claims
from raftlock.gateways.core.acquire import Terms
from raftlock.gateways.http.parsing import fields, structs
from raftlock.gateways.http.parsing.decoding import convert, fields_of
from raftlock.gateways.http.parsing.fields import show
from raftlock.gateways.http.problems import Problem, bad_field
from raftlock_wire import limits
from raftlock_wire.codec import pack
from raftlock_wire.requests import BeginRun, ChangeMetadata, FinishRun, ForceRelease, LeaseRequest

IDEMPOTENCY_KEY = f"1 to {limits.HTTP_IDEMPOTENCY_KEY_SIZE_MAX} printable ASCII characters"
ANSWER_FIELDS = (
    "success", "lockId", "expiresAt", "expiresInMs", "state", "session", "acquiredAt", "principal",
    "clientAddress", "waiters", "ageMs", "elapsedMs", "names", "offer", "holderCount", "totalWeight",
    "smallestLimit", "holders", "queue", "forcings", "cursor", "value", "due", "periodStart",
)  # fmt: skip
"""Fields that appear only in responses."""
KNOWN_FIELDS = frozenset(ANSWER_FIELDS).union(*map(fields_of, structs.BODIES))
"""Accepted in any body, because clients reuse one record for all requests or send a response back."""


def acquire_order(given: dict[str, Any]) -> Terms:
    """Read the parsed body of an acquire."""
    if "timeout" in given and given.get("blocking") is not True:
        given = {name: value for name, value in given.items() if name != "timeout"}
    body = _read(given, structs.Acquire)
    if "value" in given and given["value"] != (body.metadata or {}).get("value"):
        raise bad_field("value", "a candidate's value belongs in metadata", "metadata.value")
    return Terms(
        _claims(body),
        body.client_id,
        round(body.ttl * 1_000),
        round(body.timeout * 1_000) if body.blocking else 0,
        None if body.metadata is UNSET else _metadata(body.metadata),
    )


def grant[R: LeaseRequest](given: dict[str, Any], kind: type[R]) -> R:
    """Read the parsed body of a release or a check."""
    body = _read(given, structs.Grant)
    return kind(0, body.resource_id, body.lock_token)


def grants(given: dict[str, Any]) -> list[tuple[str, int]]:
    """Read the parsed body of a batch: the name and the token of each lock."""
    if type(locks := given.get("locks")) is list and len(locks) <= limits.RENEW_ITEMS_MAX:
        locks = [
            _known(one, structs.Grant, f"locks[{position}].") if type(one) is dict else one
            for position, one in enumerate(locks)
        ]
        given = {**given, "locks": locks}
    return [(one.resource_id, one.lock_token) for one in _read(given, structs.Grants).locks]


def renewal(given: dict[str, Any]) -> tuple[LeaseRequest, int | None]:
    """Read the parsed body of a renew: the grant, and the TTL in milliseconds if it states one."""
    body = _read(given, structs.Renewal)
    ttl_ms = None if body.ttl is UNSET else round(body.ttl * 1_000)
    return LeaseRequest(0, body.resource_id, body.lock_token), ttl_ms


def metadata_change(given: dict[str, Any]) -> ChangeMetadata:
    """Read the parsed body of a change of metadata."""
    body = _read(given, structs.MetadataChange)
    metadata = _metadata(body.metadata)
    return ChangeMetadata(0, body.resource_id, body.lock_token, body.serial or 0, metadata)


def run_start(given: dict[str, Any]) -> BeginRun:
    """Read the parsed body of a begin-run."""
    body = _read(given, structs.RunStart)
    times_ms = round(body.period * 1_000), round(body.waited * 1_000)
    return BeginRun(0, body.resource_id, body.lock_token, *times_ms)


def run_end(given: dict[str, Any]) -> FinishRun:
    """Read the parsed body of a finish-run."""
    body = _read(given, structs.RunEnd)
    period_ms = round(body.period * 1_000)
    return FinishRun(0, body.resource_id, body.lock_token, period_ms, body.exit_code)


def ending(given: dict[str, Any], *, has_key: bool = False) -> ForceRelease:
    """Read the parsed body of a force-release. `has_key` says that it came with an Idempotency-Key."""
    body = _read(given, structs.Ending)
    if (has_key or "lockId" in given) and body.lock_token is UNSET:
        # The caller means one grant, but each attempt would end whichever holds the lock by then.
        problem = "this field is required if you send lockId or an Idempotency-Key"
        raise bad_field("lockToken", problem, fields.up_to(limits.NUMBER_MAX))
    return ForceRelease(0, body.resource_id, body.lock_token or 0, body.reason, body.now)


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
        why = f"the Authorization header must be `Bearer` and an API key or JWT of at most {limits.AUTH_SIZE_MAX} bytes"
        raise Problem("unauthenticated", why)
    return token


def _read[T: Struct](given: dict[str, Any], kind: type[T]) -> T:
    return convert(_known(given, kind), kind)


def _known(given: dict[str, Any], kind: type[Struct], path: str = "") -> dict[str, Any]:
    """Return an object with its token as a number. Refuse a name that the API does not have: it is probably misspelt."""
    if not KNOWN_FIELDS.issuperset(given):
        unknown = [name for name in given if name not in KNOWN_FIELDS]
        fields.only(unknown, tuple(fields_of(kind)), path=path)
    if type(token := given.get("lockToken")) is str and "lockToken" in fields_of(kind):
        return {**given, "lockToken": fields.number(token, f"{path}lockToken", limits.NUMBER_MAX)}
    return given


def _claims(body: structs.Acquire) -> Claims:
    if body.claims is UNSET:
        return (_claim(body, ""),)
    beside = (body.resource_id, body.shared, body.limit, body.weight)
    for name, value in zip(fields_of(structs.Claim), beside, strict=True):
        if value:
            raise bad_field(name, "with claims, put it in each claim", "null or absent")
    found: dict[str, tuple[str, int, int]] = {}
    for position, item in enumerate(body.claims):
        if item.resource_id in found:
            problem = f"{show(item.resource_id)} is named twice"
            raise bad_field(f"claims[{position}].resourceId", problem, structs.CLAIMS)
        found[item.resource_id] = _claim(item, f"claims[{position}].")
    return tuple(found.values())


def _claim(asked: structs.Acquire | structs.Claim, path: str) -> tuple[str, int, int]:
    if asked.resource_id is UNSET:
        raise bad_field("resourceId", "this field is required", fields.NAME)
    if asked.shared and asked.limit:
        raise bad_field(f"{path}limit", "a shared lock has no limit", "shared or limit, not both")
    weight, limit = asked.weight or 1, asked.limit or 1
    if weight > limit:
        allowed = (
            f"a whole number from 1 to the limit, {limit}"
            if asked.limit
            else "1, unless you send a limit"
        )
        raise bad_field(f"{path}weight", f"{weight} is not allowed", allowed)
    return asked.resource_id, weight, 0 if asked.shared else limit


def _metadata(metadata: dict[str, str]) -> dict[str, str]:
    try:
        size = len(pack(metadata))
    except UnicodeEncodeError:
        raise bad_field("metadata", "it contains an unpaired surrogate", structs.METADATA) from None
    if size > limits.METADATA_SIZE_MAX:
        raise bad_field("metadata", f"it is {size} bytes long when encoded", structs.METADATA)
    return metadata
