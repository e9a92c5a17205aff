"""The requests and results of the local client."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, Self

from msgspec import to_builtins

from raftlock_wire.answers import Forcing, MemberInfo, ShardPeriod
from raftlock_wire.messages import GrantState, ListBy
from raftlock_wire.status import Status
from raftlock_wire.watching import Cursor

type NodeStatus = Mapping[str, Any]
"""A node's answer to NODE_STATUS."""


class Grant(NamedTuple):
    """Identifies a grant by its resource and fencing token."""

    resource: str
    token: int


class ForceReleaseRequest(NamedTuple):
    """The grant to end without its holder's consent."""

    resource: str
    token: int | None
    """None for whichever grant holds the lock, if only one does."""
    reason: str
    now: bool
    """Whether to free the lock at once, instead of when its lease expires."""


class MetadataRequest(NamedTuple):
    """The new metadata of a grant."""

    grant: Grant
    metadata: dict[str, str] | None
    serial: int | None
    """The change's number. None for the next one."""


class DescribeRequest(NamedTuple):
    """Selects a page of a name's holders and queue. The fields are those of DESCRIBE, in order."""

    resource: str
    cursor: str
    limit: int
    stale: bool


class WatchRequest(NamedTuple):
    """What to watch. The fields are those of WATCH after its number, in order."""

    prefix: bool
    name: str
    after: Cursor | None


class ListRequest(NamedTuple):
    """Selects a page of locks."""

    by: ListBy
    what: str
    """The prefix or the owner, according to `by`."""
    cursor: str
    limit: int
    stale: bool


class AuditRequest(NamedTuple):
    """Selects a page of audit records. The fields are those of AUDIT_READ, in order."""

    from_index: int
    from_position: int
    resource: str | None
    prefix: str | None
    owner: str | None
    token: int | None
    operation: str | None
    since_us: int | None
    until_us: int | None
    limit: int


class LockInfo(NamedTuple):
    """A grant or a waiter. The fields are those of the protocol's info, in order."""

    resource: str
    state: GrantState
    token: int
    rev: int
    owner: str
    session: int
    slot: int
    sequence: int
    ttl_ms: int
    since_us: int
    principal: str
    address: str
    metadata: dict[str, str] | None
    waiters: int
    expires_in_ms: int | None
    # GET and the lists of oldest holders do not state the rest.
    weight: int = 1
    limit: int = 1
    names: int = 1
    offer: bool = False

    @classmethod
    def from_wire(cls, info: Sequence[Any]) -> Self:
        """Decode an info, ignoring any fields that a newer leader appends."""
        resource, state, *rest = info[: len(cls._fields)]
        return cls(resource, GrantState(state), *rest)


class Description(NamedTuple):
    """A page of a name's holders and queue, with the totals of all pages."""

    holder_count: int
    weight: int
    limit: int
    """The smallest that a holder has stated, or 0."""
    waiters: int
    holders: list[LockInfo]
    queue: list[LockInfo]
    forcings: list[Forcing]
    cursor: str
    """Empty on the last page."""
    age_ms: int
    """How stale the answer may be."""
    etcd_keys: int = 0

    @classmethod
    def from_wire(cls, answer: Any) -> Self:
        """Convert the answer to a DESCRIBE, whose nested records are still arrays."""
        infos = [LockInfo.from_wire(info) for info in to_builtins(answer.locks)]
        return cls(
            holder_count=answer.holders,
            weight=answer.weight,
            limit=answer.limit,
            waiters=answer.waiters,
            holders=[info for info in infos if info.state is not GrantState.WAITING],
            queue=[info for info in infos if info.state is GrantState.WAITING],
            forcings=list(answer.forcings),
            cursor=answer.cursor,
            age_ms=answer.age_ms,
            etcd_keys=answer.etcd_keys,
        )


class GetResult(NamedTuple):
    """The state of one name."""

    lock: LockInfo | None
    """The oldest holder, or None if there is none."""
    page: Description


class LeaderResult(NamedTuple):
    """The state of an election."""

    leader: LockInfo | None
    age_ms: int


class ReleaseResult(NamedTuple):
    """The outcome of a release."""

    released: bool
    """Whether the token held the lock until now."""
    forcing: Forcing | None = None


class LockPage(NamedTuple):
    """A page of locks."""

    locks: list[LockInfo]
    cursor: str
    """Empty on the last page."""
    age_ms: int


class CheckResult(NamedTuple):
    """Whether a token holds its lock."""

    status: Status
    """OK, OFFERED or NOT_HELD."""
    current_token: int
    """0 if the lock is free."""
    forcing: Forcing | None = None

    @property
    def held(self) -> bool:
        """Return whether the caller may rely on the token. An offer does not count."""
        return self.status is Status.OK


class ForceReleaseResult(NamedTuple):
    """The outcome of a force-release."""

    token: int
    """The token that was targeted, or 0 if none was given and the lock was free."""
    ended: bool
    """Whether that token held the lock."""


class Members(NamedTuple):
    """The cluster as its leader sees it."""

    members: list[MemberInfo]
    activity: list[ShardPeriod]
    """Empty if the leader has not measured any."""


class AuditPage(NamedTuple):
    """A page of this node's audit records."""

    applied_index: int
    spans: Sequence[Sequence[int]]
    next_index: int
    next_position: int
    complete: bool
    records: Sequence[dict[str, Any]]
