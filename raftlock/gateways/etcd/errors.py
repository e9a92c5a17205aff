"""The errors of the services. Clients compare etcd's texts exactly, so those must not be reworded."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from enum import Enum

from raftlock.gateways.etcd.rpc import Code, RpcError


class Failure(Enum):
    """A status code and its text."""

    EMPTY_KEY = Code.INVALID_ARGUMENT, "etcdserver: key is not provided"
    KEY_NOT_FOUND = Code.INVALID_ARGUMENT, "etcdserver: key not found"
    VALUE_PROVIDED = Code.INVALID_ARGUMENT, "etcdserver: value is provided"
    LEASE_PROVIDED = Code.INVALID_ARGUMENT, "etcdserver: lease is provided"
    TOO_MANY_OPERATIONS = Code.INVALID_ARGUMENT, "etcdserver: too many operations in txn request"
    DUPLICATE_KEY = Code.INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request"
    INVALID_SORT = Code.INVALID_ARGUMENT, "etcdserver: invalid sort option"
    TOO_LARGE = Code.INVALID_ARGUMENT, "etcdserver: request is too large"
    COMPACTED = Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted"
    FUTURE_REVISION = Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision"
    NO_SPACE = Code.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded"
    TOO_MANY_REQUESTS = Code.RESOURCE_EXHAUSTED, "etcdserver: too many requests"

    LEASE_NOT_FOUND = Code.NOT_FOUND, "etcdserver: requested lease not found"
    LEASE_EXISTS = Code.FAILED_PRECONDITION, "etcdserver: lease already exists"
    TTL_TOO_LARGE = Code.OUT_OF_RANGE, "etcdserver: too large lease TTL"

    AUTH_NOT_ENABLED = Code.FAILED_PRECONDITION, "etcdserver: authentication is not enabled"
    AUTH_FAILED = (
        Code.INVALID_ARGUMENT,
        "etcdserver: authentication failed, invalid user ID or password",
    )
    NO_USER = Code.INVALID_ARGUMENT, "etcdserver: user name is empty"
    INVALID_TOKEN = Code.UNAUTHENTICATED, "etcdserver: invalid auth token"
    PERMISSION_DENIED = Code.PERMISSION_DENIED, "etcdserver: permission denied"

    NO_LEADER = Code.UNAVAILABLE, "etcdserver: no leader"
    TIMED_OUT = Code.UNAVAILABLE, "etcdserver: request timed out"

    LEARNER = Code.FAILED_PRECONDITION, "etcdserver: rpc not supported for learner"
    UNKNOWN_SERVICE = Code.NOT_FOUND, "unknown service"

    SESSION_EXPIRED = Code.UNKNOWN, "mutex: session is expired"
    NOT_ELECTED = Code.UNKNOWN, "election: not leader"
    NOBODY_ELECTED = Code.UNKNOWN, "election: no leader"
    NO_LEADER_KEY = Code.UNKNOWN, '"leader" field must be provided'

    # etcd has no error for these.
    INVALID_COMPARE = Code.INVALID_ARGUMENT, "raftlock: a compare has an unknown target or result"
    TOO_MUCH_WORK = (
        Code.RESOURCE_EXHAUSTED,
        "raftlock: the request examines, changes or returns too much; use a narrower range, or a limit without sorting",
    )
    TOO_MANY_WATCHES = (
        Code.RESOURCE_EXHAUSTED,
        "raftlock: too many watches; cancel some, or watch a prefix instead of many keys",
    )
    REVISION_TOO_LARGE = (
        Code.RESOURCE_EXHAUSTED,
        "raftlock: the events of one revision are too large; watch a narrower range, or without prev_kv",
    )
    TOO_LARGE_FOR_JSON = (
        Code.RESOURCE_EXHAUSTED,
        "raftlock: the events of one revision are too large for one JSON message; watch with fragment",
    )
    INVALID_FILTER = Code.INVALID_ARGUMENT, "raftlock: a watch has an unknown filter"
    RECOVERING = (
        Code.UNAVAILABLE,
        "raftlock: the cluster was recovered and accepts no writes until its old leases have expired; see `raftlock status`",
    )
    NOT_UPGRADED = (
        Code.UNAVAILABLE,
        "raftlock: the etcd API is unavailable until every member runs a version that has it",
    )
    NO_AUTHORITY = (
        Code.FAILED_PRECONDITION,
        "raftlock: this gateway lists itself by the request's authority, which is not HOST:PORT",
    )
    ALARMS_ARE_READ_ONLY = (
        Code.UNIMPLEMENTED,
        "raftlock: alarms can only be listed; they end when their cause does",
    )

    def error(self) -> RpcError:
        """Return the exception that ends a call with this status."""
        return RpcError(*self.value)

    def because(self, why: str) -> RpcError:
        """Return the same with a reason after etcd's text."""
        code, text = self.value
        return RpcError(code, f"{text}: {why}")

    def reason_in(self, error: RpcError) -> str:
        """Return the reason of an exception that `because` has made, or ""."""
        before, _, why = error.text.partition(f"{self.value[1]}: ")
        return "" if before else why

    def matches(self, error: RpcError) -> bool:
        """Return whether an exception has this status."""
        return (error.code, error.text) == self.value


@contextlib.asynccontextmanager
async def call_tasks() -> AsyncIterator[asyncio.TaskGroup]:
    """Run the tasks of one call. The first RpcError among them ends the call."""
    try:
        async with asyncio.TaskGroup() as tasks:
            yield tasks
    except ExceptionGroup as failed:
        first = failed.exceptions[0]
        if all(isinstance(error, RpcError) for error in failed.exceptions):
            raise first from None
        raise
