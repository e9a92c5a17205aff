"""The requests and results of the local client."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Self

from raftlock_wire.messages import GrantState, ListBy
from raftlock_wire.status import Status


@dataclass(slots=True, kw_only=True)
class Caller:
    """The remote party on whose behalf a gateway acts."""

    address: str
    credentials: str | None
    """Its API key."""
    principal: str = ""
    """The name in its certificate, or "" if none was required."""
    conn: int = 0
    """Set by the client to the ID of its latest connection, which both follower and leader log at debug level."""


class AcquireRequest(NamedTuple):
    """The lock to acquire, and on what terms."""

    resource: str
    owner: str
    ttl_ms: int
    wait_ms: int
    """0 to fail at once if the lock is held."""
    metadata: dict[str, str] | None


class Grant(NamedTuple):
    """Identifies a grant by its resource and fencing token."""

    resource: str
    token: int


class ForceReleaseRequest(NamedTuple):
    """The grant to end without its holder's consent."""

    resource: str
    token: int | None
    """None for whichever grant holds the lock."""
    reason: str
    now: bool
    """Whether to free the lock at once, instead of when its lease expires."""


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


class Lease(NamedTuple):
    """A grant, and how long the caller may rely on it."""

    resource: str
    token: int
    deadline_s: float | None
    """On the client's clock. None if the lock is tied to a session and has no TTL of its own."""
    ttl_ms: int


def lease_deadline_s(sent_s: float, ttl_ms: int) -> float:
    """Return the deadline of a lease requested at `sent_s`, less 1% and 5 ms for clock drift."""
    return sent_s + ttl_ms / 1_000 - (ttl_ms / 100_000 + 0.005)


class Holder(NamedTuple):
    """The grant that kept an acquire from succeeding."""

    owner: str
    token: int
    since_us: int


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

    @classmethod
    def from_wire(cls, info: Sequence[Any]) -> Self:
        """Decode an info, ignoring any fields that a newer leader appends."""
        resource, state, *rest = info[: len(cls._fields)]
        return cls(resource, GrantState(state), *rest)


class GetResult(NamedTuple):
    """The state of one lock."""

    lock: LockInfo | None
    """None if the lock is free."""
    age_ms: int
    """How stale the answer may be."""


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


class AuditPage(NamedTuple):
    """A page of this node's audit records."""

    applied_index: int
    spans: Sequence[Sequence[int]]
    next_index: int
    next_position: int
    complete: bool
    records: Sequence[dict[str, Any]]
