"""The first frames on a peer port: a member's hello, and the bootstrap of an empty node (decision 13).

It owns their bytes and the decision who is a member. It must not know sockets.
"""

from typing import Any, NamedTuple

from raftlock_wire.codec import pack, unpack
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NodeId
from raftlock_wire.limits import AUDIT_FULL_CHOICES, AUDIT_FULL_UNSTATED, PROTOCOL_VERSION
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
ARRAY_MAX = 16
"""No first frame is a longer array: what one who is not known yet announces costs next to nothing."""


class PeerHello(NamedTuple):
    """Who calls, whom it wants, of which cluster, and what it knows.

    [64, version, from, incarnation, to, cluster_id, first, ttl, state_machine_version_max, membership]

    then `audit_full` and `first_version`, as far as they differ from their defaults.
    """

    version: int
    from_id: NodeId
    from_incarnation: str
    to_id: NodeId
    cluster_id: str
    first_membership: bytes
    """What the cluster was bootstrapped with: it proves the cluster id, and an empty node that is a member takes it."""
    logged_renewal_ttl_ms: int
    state_machine_version_max: int
    """The highest version of the state machine that the caller's build knows (decision 7)."""
    membership: bytes
    """The members that the caller knows now: who is new to the cluster, or was down meanwhile, knows others."""
    audit_full: str = AUDIT_FULL_UNSTATED
    first_version: int = 1


class HelloAnswer(NamedTuple):
    """[65, ok, why, incarnation, state_machine_version_max, removed]"""

    accepted: bool
    why: str
    incarnation: str
    state_machine_version_max: int
    removed: bool = False
    """The caller was a member, and was removed: a committed change says so."""


class BootstrapTell(NamedTuple):
    """What a node says of itself: [67, node_id, incarnation, cluster_id | "", peer address, client address]."""

    node_id: NodeId
    incarnation: str
    cluster_id: str
    peer_address: str
    client_address: str


class BootstrapSet(NamedTuple):
    """The command: [68, cluster_id, membership, logged_renewal_ttl_ms], then the rest as in the hello."""

    cluster_id: str
    first_membership: bytes
    logged_renewal_ttl_ms: int
    audit_full: str = AUDIT_FULL_UNSTATED
    first_version: int = 1
    """The state machine version that the cluster begins with: the newest that all founding members know."""


class VersionAsk(NamedTuple):
    """[72]: which state machine versions does this node's build know?"""


class VersionTell(NamedTuple):
    """[73, state_machine_version_max]"""

    state_machine_version_max: int


class BootstrapDone(NamedTuple):
    """[69, ok, why]"""

    accepted: bool
    why: str


class AuditAsk(NamedTuple):
    """A member wants a part of a finished audit segment: the one that ends at `last`.

    [70, from, incarnation, to, cluster_id, first, last, offset]
    """

    from_id: NodeId
    from_incarnation: str
    to_id: NodeId
    cluster_id: str
    first: int
    """0: not known yet."""
    last: int
    offset: int


class AuditPart(NamedTuple):
    """[71, first, size of the whole file, bytes at the offset]. Size 0: it is not there."""

    first: int
    size: int
    data: bytes


class Refusal(NamedTuple):
    """Why a caller is not let in: the reason that is counted (telemetry.metrics), and the same in words."""

    reason: str
    why: str


_INDEX_END = 10**20
"""A file's name has 20 digits of an index."""
_SIZE_END = 1 << 40

REMOVED = "removed"
"""The reason of a refusal that is for good, as far as this incarnation goes."""


class Callee(NamedTuple):
    """The node that is called, as far as it matters for who is let in."""

    node_id: NodeId
    incarnation: str
    cluster_id: str | None
    """None: it is empty, and waits for a cluster."""
    membership: Membership = Membership()
    """The members in force here."""
    committed: Membership = Membership()
    """The last members here that are known to be committed."""


type FirstFrame = (
    PeerHello
    | HelloAnswer
    | BootstrapTell
    | BootstrapSet
    | BootstrapDone
    | AuditAsk
    | AuditPart
    | VersionAsk
    | VersionTell
    | None
)
_SHAPES: dict[int, tuple[type[Any], tuple[type, ...]]] = {
    HELLO: (PeerHello, (int, int, str, int, str, bytes, int, int, bytes, str, int)),
    HELLO_ANSWER: (HelloAnswer, (bool, str, str, int, bool)),
    BOOTSTRAP_TELL: (BootstrapTell, (int, str, str, str, str)),
    BOOTSTRAP_SET: (BootstrapSet, (str, bytes, int, str, int)),
    BOOTSTRAP_DONE: (BootstrapDone, (bool, str)),
    AUDIT_ASK: (AuditAsk, (int, str, int, str, int, int, int)),
    AUDIT_PART: (AuditPart, (int, int, bytes)),
    VERSION_ASK: (VersionAsk, ()),
    VERSION_TELL: (VersionTell, (int,)),
}
_FOUNDING = (PeerHello, BootstrapSet)
_FOUNDING_DEFAULTS = (AUDIT_FULL_UNSTATED, 1)
"""Their last fields are left out while they have these values: the builds of such a cluster may not know them."""
_CODES = {shape: code for code, (shape, _) in _SHAPES.items()}


def encode(message: FirstFrame) -> bytes:
    """Return the payload; None asks a node who it is."""
    if message is None:
        return pack([BOOTSTRAP_ASK])
    return pack([_CODES[type(message)], *_stated(message)])


def _stated(message: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return the fields of a message that go on the wire."""
    fields = tuple(message)
    if isinstance(message, _FOUNDING):
        for default in reversed(_FOUNDING_DEFAULTS):
            if fields[-1] != default:
                break
            fields = fields[:-1]
    return fields


def decode(payload: bytes) -> FirstFrame:
    """Decode a first frame. Raise BadFrame for anything else."""
    array = unpack(payload, array_count_max=ARRAY_MAX)
    if array == (BOOTSTRAP_ASK,):
        return None
    # A code may be anything that msgpack knows, a map too.
    if type(array) is tuple and array and type(array[0]) is int and array[0] in _SHAPES:
        kind, types = _SHAPES[array[0]]
        fields = array[1:]
        required = len(types) - (len(_FOUNDING_DEFAULTS) if kind in _FOUNDING else 0)
        if tuple(map(type, fields)) == types[: max(required, len(fields))]:
            message: FirstFrame = kind(*fields)
            if not isinstance(message, _FOUNDING) or _is_canonical(message, fields):
                return message
    raise BadFrame("not a valid handshake for the peer port")


def _is_canonical(message: PeerHello | BootstrapSet, fields: tuple[Any, ...]) -> bool:
    valid = message.audit_full in AUDIT_FULL_CHOICES and message.first_version >= 1
    return valid and _stated(message) == fields


def judge_hello(hello: PeerHello, callee: Callee) -> Refusal | None:
    """Return why a node does not take the caller as a member (decision 13); None if it does.

    It lets in whom the members that it knows list with this incarnation. One that is new to the cluster, or was down
    while the members changed, lets in a caller whose members list both of them: the caller knows more. Whom a committed
    change removed is out: what it knows is old.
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


def judge_ask(ask: AuditAsk, callee: Callee) -> Refusal | None:
    """Return why a caller gets no part of this node's audit; None if it does: it must be a member."""
    if ask.to_id != callee.node_id:
        return Refusal("node", f"this is node {callee.node_id}, not {ask.to_id}")
    if ask.cluster_id != callee.cluster_id:
        return Refusal(
            "cluster_id", f"cluster id mismatch: got {ask.cluster_id}, expected {callee.cluster_id}"
        )
    members = (callee.membership, callee.committed)
    if not any(known.lists(ask.from_id, ask.from_incarnation) for known in members):
        return Refusal("not_member", f"node {ask.from_id} is not a member")
    if not (
        0 <= ask.first <= ask.last < _INDEX_END and ask.last > 0 and 0 <= ask.offset < _SIZE_END
    ):
        return Refusal("bad_frame", "the requested audit segment range is invalid")
    return None


def _refuse_as_newcomer(hello: PeerHello, callee: Callee, theirs: Membership) -> str:
    """Return why an empty node does not take a cluster from a caller: one of its memberships must list both."""
    try:
        first = decode_membership(hello.first_membership)
    except BadFrame as error:
        return str(error)
    if cluster_id_of(first) != hello.cluster_id:
        return _NOT_THAT_OF
    if _lists_both(theirs, hello, callee) or _lists_both(first, hello, callee):
        return ""
    return _not_in(callee.node_id, callee.incarnation)


def _lists_both(members: Membership, hello: PeerHello, callee: Callee) -> bool:
    return members.lists(hello.from_id, hello.from_incarnation) and members.lists(
        callee.node_id, callee.incarnation
    )


_NOT_THAT_OF = "the cluster id does not match the membership"


def _not_in(node_id: NodeId, incarnation: str) -> str:
    return f"node {node_id} with incarnation {incarnation} is not in the membership"


def refuse_first(
    first_membership: bytes,
    new_cluster_id: str,
    *,
    node_id: NodeId,
    incarnation: str,
    cluster_id: str | None,
) -> str:
    """Return why this node does not take a first membership; empty text if it does."""
    if cluster_id is not None and cluster_id != new_cluster_id:
        return f"this node already belongs to cluster {cluster_id}"
    try:
        first = decode_membership(first_membership)
    except BadFrame as error:
        return str(error)
    if cluster_id_of(first) != new_cluster_id:
        return _NOT_THAT_OF
    if not first.lists(node_id, incarnation):
        return _not_in(node_id, incarnation)
    return ""
