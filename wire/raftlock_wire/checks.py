"""The fields of each client request and their ranges, as one table.

It words every BAD_REQUEST: a server comes here for whatever its typed decoder (`requests`) refuses or
cannot express. The table is not derived from those types, because clients start faster without them.
"""

from collections.abc import Callable
from typing import Any

from raftlock_wire import limits
from raftlock_wire.codec import pack
from raftlock_wire.errors import BadField
from raftlock_wire.messages import ListBy, Op

type Rule = Callable[[str, Any, Any], None]
"""Takes a field's name, its value and the value of the field before it. Raises BadField."""

_VERSION_MAX = 65_535


def _integer(low: int, high: int = limits.NUMBER_MAX) -> Rule:
    def rule(field: str, value: Any, _previous: Any) -> None:
        if type(value) is not int or not low <= value <= high:
            raise BadField(field, f"{_show(value)} is not an integer from {low} to {high}")

    return rule


def _text(low: int, high: int) -> Rule:
    """Return the rule for text of `low` (0 or 1) to `high` bytes."""
    # A character takes at most four bytes, so text of this length need not be encoded to fit.
    short = high // 4

    def rule(field: str, value: Any, _previous: Any) -> None:
        if type(value) is not str:
            raise BadField(field, f"{_show(value)} is not text of {low} to {high} bytes of UTF-8")
        if not low <= len(value) <= short and not low <= (size := len(value.encode())) <= high:
            raise BadField(field, f"{size} bytes of UTF-8, but must be {low} to {high}")

    return rule


def _or_nil(inner: Rule) -> Rule:
    def rule(field: str, value: Any, previous: Any) -> None:
        if value is not None:
            inner(field, value, previous)

    return rule


_number = _integer(1)
_resource = _text(1, limits.RESOURCE_SIZE_MAX)
_owner = _text(1, limits.OWNER_SIZE_MAX)
_reason = _text(1, limits.REASON_SIZE_MAX)
_ttl = _integer(limits.TTL_MS_MIN, limits.TTL_MS_MAX)


def _boolean(field: str, value: Any, _previous: Any) -> None:
    if type(value) is not bool:
        raise BadField(field, f"{_show(value)} is not true or false")


def _nonce(field: str, value: Any, _previous: Any) -> None:
    if type(value) is not bytes or len(value) != limits.NONCE_SIZE:
        raise BadField(field, f"{_show(value)} is not {limits.NONCE_SIZE} bytes")


def _ttl_or_zero(field: str, value: Any, _previous: Any) -> None:
    if value != 0 or type(value) is not int:
        _ttl(field, value, None)


def _version_max(field: str, value: Any, version_min: int) -> None:
    _integer(version_min, _VERSION_MAX)(field, value, None)


def _auth(field: str, value: Any, _previous: Any) -> None:
    if type(value) is not str:
        # The value is not quoted: errors end up in logs, and a key sent as bytes is still secret.
        raise BadField(field, "it is not text")
    _text(1, limits.AUTH_SIZE_MAX)(field, value, None)


def _by(field: str, value: Any, _previous: Any) -> None:
    if type(value) is not int or value not in ListBy:
        raise BadField(field, f"{_show(value)} is none of {', '.join(map(str, ListBy))}")


def _what(field: str, value: Any, by: int) -> None:
    rule = _number if by == ListBy.SESSION else _text(0, limits.RESOURCE_SIZE_MAX)
    rule(field, value, None)


def _leases(field: str, value: Any, _previous: Any) -> None:
    if type(value) is not tuple or not 1 <= len(value) <= limits.RENEW_ITEMS_MAX:
        raise BadField(
            field, f"not a list of 1 to {limits.RENEW_ITEMS_MAX} pairs of resource and token"
        )
    for lease in value:
        if type(lease) is not tuple or len(lease) != 2:
            raise BadField(field, f"{_show(lease)} is not a pair of resource and token")
        resource, token = lease
        _resource("resource", resource, None)
        _number("token", token, None)


_weight = _integer(1, limits.CLAIM_LIMIT_MAX)
_limit = _integer(0, limits.CLAIM_LIMIT_MAX)


def _items(field: str, value: Any, low: int, parts: tuple[str, ...]) -> tuple[Any, ...]:
    """Return the elements of a list of claims or grants, each of which is an array of `parts`."""
    if type(value) is not tuple:
        raise BadField(field, f"{_show(value)} is not a list")
    if not low <= len(value) <= limits.CLAIMS_MAX:
        raise BadField(field, f"{len(value)} given, but must be {low} to {limits.CLAIMS_MAX}")
    for item in value:
        if type(item) is not tuple or len(item) != len(parts):
            raise BadField(field, f"{_show(item)} is not an array of {', '.join(parts)}")
    return value


def _claims(field: str, value: Any, _previous: Any) -> None:
    seen: set[str] = set()
    for resource, weight, limit in _items(field, value, 1, ("resource", "weight", "limit")):
        _resource("resource", resource, None)
        _limit("limit", limit, None)
        _weight("weight", weight, None)
        if weight > (limit or 1):
            whose = f"the limit of {_show(resource)}" if limit else "as a shared lock has no weight"
            raise BadField("weight", f"{weight} is not from 1 to {limit or 1}, {whose}")
        if resource in seen:
            raise BadField(field, f"{_show(resource)} is named twice, but names must be distinct")
        seen.add(resource)


def _holding(field: str, value: Any, _previous: Any) -> None:
    for resource, token in _items(field, value, 0, ("resource", "token")):
        _resource("resource", resource, None)
        _number("token", token, None)


def _resources(field: str, value: Any, _previous: Any) -> None:
    if type(value) is not tuple or len(value) > limits.CLAIMS_MAX:
        raise BadField(field, f"not a list of at most {limits.CLAIMS_MAX} resources")
    for resource in value:
        _resource(field, resource, None)


def _prefixes(field: str, value: Any, _previous: Any) -> None:
    if type(value) is not tuple or any(type(prefix) is not str for prefix in value):
        raise BadField(field, f"{_show(value)} is not a list of texts")


def _metadata(field: str, value: Any, _previous: Any) -> None:
    if value is None:
        return
    if type(value) is not dict:
        raise BadField(field, f"{_show(value)} is not a map of text to text")
    # Only a client gets here: a node does not decode a larger map, and closes the connection.
    if len(value) > limits.METADATA_KEYS_MAX:
        raise BadField(field, f"{len(value)} pairs exceed the limit of {limits.METADATA_KEYS_MAX}")
    for key, item in value.items():
        if type(key) is not str or type(item) is not str:
            raise BadField(field, f"keys and values must be text, not {_show(key)}: {_show(item)}")
    if (size := len(pack(value))) > limits.METADATA_SIZE_MAX:
        raise BadField(
            field,
            f"its encoded size of {size} bytes exceeds the limit of {limits.METADATA_SIZE_MAX}",
        )


def _watched_name(field: str, value: Any, is_prefix: bool) -> None:
    _text(0 if is_prefix else 1, limits.RESOURCE_SIZE_MAX)(field, value, None)


def _cursor(field: str, value: Any, _previous: Any) -> None:
    if type(value) is not tuple or len(value) != 3:
        raise BadField(field, f"{_show(value)} is not an array of cluster_id, index, position")
    cluster_id, index, position = value
    _text(1, limits.CLUSTER_ID_SIZE_MAX)(field, cluster_id, None)
    _number(field, index, None)
    _integer(0)(field, position, None)


_ACQUIRE_KEY = {"session": _number, "slot": _integer(0, limits.SLOTS_MAX - 1), "n": _number}
_GRANT = {"resource": _resource, "token": _number}
_JOB = {**_GRANT, "period_ms": _integer(limits.PERIOD_MS_MIN, limits.PERIOD_MS_MAX)}
_TERMS = {
    "owner": _owner,
    "ttl_ms": _ttl_or_zero,
    "wait_ms": _integer(0, limits.WAIT_MS_MAX),
    "metadata": _metadata,
}
_PAGE = {
    "cursor": _text(0, limits.CURSOR_SIZE_MAX),
    "limit": _integer(1, limits.LIST_PAGE_MAX),
    "stale": _boolean,
}
_MEMBER = {
    "node_id": _integer(1, limits.NODE_ID_MAX),
    "incarnation": _text(1, limits.INCARNATION_SIZE_MAX),
}

_HELLO = {
    "version_min": _integer(1, _VERSION_MAX),
    "version_max": _version_max,
    "cluster_id": _or_nil(_text(1, limits.CLUSTER_ID_SIZE_MAX)),
    "auth": _or_nil(_auth),
    "client_name": _text(0, 256),
}

FIELDS: dict[int, dict[str, Rule]] = {
    Op.HELLO: _HELLO,
    Op.LINK: {**_HELLO, "authenticates": _boolean},
    Op.OPEN_SESSION: {
        "nonce": _nonce,
        "ttl_ms": _integer(limits.SESSION_TTL_MS_MIN, limits.SESSION_TTL_MS_MAX),
    },
    Op.ATTACH: {"session": _number, "nonce": _nonce},
    Op.KEEP_ALIVE: {"session": _number},
    Op.CLOSE_SESSION: {"session": _number},
    Op.ACQUIRE: {**_ACQUIRE_KEY, "resource": _resource, **_TERMS},
    Op.CANCEL: _ACQUIRE_KEY,
    Op.RENEW: {"leases": _leases},
    Op.CHANGE_TTL: {**_GRANT, "ttl_ms": _ttl, "rev": _number},
    Op.RELEASE: _GRANT,
    Op.CHECK: _GRANT,
    Op.GET: {"resource": _resource, "stale": _boolean},
    Op.LIST: {"by": _by, "what": _what, **_PAGE},
    Op.FORCE_RELEASE: {**_GRANT, "reason": _reason, "now": _boolean},
    Op.NODE_STATUS: {},
    Op.MEMBERS: {},
    Op.IDENTIFY_NODE: {"peer_address": _text(1, limits.ADDRESS_SIZE_MAX)},
    Op.ADD_MEMBER: {
        **_MEMBER,
        "peer_address": _text(1, limits.ADDRESS_SIZE_MAX),
        "client_address": _text(1, limits.ADDRESS_SIZE_MAX),
    },
    Op.PROMOTE_MEMBER: _MEMBER,
    Op.REMOVE_MEMBER: _MEMBER,
    Op.AUDIT_READ: {
        "from_index": _number,
        "from_position": _integer(0),
        "resource": _or_nil(_resource),
        "prefix": _or_nil(_resource),
        "owner": _or_nil(_owner),
        "token": _or_nil(_number),
        "operation": _or_nil(_text(1, limits.OPERATION_SIZE_MAX)),
        "since_us": _or_nil(_integer(0)),
        "until_us": _or_nil(_integer(0)),
        "limit": _integer(1, limits.AUDIT_PAGE_MAX),
    },
    Op.SETTINGS: {},
    Op.CHANGE_SETTING: {
        "setting": _text(1, limits.SETTING_SIZE_MAX),
        "value": _text(1, limits.SETTING_SIZE_MAX),
        "reason": _reason,
    },
    Op.SHORTEN_RECOVERY_WAIT: {"remaining_ms": _integer(0, limits.TTL_MS_MAX), "reason": _reason},
    Op.ACQUIRE_CLAIMS: {**_ACQUIRE_KEY, "claims": _claims, **_TERMS, "holding": _holding},
    Op.CHANGE_METADATA: {**_GRANT, "serial": _number, "metadata": _metadata},
    Op.DESCRIBE: {"resource": _resource, **_PAGE},
    Op.WATCH: {
        "watch": _number,
        "prefix": _boolean,
        "name": _watched_name,
        "after": _or_nil(_cursor),
    },
    Op.WATCH_ACK: {"watch": _number, "more": _boolean},
    Op.TRANSFER_LEADER: {
        "node_id": _integer(0, 65_535),
        "leader_id": _integer(0, 65_535),
        "reason": _reason,
    },
    Op.BACKUP: {"cursor": _text(0, limits.CURSOR_SIZE_MAX)},
    Op.REPLACE_SHARD: {
        "shard": _integer(0, limits.SHARDS_MAX - 1),
        "old_cluster_id": _text(1, limits.CLUSTER_ID_SIZE_MAX),
        "new_cluster_id": _text(1, limits.CLUSTER_ID_SIZE_MAX),
        "reason": _reason,
    },
    Op.CONFIRM_SHARD: {"reason": _reason},
    Op.BEGIN_RUN: {**_JOB, "waited_ms": _integer(0)},
    Op.FINISH_RUN: {**_JOB, "exit_code": _integer(-255, (1 << 32) - 1)},
    Op.NODE_DETAILS: {"resources": _resources},
    Op.TOP: {"prefixes": _resources},
}
"""For each request that a client may send: the fields after its code and id, in order."""

_KEYED = {"nonce": _nonce, "claims": _claims, **_TERMS, "ttl_ms": _ttl}
GATEWAY_FIELDS: dict[int, dict[str, Rule]] = {
    **FIELDS,
    Op.ACQUIRE_KEYED: _KEYED,
    Op.CANCEL_KEYED: _KEYED,
    Op.LIST_WITHIN: {**FIELDS[Op.LIST], "prefixes": _prefixes},
}
"""The same for a gateway, and for a follower that forwards."""

OPTIONAL_REASON = frozenset({Op.ADD_MEMBER, Op.PROMOTE_MEMBER, Op.REMOVE_MEMBER})
"""The requests that may end in one more field, a reason for the audit."""


def check_request(request: Any, known: dict[int, dict[str, Rule]] = FIELDS) -> None:
    """Raise BadField unless `request` is a well-formed request with a `known` code."""
    if type(request) is not tuple or len(request) < 2:
        raise BadField("request", "not an array of at least a code and a request id")
    code, request_id, *values = request
    _number("request_id", request_id, None)
    fields = known.get(code) if type(code) is int else None
    if fields is None:
        raise BadField("code", f"{_show(code)} is not a known request")
    if len(values) != len(fields):
        if code not in OPTIONAL_REASON or len(values) != len(fields) + 1:
            count = len(fields) + 2
            raise BadField("request", f"{Op(code).name} has {count} elements, not {len(request)}")
        _reason("reason", values.pop(), None)
    previous = None
    for (field, rule), value in zip(fields.items(), values):  # noqa: B905 (equal; strict is slow)
        rule(field, value, previous)
        previous = value


def check_resource(value: Any) -> None:
    """Raise BadField unless `value` is a resource name: 1 to 512 bytes of UTF-8."""
    _resource("resource", value, None)


def check_claims(value: Any) -> None:
    """Raise BadField unless `value` is a tuple of 1 to 64 (resource, weight, limit)."""
    _claims("claims", value, None)


def check_cursor(value: Any) -> None:
    """Raise BadField unless `value` is a watch's cursor: (cluster id, index, position)."""
    _cursor("after", value, None)


def check_owner(value: Any) -> None:
    """Raise BadField unless `value` is an owner: 1 to 256 bytes of UTF-8."""
    _owner("owner", value, None)


def check_metadata(value: Any) -> None:
    """Raise BadField unless `value` is nil, or a map of text to text within its limits."""
    _metadata("metadata", value, None)


def _show(value: Any) -> str:
    try:
        text = repr(value)
    except RecursionError:
        # msgpack decodes deeper nesting than repr can print.
        return f"a {type(value).__name__} that is nested too deeply"
    return text if len(text) <= 60 else text[:57] + "..."
