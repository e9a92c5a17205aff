"""The door: what a client's frame holds, whether it is well formed, and which way each request goes.

It owns the checks that need no table. It must not know who leads or what is in the log.
"""

from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Any

from raftlock.replica.admission.authorization import Rights, denied
from raftlock.replica.leases.repeats import is_repeat, with_repeats
from raftlock_wire import limits
from raftlock_wire.codec import array_body_offset, array_count, array_header, split_array, unpack
from raftlock_wire.errors import BadField, BadFrame
from raftlock_wire.messages import Op, check_request
from raftlock_wire.status import Status

type Request = tuple[Any, ...]
type Answer = tuple[Any, ...]

LOGGED = frozenset(
    {
        Op.OPEN_SESSION,
        Op.CLOSE_SESSION,
        Op.ACQUIRE,
        Op.CANCEL,
        Op.CHANGE_TTL,
        Op.RELEASE,
        Op.FORCE_RELEASE,
    }
)
"""Requests whose bytes go into the log as they are."""

ORDINARY = frozenset({Op.OPEN_SESSION, Op.ACQUIRE, Op.GET, Op.LIST})
"""Requests of the ordinary budget (decision 16); all others are of the reserved one."""

NAMES_SESSION = frozenset({Op.ACQUIRE, Op.CANCEL, Op.KEEP_ALIVE, Op.CLOSE_SESSION})
"""Requests for which the session must be attached on the connection."""

AUDIT_FULL = "audit"
"""Why acquires are refused while the audit's limit is reached and the store lacks what would have to go."""
AUDIT_RETRY_MS = 1_000

FRAME_WORK = 16
REQUEST_WORK = 2
_OTHER_WORK = 12
_LEASES_A_UNIT = 4
"""A renewal counts an eighth of an acquire. It is that much less work for the cluster, and who has no turn for it loses a lock."""
_PAGE_WORK = 500
"""A page of a list, which may have LIST_PAGE_MAX rows."""
_ACQUIRE = int(Op.ACQUIRE)
_RELEASE = int(Op.RELEASE)
_PLAIN = (_ACQUIRE, _RELEASE)
CHARACTER_SIZE_MAX = 4
"""Limits are in bytes of UTF-8, and it is quicker to count characters."""
_HEADER_SIZE_MAX = 3
"""Of a text or a map of metadata, in msgpack."""


@dataclass(slots=True)
class ClassifiedFrame:
    """One frame's requests, sorted out."""

    body: bytes
    """The encodings of `logged`, one after the other, as the client sent them (decision 2)."""
    logged: tuple[Request, ...]
    ordinary: int
    """How many of `logged` are of the ordinary budget."""
    others: list[Request]
    """Well-formed requests that do not go to the log as they are."""
    refused: list[Answer]
    """Answers to what was not let in."""
    plain: bool
    """Whether the frame holds nothing but acquires and releases."""
    session: int
    """The session of the acquires; 0 if there is none, -1 if there are several."""
    passed: bytes
    """The frame less what was refused: what a follower forwards, the client's own bytes."""


def decode_frame(payload: bytes, known: Collection[bytes] = ()) -> tuple[Any, ...]:
    """Decode a client's frame. Raise BadFrame unless it is an array of 1 to FRAME_MESSAGES_MAX messages.

    `known`: encodings of the leases of renew requests that were well formed. They need not be decoded again.
    """
    requests = (known and with_repeats(payload, known)) or unpack(payload)
    if type(requests) is not tuple or not 1 <= len(requests) <= limits.FRAME_MESSAGES_MAX:
        raise BadFrame(f"not an array of 1 to {limits.FRAME_MESSAGES_MAX} messages")
    return requests


def sort_out(
    payload: bytes,
    requests: tuple[Any, ...],
    attached: set[int] | None,
    ordinary_room: int,
    reason: str,
) -> ClassifiedFrame:
    """Check and sort the requests of a frame. `attached` is None for what a member forwards: it has checked.

    Beyond `ordinary_room` requests of the ordinary budget are refused for `reason`, before they are appended; for
    `AUDIT_FULL` every acquire is.
    """
    skimmed = _skim(requests, attached)
    if skimmed is not None:
        session, acquires, others = skimmed
        # Reads need room too, though they take none.
        fits = acquires + bool(others) <= (0 if reason == AUDIT_FULL else ordinary_room)
        if fits and not others:
            body = payload[array_body_offset(payload) :]
            return ClassifiedFrame(body, requests, acquires, [], [], True, session, payload)
        if fits and _may_pass(others, requests, attached):
            kept = [at for at, request in enumerate(requests) if request[0] in _PLAIN]
            logged = tuple(map(requests.__getitem__, kept))
            body = _encodings(payload, kept)
            return ClassifiedFrame(body, logged, acquires, others, [], False, session, payload)
    return _sort_slowly(payload, requests, attached, ordinary_room, reason)


def sort_again(
    sorted_: ClassifiedFrame, attached: set[int], ordinary_room: int, reason: str
) -> ClassifiedFrame:
    """Sort out a frame that has waited: there may be less room than there was."""
    requests = decode_frame(sorted_.passed)
    return sort_out(sorted_.passed, requests, attached, ordinary_room, reason)


def _skim(
    requests: tuple[Any, ...], attached: set[int] | None
) -> tuple[int, int, list[Any]] | None:
    """Return (session, acquires, the unlogged requests) if all that is logged are well-formed short acquires and releases.

    Nearly all load is these two, so their checks stand here in line: 0.45 us a request instead of 1.3 us through
    `check_request` (bench: throughput, pipelined). What is not accepted here is looked at again with every care.
    """
    last = acquires = 0
    others: list[Any] = []
    try:
        for request in requests:
            code = request[0]
            if code == _RELEASE:
                _, request_id, resource, token = request
                if not (
                    type(code) is int
                    and type(request_id) is int
                    and type(resource) is str
                    and type(token) is int
                    and 0 < request_id <= 9007199254740991
                    and 0 < len(resource) <= 128
                    and 0 < token <= 9007199254740991
                ):
                    return None
            elif code == _ACQUIRE:
                _, request_id, session, slot, n, resource, owner, ttl_ms, wait_ms, metadata = (
                    request
                )
                if not (
                    type(code) is int
                    and type(request_id) is int
                    and type(session) is int
                    and type(slot) is int
                    and type(n) is int
                    and type(resource) is str
                    and type(owner) is str
                    and type(ttl_ms) is int
                    and type(wait_ms) is int
                    and (metadata is None or _is_small(metadata))
                    and 0 < request_id <= 9007199254740991
                    and 0 <= slot < 4096
                    and 0 < n <= 9007199254740991
                    and 0 < len(resource) <= 128
                    and 0 < len(owner) <= 64
                    and (ttl_ms == 0 or 100 <= ttl_ms <= 86400000)
                    and 0 <= wait_ms <= 86400000
                ):
                    return None
                # 0 is what `last` begins with, and no session.
                if session != last or not session:
                    if last or not 0 < session <= 9007199254740991:
                        return None
                    if attached is not None and session not in attached:
                        return None
                    last = session
                acquires += 1
            elif code in LOGGED:
                return None
            else:
                others.append(request)
    except TypeError, ValueError, LookupError:
        # Not an array, or not as long as it should be: LookupError is also the KeyError of a map.
        return None
    return last, acquires, others


def _is_small(metadata: Any) -> bool:
    """Return whether it is a map of text to text that is within its limit whatever its characters are."""
    if type(metadata) is not dict:
        return False
    size = _HEADER_SIZE_MAX
    for key, text in metadata.items():
        if type(key) is not str or type(text) is not str:
            return False
        size += 2 * _HEADER_SIZE_MAX + CHARACTER_SIZE_MAX * (len(key) + len(text))
    return size <= limits.METADATA_SIZE_MAX


def _may_pass(others: list[Any], requests: tuple[Any, ...], attached: set[int] | None) -> bool:
    """Return whether nothing is wrong with the unlogged ones among these requests.

    A client sends its renewals and reads in one frame with its acquires, and these should not be slow for that.
    `others` may hold anything yet: as a list of Request, the compiled build would raise TypeError for a text in it.
    """
    try:
        for request in others:
            if not is_repeat(request):
                check_request(request)
            _check_attached(request, attached)
    except BadField:
        return False
    return len({request[1] for request in requests}) == len(requests)


def _check_attached(request: Request, attached: set[int] | None) -> None:
    if attached is not None and request[0] in NAMES_SESSION and request[2] not in attached:
        raise BadField("session", f"{request[2]} is not attached on this connection")


def _sort_slowly(
    payload: bytes,
    requests: tuple[Any, ...],
    attached: set[int] | None,
    ordinary_room: int,
    reason: str,
) -> ClassifiedFrame:
    kept: list[int] = []
    passed: list[int] = []
    logged: list[Request] = []
    others: list[Request] = []
    refused: list[Answer] = []
    ordinary = 0
    session = 0
    # What is answered here is taken out by its id: two of one would go out together, and one of them without an answer.
    mixed = any(not (type(r) is tuple and r and r[0] in _PLAIN) for r in requests)
    ids: set[int] = set()
    for position, request in enumerate(requests):
        try:
            if not is_repeat(request):
                check_request(request)
            if mixed and request[1] in ids:
                raise BadField(
                    "request_id", f"{request[1]} is already the id of another request in this frame"
                )
            ids.add(request[1])
            code = request[0]
            _check_attached(request, attached)
        except BadField as error:
            refused.append(
                (_request_id(request), int(Status.BAD_REQUEST), False, error.field, error.problem)
            )
            continue
        if code == _ACQUIRE and reason == AUDIT_FULL:
            refused.append(overloaded(request, reason, AUDIT_RETRY_MS))
            continue
        if code in ORDINARY:
            # A full disk stops no read.
            if ordinary >= ordinary_room and (reason != "disk" or code in LOGGED):
                refused.append(overloaded(request, "queue" if reason == AUDIT_FULL else reason))
                continue
            ordinary += code in LOGGED
        passed.append(position)
        if code in LOGGED:
            kept.append(position)
            logged.append(request)
            if code == _ACQUIRE:
                session = request[2] if session in (0, request[2]) else -1
        else:
            others.append(request)
    plain = not others and all(request[0] in _PLAIN for request in logged)
    frame = array_header(len(passed)) + _encodings(payload, passed) if refused else payload
    body = _encodings(payload, kept)
    return ClassifiedFrame(body, tuple(logged), ordinary, others, refused, plain, session, frame)


def _encodings(payload: bytes, positions: list[int]) -> bytes:
    """Return the bytes of these requests of a frame. To split it takes a walk over every lease that it renews."""
    if not positions:
        return b""
    if len(positions) == array_count(payload):
        return payload[array_body_offset(payload) :]
    return b"".join(map(split_array(payload).__getitem__, positions))


def nothing(refused: list[Answer]) -> ClassifiedFrame:
    """Return a sorted frame of which no request is left."""
    return ClassifiedFrame(b"", (), 0, [], refused, True, 0, b"\x90")


def without(
    sorted_: ClassifiedFrame, request_ids: set[int], refused: list[Answer]
) -> ClassifiedFrame:
    """Take the requests with these ids out of a sorted frame; `refused` are answers to add."""
    requests = decode_frame(sorted_.passed)
    parts = [
        p
        for p, r in zip(split_array(sorted_.passed), requests, strict=True)
        if r[1] not in request_ids
    ]
    if not parts:
        return nothing([*sorted_.refused, *refused])
    payload = array_header(len(parts)) + b"".join(parts)
    rest = _sort_slowly(payload, decode_frame(payload), None, len(parts), "")
    return replace(rest, refused=[*sorted_.refused, *refused])


def without_denied(
    sorted_: ClassifiedFrame, rights: Rights, attached: Collection[int], *, named: bool
) -> ClassifiedFrame:
    """Refuse what the access file does not let a client ask; who is not `named` may have a name to say."""
    if sorted_.plain and rights.locks_all:
        return sorted_
    requests = (*sorted_.logged, *sorted_.others)
    why: dict[int, str] = {}
    for request in requests:
        # Of two with one id both are refused if one is: they are taken out by it.
        why[request[1]] = why.get(request[1]) or denied(request, rights, attached, named=named)
    status = int(Status.FORBIDDEN if named else Status.UNAUTHENTICATED)
    refused = [(r[1], status, False, why[r[1]]) for r in requests if why[r[1]]]
    return without(sorted_, {answer[0] for answer in refused}, refused) if refused else sorted_


def without_pages(sorted_: ClassifiedFrame, left: int) -> tuple[ClassifiedFrame, int]:
    """Refuse the pages of lists beyond `left`. Return what is left then."""
    excess = []
    for request in sorted_.others:
        if request[0] == Op.LIST:
            if left:
                left -= 1
            else:
                excess.append(request)
    if not excess:
        return sorted_, left
    refused = [overloaded(request, "queue") for request in excess]
    return without(sorted_, {request[1] for request in excess}, refused), left


def work(requests: tuple[Request, ...], others: list[Request]) -> int:
    """Return what a frame costs this node, in units of about a microsecond; `others` are those that are not logged."""
    total = FRAME_WORK + REQUEST_WORK * len(requests)
    for request in others:
        total += _OTHER_WORK
        if request[0] == Op.RENEW:
            total += len(request[2]) // _LEASES_A_UNIT
        elif request[0] == Op.LIST:
            total += _PAGE_WORK
    return total


def overloaded(request: Any, reason: str, retry_after_ms: int = 50) -> Answer:
    """Return the answer of a request that this attempt could not take (R4: it was not appended)."""
    return (_request_id(request), int(Status.OVERLOADED), False, retry_after_ms, reason)


def no_quorum(request: Request, why: str) -> Answer:
    """Return the answer of a request that was not appended because nobody could take it."""
    return (_request_id(request), int(Status.NO_QUORUM), False, why)


def unknown(request_id: int) -> Answer:
    """Return the answer of a request that may or may not take effect (R4)."""
    return (request_id, int(Status.UNKNOWN), False)


def _request_id(request: Any) -> int:
    """Return the id to answer to: 0 where the request has none that could be read."""
    if (
        type(request) is tuple
        and len(request) > 1
        and type(request[1]) is int
        and 0 < request[1] <= limits.NUMBER_MAX
    ):
        return int(request[1])
    return 0
