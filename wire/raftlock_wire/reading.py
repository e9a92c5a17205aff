"""Turns what a server sends into the typed records of `answers`.

An answer does not name its type, which follows from the request's code and the answer's status.
Elements that a newer server appends are ignored. Anything malformed raises BadFrame.

`ANSWERS` and `EVENTS` are open: `keys`, `top` and `watching` add their own records when they are imported,
so that a client that only takes locks loads none.
"""

from collections.abc import Callable, Sequence
from typing import Any

from msgspec import convert
from msgspec.structs import astuple

from raftlock_wire import answers
from raftlock_wire.answers import Answer, Pushed, Record
from raftlock_wire.codec import unpack
from raftlock_wire.cycles import Wait
from raftlock_wire.errors import BadFrame
from raftlock_wire.limits import FRAME_MESSAGES_MAX
from raftlock_wire.messages import Event, Op
from raftlock_wire.shards import ShardMap, ShardRoute
from raftlock_wire.status import Status

type Array = Sequence[Any]
"""A decoded message or a part of one, whose elements have no names yet."""
type Reader = Callable[[Array], Any]
"""Returns the record of an array. If it is malformed, it raises one of `_MALFORMED`."""

ARRAY_COUNT_MAX = 1 << 20
"""Of an array in a frame from a node that has accepted the hello."""
_MALFORMED = (ValueError, TypeError, LookupError)


class OtherAnswer(Answer, kw_only=True):
    """An answer whose status has no record, such as a newer server's."""

    details: tuple[Any, ...]


def read_frame(payload: bytes, *, trusted: bool = True) -> tuple[int, list[Array]]:
    """Return the leader's id and the messages of a server's frame."""
    count_max = ARRAY_COUNT_MAX if trusted else FRAME_MESSAGES_MAX + 1
    match unpack(payload, array_count_max=count_max):
        case [int() as leader_id, *messages]:
            return leader_id, messages
    raise BadFrame("a server's frame begins with the leader's id")


def id_of(message: Array) -> int:
    """Return the id of the request that a message answers, or 0 for an event."""
    match message:
        case [int() as request_id, *_]:
            return request_id
    raise BadFrame("a server's message begins with a request id")


def read_answer(code: int, array: Array) -> Answer:
    """Return the record of an answer to a request with this code."""
    try:
        # `final` has a default in the records, but is never optional on the wire.
        status, _ = array[1], array[2]
        read = ANSWERS.get(code, _ANY).get(status) or _ANY.get(status, _other)
        answer: Answer = read(array)
    except _MALFORMED as error:
        raise BadFrame(f"malformed answer to a request with code {code}: {error}") from error
    return answer


def read_event(array: Array) -> Pushed:
    """Return the record of an event. An unknown one is a plain `Pushed`."""
    try:
        event: Pushed = EVENTS.get(array[1], _unknown_event)(array)
    except _MALFORMED as error:
        raise BadFrame(f"malformed event: {error}") from error
    return event


def details_of(answer: Answer) -> tuple[Any, ...]:
    """Return the elements of an answer that follow `final`."""
    return answer.details if isinstance(answer, OtherAnswer) else astuple(answer)[3:]


def shard_map(welcome: answers.Welcome) -> ShardMap | None:
    """Return the set of the node that accepted a hello, or None if its cluster is not sharded."""
    return welcome.shards if isinstance(welcome, answers.ShardWelcome) else None


# Readers


def record(kind: type[Record]) -> Reader:
    """Return the reader of a record whose types describe all of it."""
    return lambda array: convert(array, kind)


def either(longer: type[Record], shorter: type[Record], read: Reader | None = None) -> Reader:
    """Return the reader of a record with optional elements. `read` is that of `longer`, if special."""
    count, read_longer = len(longer.__struct_fields__), read or record(longer)

    def read_either(array: Array) -> Any:
        return read_longer(array) if len(array) >= count else convert(array, shorter)

    return read_either


def listing(kind: type[Record], field: str, read_item: Reader, count_min: int = 0) -> Reader:
    """Return the reader of a record with a list whose items need a reader of their own."""
    position = kind.__struct_fields__.index(field)

    def read(array: Array) -> Any:
        items = convert(array[position], list)
        if len(items) < count_min:
            raise ValueError(f"{field} has fewer than {count_min} items")
        found = convert((*array[:position], (), *array[position + 1 :]), kind)
        setattr(found, field, [*map(read_item, items)])
        return found

    return read


def row(kind: Any, count: int) -> Reader:
    """Return the reader of a tuple of `count` elements, which by itself would refuse more."""

    def read(array: Array) -> Any:
        if len(array) < count:
            raise ValueError(f"{kind.__name__} has {count} elements, not {len(array)}")
        return convert(array[:count], kind)

    return read


def _other(array: Array) -> OtherAnswer:
    return convert((*array[:3], array[3:]), OtherAnswer)


def _shard_welcome(array: Array) -> answers.ShardWelcome:
    *welcome, (set_id, shard, routes, *_) = array[: len(answers.ShardWelcome.__struct_fields__)]
    if not 0 <= shard < len(routes):
        raise ValueError(f"there is no route to the node's own shard, {shard}")
    routes = [route[: len(ShardRoute._fields)] for route in routes]
    return convert((*welcome, (set_id, shard, routes)), answers.ShardWelcome)


def _lease(item: Array) -> Any:
    return _LEASES.get(item[0], _unknown_lease)(item)


_unknown_event, _unknown_lease = record(Pushed), record(answers.LeaseAnswer)
_wait = row(Wait, len(Wait._fields))
_LEASES: dict[int, Reader] = {
    Status.OK: record(answers.LeaseState),
    Status.ENDING: either(answers.LeaseEnding, answers.LeaseState),
    Status.NOT_HELD: either(answers.LeaseForcedOut, answers.LeaseNotHeld),
    Status.FORBIDDEN: record(answers.LeaseForbidden),
}
_ANY: dict[int, Reader] = {
    Status.OK: record(Answer),
    Status.NOT_HELD: either(answers.ForcedOut, answers.NotHeld),
    Status.SESSION_EXPIRED: record(answers.SessionExpired),
    Status.NO_QUORUM: record(answers.NoQuorum),
    Status.UNKNOWN: record(answers.Unknown),
    Status.OVERLOADED: either(answers.RateLimited, answers.Overloaded),
    Status.QUOTA_EXCEEDED: record(answers.QuotaExceeded),
    Status.UNAUTHENTICATED: record(answers.Forbidden),
    Status.FORBIDDEN: record(answers.Forbidden),
    Status.BAD_REQUEST: record(answers.BadRequest),
    Status.UNSUPPORTED_VERSION: record(answers.UnsupportedVersion),
    Status.REFUSED: record(answers.Refused),
}
"""The answers to any request, unless it has its own for that status."""


def _ok(kind: type[Answer], *others: Status) -> dict[int, Reader]:
    return dict.fromkeys((Status.OK, *others), record(kind))


_ACQUIRE: dict[int, Reader] = {
    Status.OK: record(answers.Granted),
    Status.OFFERED: record(answers.StillGranted),
    Status.QUEUED: record(answers.Queued),
    Status.HELD: record(answers.Held),
    Status.NOT_HELD: record(answers.GrantOver),
    Status.ENDING: record(answers.GrantOver),
    Status.TIMEOUT: record(answers.WaitOver),
    Status.CANCELLED: record(answers.WaitOver),
    Status.DEADLOCK: listing(answers.Deadlocked, "cycle", _wait, count_min=1),
}
_activity = listing(answers.MembersAndActivity, "activity", record(answers.ShardPeriod))
_welcome = either(answers.ShardWelcome, answers.Welcome, _shard_welcome)
_info = either(answers.ClaimInfo, answers.LockInfo)

ANSWERS: dict[int, dict[int, Reader]] = {
    Op.HELLO: {Status.OK: _welcome},
    Op.LINK: {Status.OK: _welcome},
    Op.OPEN_SESSION: _ok(answers.SessionOpened),
    Op.ATTACH: _ok(answers.SessionOpened),
    Op.KEEP_ALIVE: _ok(answers.SessionAlive),
    Op.ACQUIRE: _ACQUIRE,
    Op.ACQUIRE_CLAIMS: _ACQUIRE | {Status.HELD: record(answers.ClaimHeld)},
    Op.ACQUIRE_KEYED: _ACQUIRE
    | _ok(answers.KeyedGranted, Status.OFFERED)
    | {Status.QUEUED: record(answers.KeyedQueued), Status.HELD: record(answers.ClaimHeld)},
    Op.CANCEL: {Status.CANCELLED: record(answers.Cancelled)},
    Op.CANCEL_KEYED: {Status.CANCELLED: record(answers.Cancelled)},
    Op.RENEW: {Status.OK: listing(answers.Renewed, "items", _lease, count_min=1)},
    Op.CHANGE_TTL: _ok(answers.LeaseTerms, Status.HELD),
    Op.CHANGE_METADATA: _ok(answers.MetadataSerial, Status.HELD),
    Op.BEGIN_RUN: _ok(answers.RunPeriod),
    Op.RELEASE: _ok(answers.Released),
    Op.FORCE_RELEASE: _ok(answers.Forced),
    Op.CHECK: _ok(answers.Checked, Status.OFFERED),
    Op.GET: _ok(answers.LockFound),
    Op.LIST: {Status.OK: listing(answers.LockPage, "locks", _info)},
    Op.DESCRIBE: _ok(answers.DescriptionWithKeys),
    Op.AUDIT_READ: _ok(answers.AuditPage),
    Op.NODE_STATUS: _ok(answers.NamedValues),
    Op.NODE_DETAILS: _ok(answers.Details),
    Op.SETTINGS: _ok(answers.NamedValues),
    Op.IDENTIFY_NODE: _ok(answers.NamedValues),
    Op.MEMBERS: {Status.OK: either(answers.MembersAndActivity, answers.MemberList, _activity)},
    Op.TRANSFER_LEADER: _ok(answers.Successor),
    Op.SHORTEN_RECOVERY_WAIT: _ok(answers.RecoveryWait),
    Op.BACKUP: {Status.OK: listing(answers.BackupPage, "keys", row(answers.BackupKey, 5))},
}
"""By the request's code, and then by status."""

EVENTS: dict[int, Reader] = {
    Event.OFFERED: record(answers.GrantedEvent),
    Event.TIMEOUT: record(answers.TimeoutEvent),
    Event.LOST: either(answers.ForcedEvent, answers.LockEvent),
    Event.CUT: either(answers.ForcedEvent, answers.LockEvent),
    Event.ROUTES_LOST: record(answers.RoutesLost),
    Event.SESSION_ENDED: record(answers.SessionEndedEvent),
    Event.GOODBYE: record(answers.Goodbye),
    Event.DEADLOCK: listing(answers.DeadlockEvent, "cycle", _wait, count_min=1),
    Event.WATCH_ENDED: record(answers.WatchEndedEvent),
}
