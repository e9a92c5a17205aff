"""Fuzz targets for external input: client and peer frames, HTTP requests and the configuration."""

import json
from collections.abc import Container, Sequence
from typing import Any

from msgspec.structs import replace

from raftlock.gateways.http.parsing import bodies, decoding, queries
from raftlock.gateways.http.problems import Problem
from raftlock.locks import VERSIONS, LockTable, listing
from raftlock.locks.operations import OPERATIONS
from raftlock.raft import (
    AppendEntries,
    AppendEntriesResult,
    InstallSnapshot,
    InstallSnapshotResult,
    LogLost,
    Message,
    RequestVote,
    RequestVoteResult,
    TimeoutNow,
)
from raftlock.replica import handshake, peer_messages
from raftlock.replica.clients.decode import Malformed, decode_frame
from raftlock.replica.clients.frames import Frame
from raftlock.server.config.load import ServerConfig, config_from
from raftlock.server.config.schema import SETTINGS, ConfigError, example
from raftlock.server.config.toml_file import parse
from raftlock.transport.frames import FramedProtocol, frame
from raftlock_wire.checks import FIELDS, check_request
from raftlock_wire.codec import array_header, pack, unpack
from raftlock_wire.entry import Entry, EntryKind, SnapshotMeta
from raftlock_wire.errors import BadField, BadFrame, FrameTooLarge
from raftlock_wire.ids import Index, NodeId, Term
from raftlock_wire.invariant import InvariantViolation, check
from raftlock_wire.limits import CLAIMS_MAX
from raftlock_wire.membership import Member, Membership, cluster_id_of, decode_membership
from raftlock_wire.messages import Op
from raftlock_wire.own import pack_own
from raftlock_wire.requests import (
    Describe,
    Genesis,
    Get,
    List,
    Release,
    Request,
    SetVersion,
    from_fields,
)
from tests.verification.fuzz.judge import Target

TOKEN = 1_800_000_000_000_001
REQUESTS: tuple[tuple[Any, ...], ...] = (
    (1, 1, 1, 1, None, None, "example"),
    (2, 2, bytes(16), 10_000),
    (3, 3, 1, bytes(16)),
    (4, 4, 1),
    (5, 5, 1),
    (6, 6, 1, 0, 1, "order:1", "me", 10_000, 0, None),
    (6, 6, 1, 4_095, 9, "ä", "me", 0, 86_400_000, {"k": "v"}),
    (7, 7, 1, 0, 1),
    (8, 8, (("order:1", TOKEN), ("b", 7))),
    (9, 9, "order:1", TOKEN, 5_000, 17),
    (10, 10, "order:1", TOKEN),
    (11, 11, "order:1", TOKEN),
    (12, 12, "order:1", False),
    (13, 13, 0, "order:", "", 100, False),
    (13, 13, 2, 1, "", 1, True),
    # A Unicode digit that `int` rejects.
    (13, 13, 2, 1, "t²", 1, True),
    (14, 14, "order:1", TOKEN, "operator asked", True),
    (15, 15),
    (16, 16),
    (17, 17, 4, "4" * 32, "n4:7411", "n4:7401"),
    (18, 18, 4, "4" * 32),
    (19, 19, 4, "4" * 32),
    (20, 20, 1, 0, "order:1", "order:", "me", TOKEN, "acquire", 0, 1, 100),
    (21, 21),
    (22, 22, "sessions_max", "1000", "operator asked"),
    (23, 23, 60_000, "operator asked"),
    (24, 24, 1, 1, 1, (("cache", 1, 0), ("gpus", 3, 8)), "me", 0, 0, None, ()),
    (24, 24, 1, 2, 1, (("order:1", 1, 1),), "me", 900, 9_000, {"k": "v"}, (("cache", TOKEN + 2),)),
    (25, 25, "cache", TOKEN + 2, 1, {"k": "v"}),
    (26, 26, "cache", "", 100, False),
    (26, 26, "cache", "2:3:²", 1, True),
    (13, 13, 10, "", f"{TOKEN}:cache", 2, False),
    (13, 13, 11, "other", "", 2, False),
    (13, 13, 12, "other", "2:2:0:0", 2, False),
    (27, 27, 1, True, "order:", None),
    (27, 27, 1, False, "order:1", ("c" * 32, 900, 2)),
    (28, 28, 1, True),
    (29, 29, 2, 1, "kernel update"),
    (30, 30, "192.0.2.4:7411"),
    (31, 31, ""),
    (60, 60, 1, "c" * 32, "d" * 32, "its disks are lost"),
    (61, 61, "the power is back"),
    (63, 63, 1, 1, None, "key", "gateway", True),
    (64, 64, ("order:1",)),
    (66, 66, ("order:",)),
    (67, 67, "order:1", TOKEN, 3_600_000, 0),
    (68, 68, "order:1", TOKEN, 3_600_000, 0),
)
check({int(request[0]) for request in REQUESTS} == set(FIELDS), "every request is a seed")
MEMBERS = Membership(
    tuple(
        Member(NodeId(n), f"{n:032x}", f"10.0.0.{n}:7411", f"10.0.0.{n}:7401", n == 4)
        for n in (1, 2, 4)
    )
)
META = SnapshotMeta(Index(900), Term(7), 10, 20, MEMBERS.encode(), 70_000, bytes(32))
_BEFORE = (
    (2, 1, b"1" * 16, 10_000),
    (2, 1, b"2" * 16, 10_000),
    (6, 1, 2, 0, 1, "order:1", "other", 9_000, 0, None),
    (24, 1, 1, 9, 1, (("cache", 1, 0), ("gpus", 2, 5)), "me", 0, 0, None, ()),
    (24, 1, 2, 1, 1, (("cache", 1, 0),), "other", 9_000, 0, None, ()),
    (24, 1, 2, 2, 1, (("b", 1, 0), ("gpus", 4, 5)), "other", 0, 9_000, None, ()),
)
"""What the table holds when fuzzed requests reach it: holders of each kind, and a waiter."""
_SPLITS = (1, 3, 4_096)


# Framing


class _Receiver(FramedProtocol):
    frame_size_max = 2_048

    def __init__(self) -> None:
        super().__init__()
        self.got: list[bytes] = []
        self.refused: FrameTooLarge | None = None

    def frame_received(self, payload: bytes) -> None:
        self.got.append(payload)

    def frame_refused(self, error: FrameTooLarge) -> None:
        check(self.refused is None, "a frame is refused once")
        self.refused = error
        self.discard_input()


def _frames(data: bytes) -> tuple[bytes, ...]:
    """Split a stream into frames with several read sizes, and check that the payloads agree."""
    found = [_received(data, size) for size in _SPLITS]
    check(found[0][0] == found[1][0] == found[2][0], "the read size does not affect the payloads")
    payloads, refused = found[0]
    if refused is not None:
        raise refused
    whole = b"".join(map(frame, payloads))
    check(data.startswith(whole), "payloads are what was sent")
    return payloads


def _received(data: bytes, size: int) -> tuple[tuple[bytes, ...], FrameTooLarge | None]:
    receiver = _Receiver()
    # Each read is a call, so only short streams are fed byte by byte.
    size = max(size, len(data) // 256)
    for at in range(0, len(data), size):
        part = data[at : at + size]
        receiver.get_buffer(-1)[: len(part)] = part
        receiver.buffer_updated(len(part))
        if receiver.refused is not None:
            break
    return tuple(receiver.got), receiver.refused


def _frame_seeds() -> list[bytes]:
    frames = [frame(pack([request])) for request in REQUESTS]
    return [b"".join(frames), *frames, frame(bytes(2_048)), frame(bytes(2_049)), frame(b"") * 9]


# Client frames


def _request(data: bytes) -> tuple[Any, ...]:
    request: tuple[Any, ...] = unpack(data)
    check_request(request)
    return request


def admitted_of(data: bytes, sessions: Container[int], *, keys: bool = False) -> Frame:
    """Return a frame without its malformed requests, and those of other sessions."""
    found = Frame(data, decode_frame(data, keys=keys))
    found.drop(
        one
        for one in found.requests
        if type(one) is Malformed
        or (OPERATIONS[type(one)].in_session and one.session not in sessions)
    )
    found.repack()
    return found


def _client_frame(data: bytes) -> Frame:
    """Decode and validate a client's frame, and check what a follower would forward."""
    _check_decoded(data, decode_frame(data))
    found = admitted_of(data, {1})
    admitted = [request.fields() for request in (*found.logged, *found.unlogged)]
    check(
        len(admitted) == len(found.requests),
        "each admitted request is either logged or not",
    )
    forwarded = [from_fields(values).fields() for values in unpack(found.payload)]
    check(
        sorted(map(repr, forwarded)) == sorted(map(repr, admitted)),
        "exactly the admitted requests are forwarded",
    )
    return found


def _check_decoded(data: bytes, messages: Sequence[Request | Malformed]) -> None:
    """Check that the typed decoder accepts only what the protocol's own checks accept."""
    try:
        for values, message in zip(unpack(data), messages, strict=True):
            if not isinstance(message, Malformed):
                check_request(values)
                check(from_fields(values).fields() == message.fields(), "both decoders agree")
    except (BadFrame, BadField) as error:
        raise InvariantViolation(f"the typed decoder accepts invalid input: {error}") from error


def _applied(data: bytes) -> Any:
    """Apply the requests that pass admission, from their bytes as every node would."""
    found = admitted_of(data, {1, 2})
    table = LockTable()
    table.apply(1, 0, 0, (("", "", Genesis(0, TOKEN, 60_000), SetVersion(0, max(VERSIONS))),))
    table.apply(2, 0, 0, (("", "host", *map(from_fields, _BEFORE)),))
    groups = table.decode(logged_group(found))
    check(list(groups[0][2:]) == found.logged, "the log holds exactly the admitted commands")
    applied = table.apply(3, 1_000, 1_000, groups)
    for read in found.unlogged:
        if isinstance(read, Get):
            listing.get(table, read.resource)
        elif isinstance(read, Describe):
            listing.describe(table, read)
        elif isinstance(read, List):
            listing.list_page(table, read.by, read.what, read.cursor, read.limit)
    check_snapshot(table)
    return pack_own((applied.answers, applied.effects))


def logged_group(found: Frame) -> bytes:
    """Return a batch that holds the logged requests of one frame."""
    group = array_header(2 + len(found.logged)) + pack("") + pack("host") + found.encode_logged()
    return array_header(1) + group


def check_snapshot(table: LockTable) -> None:
    """Check that a table survives a snapshot."""
    loader, stream = LockTable.loader(), table.begin_snapshot()
    while (chunk := stream.next_chunk()) is not None:
        loader.feed(chunk)
    check(loader.finish().digest() == table.digest(), "a snapshot holds everything")


def _client_seeds() -> list[bytes]:
    names = tuple((f"n{number}", 1, number) for number in range(CLAIMS_MAX))
    widest = (24, 24, 1, 3, 1, names, "me", 0, 0, None, ())
    singles = [pack([request]) for request in (*REQUESTS, widest)]
    return [*singles, pack(REQUESTS), pack(REQUESTS[5:11] * 20)]


# Peer frames


def _peer_seeds() -> list[bytes]:
    term, index = Term(7), Index(900)
    entries = (
        Entry(Index(901), term, EntryKind.NOOP, 10, 20, b""),
        Entry(Index(902), term, EntryKind.BATCH, 11, 21, pack([["", "h", REQUESTS[5]]])),
        Entry(Index(903), term, EntryKind.MEMBERSHIP, 12, 22, MEMBERS.encode()),
    )
    messages: tuple[Message, ...] = (
        RequestVote(term=term, last_log_index=index, last_log_term=term, pre_vote=True),
        RequestVoteResult(term=term, granted=True, asked_term=term),
        AppendEntries(
            term=term, leader_id=NodeId(1), prev_log_index=index, prev_log_term=term, entries=entries,
            leader_commit=index, round=5,
        ),
        AppendEntriesResult(term=term, success=False, match_index=index, conflict_term=term, round=5),
        InstallSnapshot(
            term=term, leader_id=NodeId(1), meta=META, offset=100, data=bytes(50), done=False, round=5
        ),
        InstallSnapshotResult(term=term, meta_index=index, meta_sha256=bytes(32), next_offset=5, round=5),
        TimeoutNow(term=term),
        AppendEntries(
            term=term, leader_id=NodeId(1), prev_log_index=index, prev_log_term=term, entries=(),
            leader_commit=index, round=5, prev_log_wall_us=20,
        ),
        LogLost(term=term, index=index, index_term=term),
    )  # fmt: skip
    return [
        *(peer_messages.encode(message) for message in messages),
        peer_messages.compress(peer_messages.encode(replace(messages[2], entries=entries * 4))),
        peer_messages.encode_forward([(1, "", "h:1", pack([REQUESTS[5]])), (2, "p", "h:2", b"")]),
        peer_messages.encode_forward([(1, "p", "h:1", b"")], peer_messages.FORWARD_LINK),
        peer_messages.encode_forward_result([(1, pack([1, (5, 0, True)]))]),
        peer_messages.encode_forward_closed([1, 2, 3]),
        peer_messages.encode_refusals(TOKEN, [(11, "queue", "p", "h", 7)]),
        peer_messages.encode_memory(1 << 30),
        peer_messages.encode_watches_keys(),
    ]


def _encode_peer(message: Any) -> bytes:
    if not isinstance(message, tuple):
        return peer_messages.encode(message)
    code, items = message
    if code == peer_messages.FORWARD_RESULT:
        items = [(conn_id, pack([0, *messages])) for conn_id, messages in items]
    return pack((code, items))


def _first_seeds() -> list[bytes]:
    cluster, first = cluster_id_of(MEMBERS), MEMBERS.encode()
    return [
        handshake.encode(message)
        for message in (
            handshake.PeerHello(
                1, NodeId(1), "1" * 32, NodeId(2), cluster, first, 60_000, 1, first
            ),
            handshake.HelloAnswer(False, "why", "2" * 32, 1, removed=True),
            handshake.BootstrapTell(NodeId(1), "1" * 32, "", "h:1", "h:2"),
            handshake.BootstrapSet(cluster, first, 60_000),
            handshake.BootstrapSet(cluster, first, 60_000, "refuse_acquires", 7),
            handshake.VersionAsk(),
            handshake.VersionTell(7),
            handshake.PledgeAsk(),
            handshake.PledgeTell("1=h:1", cluster, 7),
            handshake.BootstrapDone(True, ""),
            handshake.ShardAsk(b"report"),
            handshake.ShardTell(b""),
            handshake.AuditAsk(NodeId(1), "1" * 32, NodeId(2), cluster, 0, 7, 0),
            handshake.AuditBlockAsk(NodeId(1), "1" * 32, NodeId(2), cluster, 7, 1, 0),
            handshake.AuditPart(1, 300, b"RLAUDIT1"),
            None,
        )
    ]


def _first(data: bytes) -> handshake.FirstFrame:
    """Decode a first frame, and evaluate it as an empty node does."""
    message = handshake.decode(data)
    me = {"node_id": NodeId(2), "incarnation": f"{2:032x}", "cluster_id": None}
    if isinstance(message, handshake.PeerHello):
        handshake.judge_hello(message, handshake.Callee(NodeId(2), f"{2:032x}", None))
    elif isinstance(message, handshake.BootstrapSet):
        handshake.refuse_first(message.first_membership, message.cluster_id, **me)  # type: ignore[arg-type]
    return message


# HTTP and the configuration


def _http(data: bytes) -> Any:
    body = decoding.parse(data)
    if "serial" in body:
        return bodies.metadata_change(body)
    if "lockToken" in body:
        return bodies.renewal(body) if "ttl" in body else bodies.grant(body, Release)
    order = bodies.acquire_order(body)
    # A valid body must translate to a valid protocol acquire.
    check_request(unpack(pack((int(Op.ACQUIRE_CLAIMS), 1, 1, 0, 1, *order, ()))))
    return order


def _http_seeds() -> list[bytes]:
    full = {
        "resourceId": "order:1", "ttl": 1.5, "clientId": "me", "blocking": True, "timeout": 5,
        "metadata": {"k": "ä"},
    }  # fmt: skip
    grant = {"resourceId": "order:1", "lockToken": TOKEN}
    change = {**grant, "serial": 2, "metadata": {"k": "v"}}
    claims: list[dict[str, Any]] = [
        {"resourceId": "a", "shared": True},
        {"resourceId": "b", "limit": 5, "weight": 2},
    ]
    claiming = [{**one, "clientId": "me", "ttl": 1} for one in (*claims, {"claims": claims})]
    valid = (full, grant, {**grant, "lockToken": str(TOKEN), "ttl": 60}, change, *claiming)
    return [json.dumps(body).encode() for body in valid] + [b'{"resourceId":"\\u00e4"}']


def _query(data: bytes) -> Any:
    text = data.decode("latin-1")
    path, _, query = text.partition("?")
    parameters = queries.query_of(query)
    resource = queries.resource_in_path(path)
    bodies.idempotency_key(path)
    bodies.bearer(path)
    if resource == "watch":
        return queries.watch(parameters, None)
    if parameters.keys() <= {"cursor", "limit", "stale"}:
        return queries.description(resource, parameters), queries.page(parameters)
    return queries.page(parameters)


def _query_seeds() -> list[bytes]:
    return [
        b"order%3A1?prefix=a&limit=10&stale=true",
        b"%C3%A4?owner=b&cursor=c&show=waiters",
        b"watch?prefix=a&after=start",
        b"watch?resource=a&after=" + b"c" * 32 + b":900:2",
    ]


def _config(data: bytes) -> ServerConfig:
    return config_from(parse(data, where="raftlock.toml"))


def _encode_config(config: ServerConfig) -> bytes:
    lines = []
    for setting in SETTINGS:
        value = getattr(config, setting.name)
        # A JSON string is a valid TOML string, except that JSON does not escape DEL.
        text = str(value) if setting.kind is int else json.dumps(str(value), ensure_ascii=False)
        lines.append(f"{setting.name} = {text}".replace("\x7f", "\\u007f"))
    return "\n".join(lines).encode()


def _config_seeds() -> list[bytes]:
    text = example()
    short = "[node]\n" + 'node_id = 1\ndata_dir = "/d"\n'
    bare = [line.removeprefix("# ") for line in text.splitlines() if " = " in line]
    settings = "\n".join(line for line in bare if not line.endswith("."))
    return [text.encode(), short.encode(), settings.encode(), short[7:].encode()]


NESTED_MEMORY = 96 << 20
"""The most that msgpack allocates for a frame of nested array headers without contents: it stops at
a depth of 1,024, and reserves 10,000 values at each level.
"""
_MSGPACK = (
    b"\xc0",
    b"\xc2",
    b"\xc3",
    b"\xca\x7f\x80\x00\x00",
    b"\xcb",
    b"\xd4\x05x",
    b"\xd6\xff\x00\x00\x00\x00",
)
_JSON = (
    b"null",
    b"true",
    b"1e999",
    b"-0",
    b"\\ud800",
    b'"resourceId":',
    b'"ttl":',
    b'"lockToken":',
    b'"claims":',
    b'"weight":',
    b"\xff\xfe",
)
_TOML = (
    b"[[", b"]]", b"'''", b'"""', b"\n", b"1979-05-27", b"07:32:00", b"0x", b"inf", b"\\U0010ffff", b" = ", b"{a=1}",
    b".", b"127.0.0.1:" + b"9" * 5_000,
)  # fmt: skip

WIRE_TARGETS = (
    Target(
        name="frames", seeds=_frame_seeds, run=_frames, refuses=(FrameTooLarge,), steps_flat=200_000
    ),
    Target(
        name="request", seeds=lambda: [pack(request) for request in REQUESTS], run=_request, refuses=(BadFrame, BadField),
        encode=pack, tree="msgpack", tokens=_MSGPACK, memory_flat=NESTED_MEMORY,
    ),
    Target(
        name="client-frame", seeds=_client_seeds, run=_client_frame, refuses=(BadFrame,), tree="msgpack",
        tokens=_MSGPACK, memory_flat=NESTED_MEMORY, steps_per_byte=200,
    ),
    Target(
        name="apply", seeds=_client_seeds, run=_applied, refuses=(BadFrame,), tree="msgpack", memory_flat=NESTED_MEMORY,
        steps_per_byte=400, steps_flat=400_000, memory_per_byte=400,
    ),
    Target(
        name="peer-first", seeds=_first_seeds, run=_first, refuses=(BadFrame,), encode=handshake.encode, tree="msgpack",
        tokens=_MSGPACK, memory_flat=1 << 20,
    ),
    Target(
        name="peer-message", seeds=_peer_seeds, run=peer_messages.decode, refuses=(BadFrame,), encode=_encode_peer,
        tree="msgpack", tokens=_MSGPACK, memory_flat=NESTED_MEMORY,
    ),
    Target(
        name="membership", seeds=lambda: [MEMBERS.encode(), pack([])], run=decode_membership, refuses=(BadFrame,),
        encode=Membership.encode, tree="msgpack", tokens=_MSGPACK, memory_flat=NESTED_MEMORY,
    ),
    Target(
        name="http-body", seeds=_http_seeds, run=_http, refuses=(Problem,), tree="json", tokens=_JSON
    ),
    Target(
        name="http-query", seeds=_query_seeds, run=_query, refuses=(Problem,),
        tokens=(b"%", b"%ff", b"&", b"limit=", b"stale=", b"show=", b"after=", b"Bearer "),
    ),
    Target(
        name="config", seeds=_config_seeds, run=_config, refuses=(ConfigError,), encode=_encode_config, tokens=_TOML,
        steps_per_byte=400, memory_per_byte=1_000,
    ),
)  # fmt: skip
