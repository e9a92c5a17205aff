"""The first frames on a peer connection, and the rules for which callers to accept.

They are a member's hello, the bootstrap of an empty node, requests for audit segments, and
the reports that shards exchange. Peers are identified by cluster id, node id and incarnation, so that
a node that lost its disk, and with it its vote, cannot rejoin under its old identity.
"""

from typing import Any, NamedTuple

from raftlock_wire.codec import pack, unpack
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NodeId
from raftlock_wire.limits import (
    ADDRESS_SIZE_MAX,
    AUDIT_FULL_CHOICES,
    AUDIT_FULL_UNSTATED,
    PROTOCOL_VERSION,
)
from raftlock_wire.membership import Membership, cluster_id_of, decode_membership

HELLO = 64
HELLO_ANSWER = 65
BOOTSTRAP_ASK = 66
BOOTSTRAP_TELL = 67
BOOTSTRAP_SET = 68
BOOTSTRAP_DONE = 69
AUDIT_ASK = 70
AUDIT_PART = 71
VERSION_ASK = 72
VERSION_TELL = 73
PLEDGE_ASK = 74
PLEDGE_TELL = 75
SHARD_ASK = 76
SHARD_TELL = 77
AUDIT_BLOCK_ASK = 90
ARRAY_MAX = 16
"""The longest array in a first frame.

It bounds what an unidentified caller can make us allocate.
"""


class PeerHello(NamedTuple):
    """The caller's identity, cluster and membership, and the node that it expects to reach.

    [64, version, from, incarnation, to, cluster_id, first, ttl, state_machine_version_max, membership]

    `audit_full` and `first_version` follow, except that trailing defaults are omitted.
    """

    version: int
    from_id: NodeId
    from_incarnation: str
    to_id: NodeId
    cluster_id: str
    first_membership: bytes
    """The bootstrap membership.

    The cluster id is its hash, and an empty node that joins stores it.
    """
    logged_renewal_ttl_ms: int
    state_machine_version_max: int
    """The newest state machine version that the caller's build supports."""
    membership: bytes
    """The caller's current membership. A callee that is new, or was down, may have an older one."""
    audit_full: str = AUDIT_FULL_UNSTATED
    first_version: int = 1


class HelloAnswer(NamedTuple):
    """[65, ok, why, incarnation, state_machine_version_max, removed], then `etcd_address` unless it is empty."""

    accepted: bool
    why: str
    incarnation: str
    state_machine_version_max: int
    removed: bool = False
    """Whether a committed membership change has removed the caller."""
    etcd_address: str = ""
    """Where the callee's etcd gateway is."""


class BootstrapTell(NamedTuple):
    """A node's identity: [67, node_id, incarnation, cluster_id | "", peer address, client address]."""

    node_id: NodeId
    incarnation: str
    cluster_id: str
    peer_address: str
    client_address: str


class BootstrapSet(NamedTuple):
    """The bootstrap command: [68, cluster_id, membership, logged_renewal_ttl_ms], then as in the hello."""

    cluster_id: str
    first_membership: bytes
    logged_renewal_ttl_ms: int
    audit_full: str = AUDIT_FULL_UNSTATED
    first_version: int = 1
    """The initial state machine version: the newest that all founding members support."""


class VersionAsk(NamedTuple):
    """[72]: asks for the newest state machine version that the node's build supports."""


class VersionTell(NamedTuple):
    """[73, state_machine_version_max]"""

    state_machine_version_max: int


class PledgeAsk(NamedTuple):
    """[74]: asks an empty node which cluster it would help to form."""


class PledgeTell(NamedTuple):
    """[75, peers, pledge, state_machine_version_max]"""

    peers: str
    """The node's setting in its canonical spelling, or ""."""
    pledge: str
    """The ID of the only cluster that the node will help to form, or "" while it is free."""
    state_machine_version_max: int


class ShardAsk(NamedTuple):
    """[76, report]: what the leader of another shard knows about its set."""

    report: bytes


class ShardTell(NamedTuple):
    """[77, report]. It is empty if the node has no cluster."""

    report: bytes


class BootstrapDone(NamedTuple):
    """[69, ok, why]"""

    accepted: bool
    why: str


class AuditAsk(NamedTuple):
    """A member's request for part of the finished audit segment that ends at index `last`.

    [70, from, incarnation, to, cluster_id, first, last, offset]
    """

    from_id: NodeId
    from_incarnation: str
    to_id: NodeId
    cluster_id: str
    first: int
    """The segment's first index, or 0 if it is not known yet."""
    last: int
    offset: int


class AuditBlockAsk(NamedTuple):
    """A member's request for part of an audit block (`read_block`). It is answered like an AuditAsk.

    [90, from, incarnation, to, cluster_id, first, number, offset]
    """

    from_id: NodeId
    from_incarnation: str
    to_id: NodeId
    cluster_id: str
    first: int
    number: int
    offset: int


type AuditRequest = AuditAsk | AuditBlockAsk


class AuditPart(NamedTuple):
    """[71, first, size of the whole file, bytes at the offset].

    The size is 0 if there is no such file.
    """

    first: int
    size: int
    data: bytes


class Refusal(NamedTuple):
    """Why a caller is rejected: a metric label, and a message."""

    reason: str
    why: str


_INDEX_END = 10**20
"""Segment file names have 20 digits for an index."""
_SIZE_END = 1 << 40

REMOVED = "removed"
"""The refusal reason that is permanent for the caller's incarnation."""


class Callee(NamedTuple):
    """The state of the called node that decides which callers it accepts."""

    node_id: NodeId
    incarnation: str
    cluster_id: str | None
    """None if the node has not been bootstrapped."""
    membership: Membership = Membership()
    """The membership in effect on this node, which may be uncommitted."""
    committed: Membership = Membership()
    """The latest membership that this node knows to be committed."""


type FirstFrame = (
    PeerHello
    | HelloAnswer
    | BootstrapTell
    | BootstrapSet
    | BootstrapDone
    | AuditAsk
    | AuditBlockAsk
    | AuditPart
    | VersionAsk
    | VersionTell
    | PledgeAsk
    | PledgeTell
    | ShardAsk
    | ShardTell
    | None
)
_SHAPES: dict[int, tuple[type[Any], tuple[type, ...]]] = {
    HELLO: (PeerHello, (int, int, str, int, str, bytes, int, int, bytes, str, int)),
    HELLO_ANSWER: (HelloAnswer, (bool, str, str, int, bool, str)),
    BOOTSTRAP_TELL: (BootstrapTell, (int, str, str, str, str)),
    BOOTSTRAP_SET: (BootstrapSet, (str, bytes, int, str, int)),
    BOOTSTRAP_DONE: (BootstrapDone, (bool, str)),
    AUDIT_ASK: (AuditAsk, (int, str, int, str, int, int, int)),
    AUDIT_BLOCK_ASK: (AuditBlockAsk, (int, str, int, str, int, int, int)),
    AUDIT_PART: (AuditPart, (int, int, bytes)),
    VERSION_ASK: (VersionAsk, ()),
    VERSION_TELL: (VersionTell, (int,)),
    PLEDGE_ASK: (PledgeAsk, ()),
    PLEDGE_TELL: (PledgeTell, (str, str, int)),
    SHARD_ASK: (ShardAsk, (bytes,)),
    SHARD_TELL: (ShardTell, (bytes,)),
}
_FOUNDING = (PeerHello, BootstrapSet)
_TRAILING_DEFAULTS: dict[type[Any], tuple[Any, ...]] = {
    **dict.fromkeys(_FOUNDING, (AUDIT_FULL_UNSTATED, 1)),
    HelloAnswer: ("",),
}
"""Trailing fields with these values are omitted."""
_CODES = {shape: code for code, (shape, _) in _SHAPES.items()}


def encode(message: FirstFrame) -> bytes:
    """Encode a first frame. None stands for BOOTSTRAP_ASK, which asks a node for its identity."""
    if message is None:
        return pack([BOOTSTRAP_ASK])
    return pack([_CODES[type(message)], *_wire_fields(message)])


def _wire_fields(message: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return the fields of a message that go on the wire."""
    fields = tuple(message)
    for default in reversed(_TRAILING_DEFAULTS.get(type(message), ())):
        if fields[-1] != default:
            break
        fields = fields[:-1]
    return fields


def decode(payload: bytes) -> FirstFrame:
    """Decode a first frame. Raise BadFrame for anything else."""
    array = unpack(payload, array_count_max=ARRAY_MAX)
    if array == (BOOTSTRAP_ASK,):
        return None
    # The code can be any msgpack value, including an unhashable map.
    if type(array) is tuple and array and type(array[0]) is int and array[0] in _SHAPES:
        kind, types = _SHAPES[array[0]]
        fields = array[1:]
        required = len(types) - len(_TRAILING_DEFAULTS.get(kind, ()))
        if tuple(map(type, fields)) == types[: max(required, len(fields))]:
            message: FirstFrame = kind(*fields)
            if message is not None and _is_valid(message) and _wire_fields(message) == fields:
                return message
    raise BadFrame("not a valid handshake for the peer port")


def _is_valid(message: FirstFrame) -> bool:
    if isinstance(message, _FOUNDING):
        return message.audit_full in AUDIT_FULL_CHOICES and message.first_version >= 1
    return not isinstance(message, HelloAnswer) or len(message.etcd_address) <= ADDRESS_SIZE_MAX


def judge_hello(hello: PeerHello, callee: Callee) -> Refusal | None:
    """Return why the callee rejects the caller as a peer, or None to accept it.

    A caller is accepted if the callee's membership lists it with this incarnation. It is also
    accepted if its own membership lists both nodes, because the callee may be new or have missed a
    change. A caller that a committed change has removed is always rejected: its membership is
    stale.
    """
    if hello.version != PROTOCOL_VERSION:
        return Refusal(
            "version",
            f"protocol version mismatch: got {hello.version}, expected {PROTOCOL_VERSION}",
        )
    if hello.to_id != callee.node_id:
        return Refusal("node", f"this is node {callee.node_id}, not {hello.to_id}")
    try:
        theirs = decode_membership(hello.membership)
    except BadFrame as error:
        return Refusal("membership", str(error))
    if callee.cluster_id is None:
        why = _refuse_as_newcomer(hello, callee, theirs)
        return Refusal("membership", why) if why else None
    if hello.cluster_id != callee.cluster_id:
        return Refusal(
            "cluster_id",
            f"cluster id mismatch: got {hello.cluster_id}, expected {callee.cluster_id}",
        )
    caller = f"node {hello.from_id} with incarnation {hello.from_incarnation}"
    if hello.from_incarnation in callee.committed.removed:
        return Refusal(REMOVED, f"{caller} was removed")
    known = callee.membership.lists(hello.from_id, hello.from_incarnation)
    if not known and not _lists_both(theirs, hello, callee):
        return Refusal("not_member", f"{caller} is not a member")
    return None


def judge_ask(ask: AuditRequest, callee: Callee) -> Refusal | None:
    """Return why a request for an audit segment is rejected, or None. Only members may ask."""
    if ask.to_id != callee.node_id:
        return Refusal("node", f"this is node {callee.node_id}, not {ask.to_id}")
    if ask.cluster_id != callee.cluster_id:
        return Refusal(
            "cluster_id", f"cluster id mismatch: got {ask.cluster_id}, expected {callee.cluster_id}"
        )
    members = (callee.membership, callee.committed)
    if not any(known.lists(ask.from_id, ask.from_incarnation) for known in members):
        return Refusal("not_member", f"node {ask.from_id} is not a member")
    if isinstance(ask, AuditAsk):
        is_valid = 0 <= ask.first <= ask.last < _INDEX_END and ask.last > 0
    else:
        is_valid = 0 < ask.first < _INDEX_END and 0 <= ask.number < _SIZE_END
    if not (is_valid and 0 <= ask.offset < _SIZE_END):
        return Refusal("bad_frame", "the requested audit segment range is invalid")
    return None


def _refuse_as_newcomer(hello: PeerHello, callee: Callee, theirs: Membership) -> str:
    """Return why an empty node refuses to join the caller's cluster, or "".

    Either the caller's current membership or the bootstrap membership must list both nodes.
    """
    try:
        first = decode_membership(hello.first_membership)
    except BadFrame as error:
        return str(error)
    if cluster_id_of(first) != hello.cluster_id:
        return _CLUSTER_ID_MISMATCH
    if _lists_both(theirs, hello, callee) or _lists_both(first, hello, callee):
        return ""
    return _not_listed(callee.node_id, callee.incarnation)


def _lists_both(members: Membership, hello: PeerHello, callee: Callee) -> bool:
    return members.lists(hello.from_id, hello.from_incarnation) and members.lists(
        callee.node_id, callee.incarnation
    )


_CLUSTER_ID_MISMATCH = "the cluster id does not match the membership"


def _not_listed(node_id: NodeId, incarnation: str) -> str:
    return f"node {node_id} with incarnation {incarnation} is not in the membership"


def refuse_first(
    first_membership: bytes,
    new_cluster_id: str,
    *,
    node_id: NodeId,
    incarnation: str,
    cluster_id: str | None,
) -> str:
    """Return why this node rejects a bootstrap membership, or "" if it accepts it."""
    if cluster_id is not None and cluster_id != new_cluster_id:
        return f"this node already belongs to cluster {cluster_id}"
    try:
        first = decode_membership(first_membership)
    except BadFrame as error:
        return str(error)
    if cluster_id_of(first) != new_cluster_id:
        return _CLUSTER_ID_MISMATCH
    if not first.lists(node_id, incarnation):
        return _not_listed(node_id, incarnation)
    return ""
