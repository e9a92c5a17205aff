"""Encoding of the messages between members: Raft's RPCs, and client traffic that followers forward.

Each message is a msgpack array that starts with a code. A link carries them only after a successful
hello, and is closed at the first frame that does not decode.
"""

from compression import zstd
from typing import Annotated, Any, NamedTuple, get_args

from msgspec import Meta, MsgspecError
from msgspec.msgpack import Decoder
from msgspec.structs import astuple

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
from raftlock_wire.codec import array_header, unpack
from raftlock_wire.entry import Entry, EntryKind, SnapshotMeta
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NO_INDEX, NodeId
from raftlock_wire.limits import (
    LEADER_PREFERENCES,
    MEMBERS_MAX,
    NUMBER_MAX,
    REFUSAL_NAME_MAX,
    REFUSALS_REPORTED_MAX,
)
from raftlock_wire.membership import decode_membership
from raftlock_wire.own import pack_own
from raftlock_wire.status import Status

REQUEST_VOTE = 1
REQUEST_VOTE_RESULT = 2
APPEND_ENTRIES = 3
APPEND_ENTRIES_RESULT = 4
"""[4, term, success, match_index, conflict_term, index, round]

`index` is applied_index on success and conflict_index otherwise.
"""
INSTALL_SNAPSHOT = 5
INSTALL_SNAPSHOT_RESULT = 6
TIMEOUT_NOW = 7
PROBE = 8
"""The fields of APPEND_ENTRIES, then prev_log_wall_us."""
LOG_LOST = 9
COMPRESSED = 10
"""[10, bytes]: an APPEND_ENTRIES or a PROBE, as one Zstandard frame that states its size"""
COMPRESSED_SINCE = 12
"""Builds that support this state machine version understand COMPRESSED."""
COMPRESS_SIZE_MIN = 384
"""A smaller message saves less than a tenth of its bytes."""
COMPRESS_SIZE_MAX = 1 << 20
FORWARD = 16
"""[16, [[conn_id, principal, address, frame], ...]]: client requests, forwarded at most once (R7)"""
FORWARD_RESULT = 17
"""[17, [[conn_id, payload], ...]]: frames for those clients, validated on arrival, before any turn"""
FORWARD_CLOSED = 18
"""[18, [conn_id, ...]]: client connections that have closed"""
REFUSALS = 19
"""[19, [[since_us, [[status, reason, principal, address, count], ...]]]]: a follower's refusal counts"""
MEMORY = 20
"""[20, [bytes]]: the sender's memory limit, sent after each hello"""
WATCHES_KEYS = 21
"""[21, []]: the sender has watches of keys."""
TRANSFER_STATE = 22
"""[17, [[0, [0, [0, 22, *TransferState]]]]]: the sender's part in leadership transfers

It travels as an event for connection 0, which never exists.
"""
CONFIRMED = 23
"""[23, []]: the sender knows that its shard has not been replaced"""
CONFIRMED_SINCE = 11
"""Builds that support this state machine version understand CONFIRMED."""
AUDIT_NEEDS = 24
"""[24, [node_id, ...]]: the members that may have audit records that the sender lacks"""
AUDIT_NEEDS_SINCE = 11
"""Builds that support this state machine version understand AUDIT_NEEDS, and serve audit blocks."""
FORWARD_LINK = 25
"""The same as FORWARD, for the frames of gateways' links."""

type Forwarded = tuple[int, tuple[Any, ...]]
"""(code, items) for FORWARD and higher codes. FORWARD_RESULT's items are (conn_id, messages)."""
type Refused = tuple[int, str, str, str, int]
"""(status, reason, principal, address, count)"""


class TransferState(NamedTuple):
    """What a member says about leadership transfers."""

    preference: int = LEADER_PREFERENCES.index("neutral")
    available: bool = True
    """Whether it could serve as the leader."""
    pause: int = 0
    """From a leader: the pause during which all nodes should hold new requests, or 0."""
    drained_pause: int = 0
    """From a follower: the leader's pause, once all forwarded requests are answered."""
    chosen_term: int = 0
    """The term whose leader an administrator has chosen through this member, or 0."""


_ITEMS_MAX = 1 << 20
"""The longest array accepted. A decoder allocates as much as an array's header announces."""

# Raft does arithmetic on these fields. A value of the wrong type would crash the node. A term too
# large to encode would be persisted, and then crash it after every restart.
_N = Annotated[int, Meta(ge=0, le=NUMBER_MAX)]
_MANY = Meta(max_length=_ITEMS_MAX)
_Entries = Annotated[tuple[tuple[_N, EntryKind, _N, _N, bytes], ...], _MANY]
_Meta = tuple[_N, _N, _N, _N, bytes, _N, bytes]
# Refusal counts are logged verbatim, so a value that readers cannot decode would be permanent.
_Status = Annotated[int, Meta(ge=0, lt=len(Status))]
_Name = Annotated[str, Meta(max_length=REFUSAL_NAME_MAX)]
_Refusals = Annotated[
    tuple[tuple[_Status, _Name, _Name, _Name, _N], ...], Meta(max_length=REFUSALS_REPORTED_MAX)
]
_SHAPES: dict[int, Any] = {
    REQUEST_VOTE: tuple[int, _N, _N, _N, bool, bool],
    REQUEST_VOTE_RESULT: tuple[int, _N, bool, bool, _N],
    APPEND_ENTRIES: tuple[int, _N, _N, _N, _N, _Entries, _N, _N],
    APPEND_ENTRIES_RESULT: tuple[int, _N, bool, _N, _N, _N, _N],
    INSTALL_SNAPSHOT: tuple[int, _N, _N, _Meta, _N, bytes, bool, _N],
    INSTALL_SNAPSHOT_RESULT: tuple[int, _N, _N, bytes, _N, _N],
    TIMEOUT_NOW: tuple[int, _N],
    PROBE: tuple[int, _N, _N, _N, _N, _Entries, _N, _N, _N],
    LOG_LOST: tuple[int, _N, _N, _N],
    COMPRESSED: tuple[int, bytes],
    AUDIT_NEEDS: tuple[int, Annotated[tuple[_N, ...], Meta(max_length=MEMBERS_MAX)]],
    FORWARD: tuple[int, Annotated[tuple[tuple[_N, str, str, bytes], ...], _MANY]],
    FORWARD_LINK: tuple[int, Annotated[tuple[tuple[_N, str, str, bytes], ...], _MANY]],
    FORWARD_RESULT: tuple[int, Annotated[tuple[tuple[_N, bytes], ...], _MANY]],
    FORWARD_CLOSED: tuple[int, Annotated[tuple[_N, ...], _MANY]],
    REFUSALS: tuple[int, Annotated[tuple[tuple[_N, _Refusals], ...], _MANY]],
    MEMORY: tuple[int, tuple[_N]],
    WATCHES_KEYS: tuple[int, tuple[()]],
    CONFIRMED: tuple[int, tuple[()]],
}
_DECODERS = {
    array_header(len(get_args(shape))) + pack_own(code): Decoder(shape).decode
    for code, shape in _SHAPES.items()
}
"""Keyed by a payload's first two bytes. Members always use the shortest encoding of both."""
_KINDS: dict[int, type[Message]] = {
    REQUEST_VOTE: RequestVote,
    REQUEST_VOTE_RESULT: RequestVoteResult,
    INSTALL_SNAPSHOT: InstallSnapshot,
    INSTALL_SNAPSHOT_RESULT: InstallSnapshotResult,
    TIMEOUT_NOW: TimeoutNow,
    LOG_LOST: LogLost,
}
"""Messages whose fields follow the code unchanged."""
_CODES = {kind: code for code, kind in _KINDS.items()}
_COMPRESSOR = zstd.ZstdCompressor(level=1)
"""Shared to reuse its memory. Every call ends a frame, so no message refers to an earlier one."""


def encode(message: Message) -> bytes:
    """Encode a Raft message."""
    if isinstance(message, AppendEntries):
        return _encode_append(message)
    if isinstance(message, AppendEntriesResult):
        return _encode_result(message)
    return pack_own((_CODES[type(message)], *astuple(message)))


def compress(payload: bytes) -> bytes:
    """Return an encoded AppendEntries as COMPRESSED, or unchanged if it is too large or does not shrink."""
    if len(payload) > COMPRESS_SIZE_MAX:
        return payload
    compressed = pack_own((COMPRESSED, _COMPRESSOR.compress(payload, _COMPRESSOR.FLUSH_FRAME)))
    return min(payload, compressed, key=len)


def encode_forward(frames: list[tuple[int, str, str, bytes]], code: int = FORWARD) -> bytes:
    """Encode client frames that a follower forwards to the leader."""
    return pack_own((code, frames))


def encode_forward_result(results: list[tuple[int, bytes]]) -> bytes:
    """Encode answers and events for a follower's client connections."""
    return pack_own((FORWARD_RESULT, results))


def encode_forward_closed(conn_ids: list[int]) -> bytes:
    """Encode a follower's notice that client connections have closed."""
    return pack_own((FORWARD_CLOSED, conn_ids))


def encode_refusals(since_us: int, items: list[Refused]) -> bytes:
    """Encode a follower's refusal counts for the leader."""
    return pack_own((REFUSALS, ((since_us, items),)))


def encode_audit_needs(members: list[NodeId]) -> bytes:
    """Encode whose audit records this node may still need."""
    return pack_own((AUDIT_NEEDS, members))


def encode_memory(size: int) -> bytes:
    """Encode this node's memory limit, in bytes."""
    return pack_own((MEMORY, (size,)))


def encode_watches_keys() -> bytes:
    """Encode a follower's request to be told of commits at once."""
    return pack_own((WATCHES_KEYS, ()))


def encode_confirmed() -> bytes:
    """Encode this node's word that its shard is confirmed."""
    return pack_own((CONFIRMED, ()))


def encode_transfer_state(state: TransferState) -> bytes:
    """Encode this node's transfer state."""
    return encode_forward_result([(0, pack_own((0, (0, TRANSFER_STATE, *state))))])


def decode(payload: bytes) -> Message | Forwarded:
    """Decode a peer's frame. Raise BadFrame if it is not a valid message."""
    decoder = _DECODERS.get(payload[:2])
    if decoder is None:
        raise BadFrame(f"unknown peer message: it begins with {payload[:2]!r}")
    try:
        code, *fields = decoder(payload)
    except (MsgspecError, UnicodeDecodeError) as error:
        raise BadFrame(f"peer message {payload[1]} has invalid fields: {error}") from error
    if code in (APPEND_ENTRIES, PROBE):
        return _decode_append(fields)
    if code == APPEND_ENTRIES_RESULT:
        return _decode_result(fields)
    if code == COMPRESSED:
        return decode(_decompress(fields[0]))
    if code == FORWARD_RESULT:
        results = tuple([(conn_id, _messages(frame)) for conn_id, frame in fields[0]])
        match results:
            case [(0, [(0, kind_code, *values)])] if kind_code == TRANSFER_STATE:
                return (TRANSFER_STATE, _transfer_state(values))
        return (code, results)
    if code not in _KINDS:
        return (code, fields[0])
    kind = _KINDS[code]
    named = dict(zip(kind.__struct_fields__, fields, strict=True))
    if kind is InstallSnapshot:
        named["meta"] = meta = SnapshotMeta(*named["meta"])
        decode_membership(meta.membership)
    return kind(**named)


def _decompress(data: bytes) -> bytes:
    decompressor = zstd.ZstdDecompressor()
    try:
        size = zstd.get_frame_info(data).decompressed_size
        if size is None or size > COMPRESS_SIZE_MAX:
            raise BadFrame(f"a compressed message must state a size of at most {COMPRESS_SIZE_MAX}")
        payload = decompressor.decompress(data, size + 1)
    except zstd.ZstdError as error:
        raise BadFrame(f"a compressed message is corrupt: {error}") from error
    if not decompressor.eof or decompressor.unused_data:
        raise BadFrame("a compressed message is not one whole frame")
    if len(payload) < 2 or payload[1] not in (APPEND_ENTRIES, PROBE):
        raise BadFrame("only entries may be compressed")
    return payload


def _transfer_state(values: list[Any]) -> TransferState:
    """Ignore the fields that a newer build appends."""
    known = values[: len(TransferState._fields)]
    if list(map(type, known)) != list(map(type, TransferState())):
        raise BadFrame("a transfer state has invalid fields")
    return TransferState(*known)


def _messages(payload: bytes) -> tuple[Any, ...]:
    """Return the answers and events in a client frame, without the leading leader id."""
    found = unpack(payload, array_count_max=_ITEMS_MAX)
    if type(found) is not tuple or not found:
        raise BadFrame("a forwarded result is not a valid frame")
    for message in found[1:]:
        # Routing needs the first three fields: [request_id, status, final, ...] or [0, event,
        # session, ...].
        fits = type(message) is tuple and len(message) > 2 and isinstance(message[2], int)
        if not fits or type(message[0]) is not int or type(message[1]) is not int:
            raise BadFrame("a forwarded result is neither an answer nor an event")
    return found[1:]


def _encode_append(message: AppendEntries) -> bytes:
    # An entry's index follows from prev_log_index: it is not sent.
    entries = [entry[1:] for entry in message.entries]
    fields = (
        message.term,
        message.leader_id,
        message.prev_log_index,
        message.prev_log_term,
        entries,
        message.leader_commit,
        message.round,
    )
    if message.prev_log_wall_us is None:
        return pack_own((APPEND_ENTRIES, *fields))
    return pack_own((PROBE, *fields, message.prev_log_wall_us))


def _decode_append(fields: list[Any]) -> AppendEntries:
    term, leader_id, prev_log_index, prev_log_term, sent, leader_commit, round_, *probe = fields
    entries: list[Entry] = []
    for rest in sent:
        entry = Entry(prev_log_index + len(entries) + 1, *rest)
        if entry.kind is EntryKind.MEMBERSHIP:
            decode_membership(entry.data)
        entries.append(entry)
    return AppendEntries(
        term=term,
        leader_id=leader_id,
        prev_log_index=prev_log_index,
        prev_log_term=prev_log_term,
        entries=tuple(entries),
        leader_commit=leader_commit,
        round=round_,
        prev_log_wall_us=probe[0] if probe else None,
    )


def _encode_result(result: AppendEntriesResult) -> bytes:
    index = result.applied_index if result.success else result.conflict_index
    fields = result.term, result.success, result.match_index, result.conflict_term, index
    return pack_own((APPEND_ENTRIES_RESULT, *fields, result.round))


def _decode_result(fields: list[Any]) -> AppendEntriesResult:
    term, success, match_index, conflict_term, index, round_ = fields
    return AppendEntriesResult(
        term=term,
        success=success,
        match_index=match_index,
        conflict_term=conflict_term,
        conflict_index=NO_INDEX if success else index,
        round=round_,
        applied_index=index if success else NO_INDEX,
    )
