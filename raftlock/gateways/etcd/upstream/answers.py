"""Decodes the node's answers, and translates its refusals into etcd's errors."""

from collections.abc import Callable, Mapping

from msgspec import Raw, Struct
from msgspec.msgpack import Decoder

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.rpc import Code, RpcError
from raftlock.replica.admission.checks import OLD_VERSION
from raftlock.replica.clients.frames import DISK_FULL, QUEUE_FULL
from raftlock_wire import quotas
from raftlock_wire import requests as r
from raftlock_wire.answers import (
    Answer,
    BadRequest,
    LeaseAnswer,
    LeaseState,
    NamedValues,
    Overloaded,
    QuotaExceeded,
    RateLimited,
)
from raftlock_wire.keys import (
    KeysAnswer,
    KeysRefused,
    KeysResult,
    LeaseFound,
    LeaseGranted,
    LeaseList,
    Problem,
)
from raftlock_wire.shards import UNCONFIRMED, WHY_UNCONFIRMED
from raftlock_wire.status import Status

_RECOVERING = "restore"


class LeaseKept(Answer, kw_only=True):
    """The answer to a keep-alive."""

    ttl_ms: int
    """0: there is no such lease."""


class KeyRejected(Answer, kw_only=True):
    """The answer to every request of a connection whose access key the node has refused."""

    status: int = int(Status.UNAUTHENTICATED)
    why: str = ""


class Head(Struct, array_like=True, gc=False):
    """How every message begins. An event has the id 0, and its code in place of the status."""

    id: int
    status: int


class _RenewedOne(Answer, kw_only=True):
    items: tuple[Raw]


_decode_renewed = Decoder(_RenewedOne).decode
_decode_item = Decoder(LeaseAnswer).decode
_decode_lease = Decoder(LeaseState).decode


def _decode_kept(message: Raw) -> Answer:
    """Make the outcome of a renewal's only lease the outcome of the request."""
    renewed = _decode_renewed(message)
    (item,) = renewed.items
    match status := _decode_item(item).status:
        case Status.OK:
            return LeaseKept(id=renewed.id, ttl_ms=_decode_lease(item).ttl_ms)
        case Status.NOT_HELD | Status.ENDING:
            return LeaseKept(id=renewed.id, ttl_ms=0)
    return Answer(id=renewed.id, status=status)


_decode_overloaded = Decoder(Overloaded).decode
_decode_rate_limited = Decoder(RateLimited).decode


def _decode_shed(message: Raw) -> Answer:
    shed = _decode_overloaded(message)
    return _decode_rate_limited(message) if shed.reason == quotas.RATE else shed


type _Decode = Callable[[Raw], Answer]

decode_rejection = Decoder(KeyRejected).decode
decode_head = Decoder(Head).decode
_decode_plain = Decoder(Answer).decode
_ACCEPTED: Mapping[type[r.Request], _Decode] = {
    r.NodeStatus: Decoder(NamedValues).decode,
    r.WriteKeys: Decoder(KeysResult).decode,
    r.ReadKeys: Decoder(KeysResult).decode,
    r.CompactKeys: Decoder(KeysAnswer).decode,
    r.GrantLease: Decoder(LeaseGranted).decode,
    r.RevokeLease: Decoder(KeysAnswer).decode,
    r.KeepLease: _decode_kept,
    r.ReadLease: Decoder(LeaseFound).decode,
    r.ListLeases: Decoder(LeaseList).decode,
    r.WatchKeys: Decoder(KeysAnswer).decode,
}
_REFUSED: Mapping[int, _Decode] = {
    Status.REFUSED: Decoder(KeysRefused).decode,
    Status.OVERLOADED: _decode_shed,
    Status.QUOTA_EXCEEDED: Decoder(QuotaExceeded).decode,
    Status.BAD_REQUEST: Decoder(BadRequest).decode,
}


def decode_answer(message: Raw, status: int, asked: type[r.Request]) -> Answer:
    """Return the answer to a request of this type. Raise DecodeError."""
    decode = _REFUSED.get(status) if status else _ACCEPTED.get(asked)
    return (decode or _decode_plain)(message)


_PROBLEMS = {
    Problem.COMPACTED: Failure.COMPACTED,
    Problem.FUTURE_REVISION: Failure.FUTURE_REVISION,
    Problem.KEY_NOT_FOUND: Failure.KEY_NOT_FOUND,
    Problem.LEASE_NOT_FOUND: Failure.LEASE_NOT_FOUND,
    Problem.LEASE_EXISTS: Failure.LEASE_EXISTS,
    Problem.FOREIGN_LEASE: Failure.PERMISSION_DENIED,
    Problem.NO_SPACE: Failure.NO_SPACE,
    Problem.VALUE_TOO_LARGE: Failure.TOO_LARGE,
    Problem.TOO_MUCH_WORK: Failure.TOO_MUCH_WORK,
}
_SHORTAGES = {
    DISK_FULL: Failure.NO_SPACE,
    OLD_VERSION: Failure.NOT_UPGRADED,
    _RECOVERING: Failure.RECOVERING,
}
_STATUSES: Mapping[int, Failure] = {
    Status.NO_QUORUM: Failure.NO_LEADER,
    Status.UNKNOWN: Failure.TIMED_OUT,
    Status.FORBIDDEN: Failure.PERMISSION_DENIED,
    Status.UNAUTHENTICATED: Failure.NO_USER,
    Status.QUOTA_EXCEEDED: Failure.TOO_MANY_WATCHES,
}


def error_of(refusal: Answer) -> RpcError:
    """Return the error that reports a refusal to an etcd client."""
    match refusal:
        case KeysRefused(problem=problem):
            return _PROBLEMS[problem].error()
        case RateLimited(reason=quota, limit=limit) | QuotaExceeded(quota=quota, limit=limit) if (
            quota in quotas.NAMES
        ):
            return RpcError(Code.RESOURCE_EXHAUSTED, f"raftlock: {quotas.explain(quota, limit)}")
        case Overloaded(reason=reason) if reason == UNCONFIRMED:
            return RpcError(Code.UNAVAILABLE, f"raftlock: {WHY_UNCONFIRMED}")
        case Overloaded(reason=reason):
            return _SHORTAGES.get(reason, Failure.TOO_MANY_REQUESTS).error()
        case KeyRejected():
            return Failure.INVALID_TOKEN.error()
        case BadRequest(field=field, problem=why):
            return RpcError(
                Code.INTERNAL, f"raftlock: the node refused the request: {field}: {why}"
            )
    if failure := _STATUSES.get(refusal.status):
        return failure.error()
    return RpcError(Code.INTERNAL, f"raftlock: the node answered {Status(refusal.status).name}")


def is_transient(refusal: Answer) -> bool:
    """Return whether an attempt had no effect, for a reason that usually passes within moments."""
    if isinstance(refusal, Overloaded):
        return refusal.reason in (QUEUE_FULL, OLD_VERSION, UNCONFIRMED, quotas.RATE)
    return refusal.status == Status.NO_QUORUM
