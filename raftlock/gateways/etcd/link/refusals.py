"""Translates the node's refusals into etcd's errors."""

from collections.abc import Mapping

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.rpc import Code, RpcError
from raftlock.replica.admission.checks import OLD_VERSION
from raftlock.replica.clients.frames import DISK_FULL, QUEUE_FULL
from raftlock_wire import quotas
from raftlock_wire.answers import (
    Answer,
    BadRequest,
    Overloaded,
    QuotaExceeded,
    RateLimited,
    Renewed,
)
from raftlock_wire.keys import KeysRefused, Problem
from raftlock_wire.shards import UNCONFIRMED, WHY_UNCONFIRMED
from raftlock_wire.status import Status

_RECOVERING = "restore"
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
        case BadRequest(field=field, problem=why):
            return RpcError(
                Code.INTERNAL, f"raftlock: the node refused the request: {field}: {why}"
            )
    if failure := _STATUSES.get(refusal.status):
        return failure.error()
    return RpcError(Code.INTERNAL, f"raftlock: the node answered {Status(refusal.status).name}")


def is_transient(answer: Answer, *, is_idempotent: bool) -> bool:
    """Return whether another attempt is safe, and is likely to succeed within moments."""
    if answer.final:
        return False
    if isinstance(answer, Overloaded):
        return answer.reason in (QUEUE_FULL, OLD_VERSION, UNCONFIRMED, quotas.RATE)
    if answer.status == Status.UNKNOWN or isinstance(answer, Renewed):
        return is_idempotent
    return answer.status == Status.NO_QUORUM
