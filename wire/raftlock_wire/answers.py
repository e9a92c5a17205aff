"""Answers and events as typed records. Each encodes to its wire form; PROTOCOL.md has the fields.

Servers build them, and clients get them from `reading`.

`count` is always the session's event count (L9). Statuses are plain integers, which encode faster
than members of an enum.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Self

from msgspec import Struct

from raftlock_wire.cycles import Wait
from raftlock_wire.messages import Event, GrantState
from raftlock_wire.shards import ShardMap
from raftlock_wire.status import Status


class Record(Struct, array_like=True, gc=False, kw_only=True):
    """Anything that a server encodes as an array."""

    @classmethod
    def from_array(cls, array: Iterable[Any]) -> Self:
        """Name the elements of a decoded array, ignoring any that a newer server has appended.

        Nothing is validated, and nested records remain arrays.
        """
        return cls(**dict(zip(cls.__struct_fields__, array, strict=False)))


class Answer(Record, kw_only=True):
    """`[id, status, final, *fields]`. By itself it is a plain OK."""

    id: int
    status: int = int(Status.OK)
    final: bool = True


class Forcing(Record, kw_only=True):
    """Who force-released a grant, and why."""

    token: int
    owner: str
    """Of the grant."""
    principal: str
    address: str
    reason: str
    wall_us: int


# Refusals of any request


class BadRequest(Answer, kw_only=True):
    status: int = int(Status.BAD_REQUEST)
    field: str
    problem: str


class Forbidden(Answer, kw_only=True):
    status: int = int(Status.FORBIDDEN)
    why: str


class QuotaExceeded(Answer, kw_only=True):
    status: int = int(Status.QUOTA_EXCEEDED)
    quota: str
    limit: int


class Overloaded(Answer, kw_only=True):
    status: int = int(Status.OVERLOADED)
    final: bool = False
    retry_after_ms: int
    reason: str


class RateLimited(Overloaded, kw_only=True):
    """The principal has exceeded its quota of requests per second."""

    limit: int


class NoQuorum(Answer, kw_only=True):
    """This attempt was not appended (R4)."""

    status: int = int(Status.NO_QUORUM)
    final: bool = False
    why: str


class Unknown(Answer, kw_only=True):
    """This attempt may or may not take effect (R4)."""

    status: int = int(Status.UNKNOWN)
    final: bool = False


class Refused(Answer, kw_only=True):
    status: int = int(Status.REFUSED)
    cause: str
    why: str


# Connections


class Welcome(Answer, kw_only=True):
    """The hello was accepted."""

    version: int
    cluster_id: str
    node_id: int
    nodes: Sequence[tuple[int, str]]
    """(node id, client address) of each member."""
    limits: Mapping[str, Any]


class ShardWelcome(Welcome, kw_only=True):
    """The hello was accepted by a node of a set of shards."""

    shards: ShardMap


class UnsupportedVersion(Answer, kw_only=True):
    status: int = int(Status.UNSUPPORTED_VERSION)
    final: bool = False
    version_min: int
    version_max: int


# Sessions


class SessionOpened(Answer, kw_only=True):
    session: int
    ttl_ms: int
    count: int


class SessionAlive(Answer, kw_only=True):
    count: int


class SessionExpired(Answer, kw_only=True):
    status: int = int(Status.SESSION_EXPIRED)


# Acquire and cancel


class Granted(Answer, kw_only=True):
    """The acquire got a new grant."""

    count: int
    token: int
    rev: int


class ClaimsGranted(Granted, kw_only=True):
    """The same for ACQUIRE_CLAIMS, whose answers the audit does not store in the compact form."""


class StillGranted(Granted, kw_only=True):
    """OK or OFFERED: a repeated acquire's grant is still current."""


class KeyedGranted(StillGranted, kw_only=True):
    """The same for ACQUIRE_KEYED. Only a renewal tells the gateway how long the lease lasts."""

    repeated: bool = False
    """False if the answer for a new grant was read as this."""


class GrantOver(Answer, kw_only=True):
    """A repeated acquire's grant is ENDING, or NOT_HELD; the token is then the current one."""

    count: int
    token: int


class Queued(Answer, kw_only=True):
    status: int = int(Status.QUEUED)
    final: bool = False
    count: int
    place: int


class KeyedQueued(Queued, kw_only=True):
    """The same for ACQUIRE_KEYED, which waits as (session, 0, 1)."""

    session: int


class Held(Answer, kw_only=True):
    status: int = int(Status.HELD)
    count: int
    owner: str
    token: int
    since_wall_us: int


class ClaimHeld(Held, kw_only=True):
    """The same for ACQUIRE_CLAIMS."""

    resource: str
    """The first name that could not be granted. The other fields are of its oldest holder."""


class Deadlocked(Answer, kw_only=True):
    """A repeated acquire has ended in a deadlock."""

    status: int = int(Status.DEADLOCK)
    count: int
    cycle: Sequence[Wait]


class WaitOver(Answer, kw_only=True):
    """A repeated acquire has ended in TIMEOUT or CANCELLED."""

    count: int


class Cancelled(Answer, kw_only=True):
    status: int = int(Status.CANCELLED)
    count: int
    withdrawn: int
    """0: nothing, 1: a waiter, 2: a grant."""
    token: int


# Requests that name a grant


class Released(Answer, kw_only=True):
    pass


class NotHeld(Answer, kw_only=True):
    status: int = int(Status.NOT_HELD)
    token: int
    """Of the current grant, or 0."""


class ForcedOut(NotHeld, kw_only=True):
    forcing: Forcing


class MetadataSerial(Answer, kw_only=True):
    """OK: the grant has this metadata. HELD: it does not, because the serial was used already."""

    serial: int


class LeaseTerms(Answer, kw_only=True):
    """OK: the TTL was changed. HELD: it was not, because the lease has another rev."""

    rev: int
    ttl_ms: int


class RunPeriod(Answer, kw_only=True):
    """The answer to BEGIN_RUN."""

    due: bool
    """False if the job has succeeded in this period."""
    start_us: int


class Checked(Answer, kw_only=True):
    """OK or OFFERED."""

    rev: int


class Forced(Answer, kw_only=True):
    now: bool


class Successor(Answer, kw_only=True):
    node_id: int


class RecoveryWait(Answer, kw_only=True):
    remaining_ms: int


type BackupKey = tuple[bytes, bytes, int, int, int]
"""(key, value, create revision, mod revision, version)"""


class BackupPage(Answer, kw_only=True):
    values: Mapping[str, Any]
    settings: Mapping[str, Any]
    keys: Sequence[BackupKey]
    done: int
    total: int
    cursor: str


# Renewals


class LeaseAnswer(Record, kw_only=True):
    """One item of the answer to a renew. By itself: UNKNOWN or NO_QUORUM."""

    status: int


class LeaseState(LeaseAnswer, kw_only=True):
    """OK or ENDING."""

    count: int | None
    """None unless the lock depends on a session."""
    rev: int
    ttl_ms: int
    expires_in_ms: int | None = -1
    """Only the leader knows it. The audit records -1."""


class LeaseEnding(LeaseState, kw_only=True):
    forcing: Forcing


class LeaseNotHeld(LeaseAnswer, kw_only=True):
    status: int = int(Status.NOT_HELD)
    token: int


class LeaseForcedOut(LeaseNotHeld, kw_only=True):
    forcing: Forcing


class LeaseForbidden(LeaseAnswer, kw_only=True):
    status: int = int(Status.FORBIDDEN)
    why: str


class Renewed(Answer, kw_only=True):
    """It is final if the outcome of every lease is known."""

    items: Sequence[LeaseAnswer]


# Reads


class LockInfo(Record, kw_only=True):
    """A grant or a waiter, as GET and LIST show it."""

    resource: str
    state: int
    token: int
    rev: int
    owner: str
    session: int
    slot: int
    n: int
    ttl_ms: int
    since_wall_us: int
    principal: str
    address: str
    metadata: dict[str, str] | None
    waiters: int
    expires_in_ms: int | None = None


class ClaimInfo(LockInfo, kw_only=True):
    """A grant or a waiter with its claim on this resource, as DESCRIBE and the newer lists show it."""

    weight: int = 1
    limit: int = 1
    names: int = 1
    """How many resources it has claimed. The others are not named: the reader may lack the right."""
    offer: bool = False
    """It has not been taken up. That can also be so of a grant that is ENDING."""


class Description(Answer, kw_only=True):
    """The answer to a describe. The totals include what ended sessions have left to be swept."""

    age_ms: int
    holders: int
    weight: int
    limit: int
    """The smallest that a holder has stated, or 0."""
    waiters: int
    locks: Sequence[ClaimInfo]
    """The holders, oldest first, and then the queue."""
    cursor: str
    forcings: Sequence[Forcing]
    """The latest first."""

    @property
    def grants(self) -> list[ClaimInfo]:
        """Return the holders on this page."""
        return [info for info in self.locks if info.state != GrantState.WAITING]

    @property
    def queue(self) -> list[ClaimInfo]:
        """Return the waiters on this page."""
        return [info for info in self.locks if info.state == GrantState.WAITING]


class DescriptionWithKeys(Description, kw_only=True):
    """The same for a name that etcd's clients use."""

    etcd_keys: int = 0
    """How many keys are the name, or start with it and a slash."""


class LockFound(Answer, kw_only=True):
    """The answer to a get."""

    age_ms: int
    """How far a stale read may lag behind the leader."""
    lock: LockInfo | None


class LockPage(Answer, kw_only=True):
    """The answer to a list."""

    age_ms: int
    locks: Sequence[LockInfo]
    cursor: str


class AuditPage(Answer, kw_only=True):
    applied_index: int
    spans: Sequence[tuple[int, int]]
    next_index: int
    next_position: int
    complete: bool
    rows: Sequence[Any]
    """A map for each record. A server has them encoded already, as `msgspec.Raw`."""


# Administration


class NamedValues(Answer, kw_only=True):
    """A node's status, or the cluster's settings."""

    values: Mapping[str, Any]


class MemberInfo(Record, kw_only=True):
    node_id: int
    incarnation: str
    peer_address: str
    client_address: str
    voter: bool
    behind: int
    """Entries that it lacks of the leader's log."""
    heard_ms: int | None
    """How long ago it last answered this leader. None: never."""


class MemberList(Answer, kw_only=True):
    cluster_id: str
    settled: bool
    """Whether the last change of the members is committed."""
    members: Sequence[MemberInfo]


class Period(Record, kw_only=True):
    """What a leader did in ACTIVITY_PERIOD_S seconds."""

    renewals: int
    refusals: int
    """Acquires that were answered HELD, refusals by a quota, and waits that timed out or deadlocked."""
    expiries: int
    p50_us: int | None
    """The median duration of logged requests. None if there were none."""
    p99_us: int | None
    full: str = ""
    """What was out of space at its end, as in NODE_STATUS."""


class ShardPeriod(Period, kw_only=True):
    """The same in a set of shards, with figures of the leader's table."""

    grants: int | None = None
    locks: int | None = None
    """At its end, as is `waiters`."""
    waiters: int | None = None


class MembersAndActivity(MemberList, kw_only=True):
    activity: Sequence[Period]
    """Consecutive periods, the latest last."""


class Sample(Record, kw_only=True):
    """What one node saw in ACTIVITY_PERIOD_S seconds. Figures of its table are None unless that was current."""

    applied_index: int
    grants: int | None
    locks: int | None
    waiters: int | None
    sync_p99_us: int | None
    led: Period | None
    """None unless this node was the leader."""


class LockSummary(Record, kw_only=True):
    resource: str
    holders: int
    waiters: int
    owner: str | None
    """Of the oldest holder, as is `since_us`. None if the lock is free."""
    since_us: int


class Details(Answer, kw_only=True):
    """The answer to NODE_DETAILS."""

    summaries: Sequence[LockSummary]
    sampled: bool
    """Whether the node has more queues than it compared."""
    samples: Sequence[Sample | None]
    """The latest last. None for a period in which the node stood still."""
    peers: Sequence[tuple[int, str, bool]]
    """(node id, client address, whether this node reaches it) of each other member."""


# Events


class Pushed(Record, kw_only=True):
    """`[0, code, *fields]`: an event."""

    id: int = 0
    code: int


class RoutesLost(Pushed, kw_only=True):
    """The leader no longer knows where to send this connection's events (R6)."""

    code: int = int(Event.ROUTES_LOST)


class Goodbye(Pushed, kw_only=True):
    """The server is closing the connection."""

    code: int = int(Event.GOODBYE)
    cause: str
    text: str


class WatchedEvent(Pushed, kw_only=True):
    """The next changes of a watch (P7)."""

    code: int = int(Event.WATCHED)
    watch: int
    reset: str
    synced: bool
    index: int
    position: int
    changes: Any
    """A list of `watching.Change`. A server has it as `msgspec.Raw`, encoded once for all watchers."""


class WatchEndedEvent(Pushed, kw_only=True):
    code: int = int(Event.WATCH_ENDED)
    watch: int
    cause: str
    why: str


class SessionEvent(Pushed, kw_only=True):
    """`[0, code, session, count, *fields]`: something that others did to a session."""

    session: int
    count: int


class OfferedEvent(SessionEvent, kw_only=True):
    code: int = int(Event.OFFERED)
    slot: int
    n: int
    resource: str
    token: int
    rev: int


class GrantedEvent(OfferedEvent, kw_only=True):
    """The same after a short wait, which ends in a grant with its whole TTL (L10)."""

    held: bool = False
    """False if an offer was read as this."""


class TimeoutEvent(SessionEvent, kw_only=True):
    code: int = int(Event.TIMEOUT)
    slot: int
    n: int


class DeadlockEvent(SessionEvent, kw_only=True):
    code: int = int(Event.DEADLOCK)
    slot: int
    n: int
    cycle: Sequence[Wait]


class SessionEndedEvent(SessionEvent, kw_only=True):
    code: int = int(Event.SESSION_ENDED)
    count: int = 0


class LockEvent(SessionEvent, kw_only=True):
    """LOST or CUT."""

    resource: str
    token: int


class ForcedEvent(LockEvent, kw_only=True):
    forcing: Forcing
