"""Requests and log commands as typed records. Each encodes to its wire form, `[code, id, *fields]`.

wire/PROTOCOL.md describes the fields. The client sends tuples instead, to start faster.

Decoding checks the shape and the types, and `Request.check` the rest. The frequent requests state
their ranges in their types, so that the decoder checks nearly everything. The others leave that to
`checks.check_request`, which clients share and which words every error.
"""

from collections.abc import Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Annotated, Any, ClassVar

from msgspec import Meta, Raw, Struct, convert
from msgspec.msgpack import Decoder, encode
from msgspec.structs import astuple

from raftlock_wire import limits
from raftlock_wire.checks import GATEWAY_FIELDS, check_request
from raftlock_wire.codec import array_count
from raftlock_wire.errors import BadField
from raftlock_wire.keys import Delete, Int64, Key, KeyOperation, Put, depth_of, parts_of
from raftlock_wire.messages import Op

type Number = Annotated[int, Meta(ge=1, le=limits.NUMBER_MAX)]
type Name = Annotated[str, Meta(min_length=1)]
type Slot = Annotated[int, Meta(ge=0, lt=limits.SLOTS_MAX)]
type TtlMs = Annotated[int, Meta(ge=0, le=limits.TTL_MS_MAX)]
type WaitMs = Annotated[int, Meta(ge=0, le=limits.WAIT_MS_MAX)]
type Metadata = Annotated[dict[str, str], Meta(max_length=limits.METADATA_KEYS_MAX)]

# A character takes at most four bytes, so texts of these lengths are within their limits.
_SHORT_RESOURCE = limits.RESOURCE_SIZE_MAX // 4
_SHORT_OWNER = limits.OWNER_SIZE_MAX // 4


class Request(Struct, array_like=True, gc=False, forbid_unknown_fields=True):
    """A client's request, or a command that only a leader writes. The id of the latter is 0."""

    code: ClassVar[int]
    id: int

    def fields(self) -> tuple[Any, ...]:
        """Return the elements of the wire form."""
        return (self.code, *astuple(self))

    def check(self) -> None:
        """Raise BadField if a client's request breaks a limit that its types do not express."""
        check_request(self.fields())


# Sessions


class Hello(Request, tag=int(Op.HELLO)):
    version_min: int
    version_max: int
    cluster_id: str | None
    auth: str | None
    client_name: str


class OpenLink(Hello, tag=int(Op.LINK)):
    authenticates: bool
    """Whether the gateway checks its callers' credentials against an access file."""


class OpenSession(Request, tag=int(Op.OPEN_SESSION)):
    nonce: bytes
    ttl_ms: int


class Attach(Request, tag=int(Op.ATTACH)):
    session: int
    nonce: bytes


class KeepAlive(Request, tag=int(Op.KEEP_ALIVE)):
    id: Number
    session: Number

    def check(self) -> None:
        """Do nothing: the types express every limit."""


class CloseSession(Request, tag=int(Op.CLOSE_SESSION)):
    session: int


# Locks


class Claim(Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True):
    """What an acquire asks of one resource (P1)."""

    resource: Name
    weight: Annotated[int, Meta(ge=1, le=limits.CLAIM_LIMIT_MAX)]
    limit: Annotated[int, Meta(ge=0, le=limits.CLAIM_LIMIT_MAX)]
    """The most that all holders may weigh together. 0: no limit, which is a shared lock."""


class Acquire(Request, tag=int(Op.ACQUIRE)):
    """An acquire of one exclusive lock."""

    id: Number
    session: Number
    slot: Slot
    n: Number
    resource: Name
    owner: Name
    ttl_ms: TtlMs
    """0: the lock lives with its session."""
    wait_ms: WaitMs
    metadata: Metadata | None

    @property
    def claims(self) -> tuple[Claim, ...]:
        return (Claim(self.resource, 1, 1),)

    def check(self) -> None:
        if (
            len(self.resource) > _SHORT_RESOURCE
            or len(self.owner) > _SHORT_OWNER
            or 0 < self.ttl_ms < limits.TTL_MS_MIN
            or (self.metadata and len(encode(self.metadata)) > limits.METADATA_SIZE_MAX)
        ):
            check_request(self.fields())


class AcquireClaims(Request, tag=int(Op.ACQUIRE_CLAIMS)):
    id: Number
    session: Number
    slot: Slot
    n: Number
    claims: Annotated[tuple[Claim, ...], Meta(min_length=1, max_length=limits.CLAIMS_MAX)]
    owner: Name
    ttl_ms: TtlMs
    wait_ms: WaitMs
    metadata: Metadata | None
    holding: Annotated[tuple[tuple[Name, Number], ...], Meta(max_length=limits.CLAIMS_MAX)]
    """(resource, token) of the grants that the caller keeps while it waits (P6)."""

    @property
    def resource(self) -> str:
        """Return the first name, by which events and lists of the session show the grant."""
        return self.claims[0].resource

    def fields(self) -> tuple[Any, ...]:
        claims = tuple(map(astuple, self.claims))
        terms = (self.owner, self.ttl_ms, self.wait_ms, self.metadata, self.holding)
        return (self.code, self.id, self.session, self.slot, self.n, claims, *terms)

    def check(self) -> None:
        if (
            not _surely_valid(self.claims)
            or len(self.owner) > _SHORT_OWNER
            or 0 < self.ttl_ms < limits.TTL_MS_MIN
            or self.metadata
            or self.holding
        ):
            check_request(self.fields())


class KeyedRequest(Request):
    """A request that states an acquire which belongs to no session, and its nonce."""

    id: Number
    nonce: Annotated[bytes, Meta(min_length=limits.NONCE_SIZE, max_length=limits.NONCE_SIZE)]
    """A hash of the caller's principal and idempotency key."""
    claims: Annotated[tuple[Claim, ...], Meta(min_length=1, max_length=limits.CLAIMS_MAX)]
    owner: Name
    ttl_ms: Annotated[int, Meta(ge=limits.TTL_MS_MIN, le=limits.TTL_MS_MAX)]
    wait_ms: WaitMs
    metadata: Metadata | None

    # What its grant shows. If it waits, it gets a session, and keeps this slot and n.
    session: ClassVar[int] = 0
    slot: ClassVar[int] = 0
    n: ClassVar[int] = 1

    @property
    def resource(self) -> str:
        """Return the first name."""
        return self.claims[0].resource

    def fields(self) -> tuple[Any, ...]:
        terms = (self.owner, self.ttl_ms, self.wait_ms, self.metadata)
        return (self.code, self.id, self.nonce, tuple(map(astuple, self.claims)), *terms)

    def check(self) -> None:
        if (
            not _surely_valid(self.claims)
            or len(self.owner) > _SHORT_OWNER
            or (self.metadata and len(encode(self.metadata)) > limits.METADATA_SIZE_MAX)
        ):
            check_request(self.fields(), GATEWAY_FIELDS)


class AcquireKeyed(KeyedRequest, tag=int(Op.ACQUIRE_KEYED)):
    """Its retries have the same nonce."""


class CancelKeyed(KeyedRequest, tag=int(Op.CANCEL_KEYED)):
    """It repeats the acquire's fields, since the table remembers only a hash of them."""


def _surely_valid(claims: tuple[Claim, ...]) -> bool:
    names = {
        claim.resource
        for claim in claims
        if len(claim.resource) <= _SHORT_RESOURCE and claim.weight <= (claim.limit or 1)
    }
    return len(names) == len(claims)


type AnyAcquire = Acquire | AcquireClaims | AcquireKeyed


class Cancel(Request, tag=int(Op.CANCEL)):
    session: int
    slot: int
    n: int


class LeaseRequest(Request):
    """A request that names one grant."""

    resource: Name
    token: Number


class Release(LeaseRequest, tag=int(Op.RELEASE)):
    id: Number

    def check(self) -> None:
        if len(self.resource) > _SHORT_RESOURCE:
            check_request(self.fields())


class ChangeTtl(LeaseRequest, tag=int(Op.CHANGE_TTL)):
    ttl_ms: int
    rev: int


class ChangeMetadata(LeaseRequest, tag=int(Op.CHANGE_METADATA)):
    serial: int
    """The holder numbers its changes from 1, so that a delayed duplicate undoes nothing."""
    metadata: Metadata | None


class BeginRun(LeaseRequest, tag=int(Op.BEGIN_RUN)):
    period_ms: int
    waited_ms: int
    """How long ago the client wanted to run the job."""


class FinishRun(LeaseRequest, tag=int(Op.FINISH_RUN)):
    period_ms: int
    exit_code: int
    """0 is a success. A negative one is the signal that ended the job."""


class ForceRelease(LeaseRequest, tag=int(Op.FORCE_RELEASE)):
    reason: str
    now: bool


_decode_leases = Decoder(
    Annotated[
        tuple[tuple[Name, Number], ...], Meta(min_length=1, max_length=limits.RENEW_ITEMS_MAX)
    ]
).decode


class Renew(Request, tag=int(Op.RENEW), gc=True, dict=True):
    """The leases stay encoded until they are used: a leader knows a repeated request by its bytes."""

    id: Number
    raw_leases: Raw

    @classmethod
    def of(cls, request_id: int, leases: Sequence[tuple[str, int]]) -> Renew:
        """Return the renew of these leases, which need not be ones that a client can name."""
        renew = cls(request_id, Raw(encode(leases)))
        renew.leases = leases
        return renew

    @cached_property
    def encoded(self) -> bytes:
        """Return the encoding of the array of leases."""
        return bytes(self.raw_leases)

    @cached_property
    def lease_count(self) -> int:
        """Return the number of leases, without decoding them."""
        return array_count(self.encoded)

    @cached_property
    def leases(self) -> Sequence[tuple[str, int]]:
        """Return (resource, token) of each lease. Raise msgspec.DecodeError if they are malformed."""
        leases: Sequence[tuple[str, int]] = _decode_leases(self.encoded)
        return leases

    def fields(self) -> tuple[Any, ...]:
        return (self.code, self.id, self.leases)

    def check(self) -> None:
        # Filling in the cached properties saves seven calls, which is most of a small request's cost.
        self.leases = leases = _decode_leases(self.raw_leases)
        self.lease_count = len(leases)
        for resource, _ in leases:
            if len(resource) > _SHORT_RESOURCE:
                check_request(self.fields())
                return


# Reads


class Check(LeaseRequest, tag=int(Op.CHECK)):
    pass


class Get(Request, tag=int(Op.GET)):
    resource: str
    stale: bool


class List(Request, tag=int(Op.LIST)):
    by: int
    what: str | int
    cursor: str
    limit: int
    stale: bool


class ListWithin(List, tag=int(Op.LIST_WITHIN)):
    prefixes: tuple[str, ...]

    def check(self) -> None:
        check_request(self.fields(), GATEWAY_FIELDS)


class Describe(Request, tag=int(Op.DESCRIBE)):
    resource: str
    cursor: str
    limit: int
    stale: bool


class Watch(Request, tag=int(Op.WATCH)):
    watch: int
    prefix: bool
    name: str
    after: tuple[str, int, int] | None
    """The cursor to resume from: (cluster id, index, position)."""


class WatchAck(Request, tag=int(Op.WATCH_ACK)):
    watch: int
    more: bool
    """False closes the watch."""


class AuditRead(Request, tag=int(Op.AUDIT_READ)):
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


# Administration


class NodeStatus(Request, tag=int(Op.NODE_STATUS)):
    pass


class NodeDetails(Request, tag=int(Op.NODE_DETAILS)):
    resources: tuple[str, ...]
    """Empty for those with the longest queues."""


class Top(Request, tag=int(Op.TOP)):
    prefixes: tuple[str, ...]
    """Empty for all that the client may read."""


class Members(Request, tag=int(Op.MEMBERS)):
    pass


class IdentifyNode(Request, tag=int(Op.IDENTIFY_NODE)):
    peer_address: str


class MemberRequest(Request):
    """A change of the members. Its last element, a reason for the audit, is optional."""

    node_id: int
    incarnation: str
    if TYPE_CHECKING:
        # Each subclass declares the field, because it comes last.
        @property
        def reason(self) -> str: ...

    def fields(self) -> tuple[Any, ...]:
        return _without_empty_reason(super().fields())


class AddMember(MemberRequest, tag=int(Op.ADD_MEMBER)):
    peer_address: str
    client_address: str
    reason: Name = ""


class PromoteMember(MemberRequest, tag=int(Op.PROMOTE_MEMBER)):
    reason: Name = ""


class RemoveMember(MemberRequest, tag=int(Op.REMOVE_MEMBER)):
    reason: Name = ""


class TransferLeader(Request, tag=int(Op.TRANSFER_LEADER)):
    node_id: int
    """0 lets the leader choose, provided that it is still `leader_id`."""
    leader_id: int
    reason: str


class GetSettings(Request, tag=int(Op.SETTINGS)):
    pass


class ChangeSetting(Request, tag=int(Op.CHANGE_SETTING)):
    setting: str
    value: str
    reason: str


class ShortenRecoveryWait(Request, tag=int(Op.SHORTEN_RECOVERY_WAIT)):
    remaining_ms: int
    reason: str


class ReplaceShard(Request, tag=int(Op.REPLACE_SHARD)):
    shard: int
    old_cluster_id: str
    new_cluster_id: str
    reason: str


class ConfirmShard(Request, tag=int(Op.CONFIRM_SHARD)):
    reason: str


class ReadBackup(Request, tag=int(Op.BACKUP)):
    cursor: str
    """Empty to begin a backup."""


# The key space. `keys` has the operations and the answers.


class KeyRequest(Request):
    """A request that only a gateway sends. Its types express every limit, unless `check` says more."""

    id: Number

    def check(self) -> None:
        pass


class ReportRefusal(KeyRequest, tag=int(Op.REPORT_REFUSAL)):
    """Have the node count, log and audit that the sender's credential was refused."""

    reason: Annotated[str, Meta(pattern=r"^[a-z_]{1,32}\Z")]
    why: Annotated[str, Meta(max_length=limits.REASON_SIZE_MAX)]


class ReportAccess(KeyRequest, tag=int(Op.REPORT_ACCESS)):
    """Have the node's status show which access file this gateway has loaded."""

    name: Annotated[str, Meta(pattern=r"^[A-Za-z0-9_.:-]{0,128}\Z")]
    """Empty for the node's own gateway."""
    fingerprint: Annotated[str, Meta(pattern=r"^[0-9a-f]{1,64}\Z")]
    reload_failed: bool


class WriteKeys(KeyRequest, tag=int(Op.WRITE_KEYS)):
    """All its changes share one revision."""

    operation: KeyOperation

    def check(self) -> None:
        _check_depth(self.operation)


class ReadKeys(KeyRequest, tag=int(Op.READ_KEYS)):
    operation: KeyOperation
    stale: bool

    def check(self) -> None:
        _check_depth(self.operation)
        if any(isinstance(part, Put | Delete) for part in parts_of(self.operation)):
            raise BadField("operation", "a read must not write")


def _check_depth(operation: KeyOperation) -> None:
    if depth_of(operation) > limits.KEY_TXN_DEPTH_MAX:
        raise BadField("operation", f"more than {limits.KEY_TXN_DEPTH_MAX} nested transactions")


class CompactKeys(KeyRequest, tag=int(Op.COMPACT_KEYS)):
    """Forget the events before a revision."""

    revision: Int64


class GrantLease(KeyRequest, tag=int(Op.GRANT_LEASE)):
    lease: Int64
    """0 lets the cluster choose."""
    ttl_ms: Annotated[int, Meta(ge=limits.TTL_MS_MIN, le=limits.TTL_MS_MAX)]


class RevokeLease(KeyRequest, tag=int(Op.REVOKE_LEASE)):
    lease: Int64


class KeepLease(KeyRequest, tag=int(Op.KEEP_LEASE)):
    """It is handled and answered as a renew of one lease."""

    lease: Int64


class ReadLease(KeyRequest, tag=int(Op.READ_LEASE)):
    lease: Int64
    with_keys: bool


class ListLeases(KeyRequest, tag=int(Op.LIST_LEASES)):
    """The leases of the sender's principal."""


class WatchKeys(KeyRequest, tag=int(Op.WATCH_KEYS)):
    """Open a watch that ends with its first event, a `KeysWatched`. The gateway then opens the next."""

    watch: Number
    key: Key
    range_end: Key
    start_revision: Int64
    """Inclusive. 0 means after this node's present revision."""
    prev_kv: bool
    skip: Annotated[int, Meta(ge=0, le=limits.NUMBER_MAX)] = 0
    """How many events of `start_revision` to pass over."""


class CancelKeyWatch(KeyRequest, tag=int(Op.CANCEL_KEY_WATCH)):
    watch: Number


class FlushKeyWatch(KeyRequest, tag=int(Op.FLUSH_KEY_WATCH)):
    """Make a watch send its event even if nothing has changed, which tells its progress."""

    watch: Number


class AckKeyEvents(KeyRequest, tag=int(Op.ACK_KEY_EVENTS)):
    """The gateway has read an event that asked for this."""


# Commands that only a leader writes


class ExpireLock(LeaseRequest, tag=int(Op.EXPIRE_LOCK)):
    resource: str
    """Empty for a lease of the key space."""
    token: int
    """After a recovery with the largest floor, tokens exceed what clients can name."""
    rev: int


class ExpireSession(Request, tag=int(Op.EXPIRE_SESSION)):
    session: int
    rev: int


class WaitTimeout(Request, tag=int(Op.WAIT_TIMEOUT)):
    session: int
    slot: int
    n: int


class SweepSession(Request, tag=int(Op.SWEEP_SESSION)):
    session: int


class SweepResource(Request, tag=int(Op.SWEEP_RESOURCE)):
    resource: str


class Edge(Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True):
    """Why the acquire (session, slot, n) waits for the next one in a cycle (P6)."""

    session: int
    slot: int
    n: int
    resource: str
    token: int
    """The grant of the resource that the next one holds. 0: that one is ahead in its queue."""


class EndDeadlock(Request, tag=int(Op.END_DEADLOCK)):
    cycle: Annotated[tuple[Edge, ...], Meta(min_length=1, max_length=limits.CYCLE_WAITERS_MAX)]
    """It begins with the waiter to end."""

    def fields(self) -> tuple[Any, ...]:
        return (self.code, self.id, tuple(map(astuple, self.cycle)))


class LoggedRenew(LeaseRequest, tag=int(Op.LOGGED_RENEW)):
    """The first renewal of an offer (L10), or a renewal of a long lease (L6)."""

    resource: str
    """Empty for a lease of the key space."""


class Genesis(Request, tag=int(Op.GENESIS)):
    """The first command of a cluster (T1)."""

    token: int
    logged_renewal_ttl_ms: int


class ShardGenesis(Genesis, tag=int(Op.SHARD_GENESIS)):
    """The first command of a cluster that is one of several shards."""

    shard: int
    count: int


class Shard(Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True):
    """What every shard of a set knows about one of them."""

    cluster_id: str
    generation: int
    """It grows when another cluster is given this number."""
    revision: int
    """It grows when the cluster's addresses change. Only that cluster raises it."""
    peer_addresses: tuple[str, ...]
    client_addresses: tuple[str, ...]


class SetShards(Request, tag=int(Op.SET_SHARDS)):
    """Join a set, or learn of changes in it."""

    set_id: str
    shards: tuple[Shard, ...]

    def fields(self) -> tuple[Any, ...]:
        return (self.code, self.id, self.set_id, tuple(map(astuple, self.shards)))


class Recover(Request, tag=int(Op.NEW_LIFE)):
    """The first command after `raftlock recover` (T2)."""

    token_floor: int
    refuse_until_us: int
    """On the lease clock."""


class SetSettings(Request, tag=int(Op.SET_SETTINGS)):
    settings: dict[str, int]


class SetVersion(Request, tag=int(Op.SET_VERSION)):
    version: int


class Refusals(Request, tag=int(Op.REFUSALS)):
    """For the audit: what a node refused without logging it."""

    node: int
    since_us: int
    counts: Sequence[tuple[int, str, str, str, int]]
    """(status, reason, principal, address, count)"""


class RenewalCounts(Request, tag=int(Op.RENEWALS)):
    """For the audit: the unlogged renewals of leases that a command of the same entry names."""

    counts: Sequence[tuple[int, int]]
    """(token, count)"""


class MemberChange(Request, tag=int(Op.MEMBER_CHANGE)):
    """For the audit: who asked to change the members, and the answer."""

    asked: int
    """The request's code."""
    node_id: int
    status: int
    why: str
    principal: str
    address: str
    reason: str = ""
    """It is left out of the wire form if it is empty."""

    def fields(self) -> tuple[Any, ...]:
        return _without_empty_reason(super().fields())


def _without_empty_reason(fields: tuple[Any, ...]) -> tuple[Any, ...]:
    *required, reason = fields
    return fields if reason else tuple(required)


def _tagged(base: type[Request]) -> dict[int, type[Request]]:
    found: dict[int, type[Request]] = {}
    for kind in base.__subclasses__():
        if isinstance(tag := kind.__struct_config__.tag, int):
            kind.code, found[tag] = tag, kind
        found |= _tagged(kind)
    return found


TYPES = _tagged(Request)
"""The type of each code."""


def from_fields(fields: Sequence[Any]) -> Request:
    """Return the record of `[code, id, *fields]`, without checking its values.

    Raise LookupError for an unknown code, and TypeError for a wrong number of elements.
    """
    code, *values = fields
    if code == Op.RENEW:
        request_id, leases = values
        return Renew(request_id, Raw(encode(leases)))
    request = TYPES[code](*values)
    if isinstance(request, AcquireClaims):
        request.claims = tuple([Claim(*claim) for claim in values[4]])
    elif isinstance(request, KeyedRequest):
        request.claims = tuple([Claim(*claim) for claim in values[2]])
    elif isinstance(request, WriteKeys | ReadKeys):
        request.operation = convert(values[1], KeyOperation)
    elif isinstance(request, EndDeadlock):
        request.cycle = tuple([Edge(*edge) for edge in values[1]])
    elif isinstance(request, SetShards):
        request.shards = tuple([Shard(*shard) for shard in values[2]])
    return request
