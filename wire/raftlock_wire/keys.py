"""The key space that etcd's clients use: its operations, their results, and the answers that hold them.

Nodes and gateways exchange these. The requests are in `requests`, and the log holds the
writing ones. Fields have the names and meanings of etcd's API.

A range is `key` and `range_end`. An empty `range_end` means just that key, and a single zero byte
means every key from there on.
"""

from collections.abc import Iterator, Sequence
from enum import IntEnum, StrEnum, auto
from typing import Annotated

from msgspec import Meta, Struct

from raftlock_wire import limits
from raftlock_wire.answers import Answer, Pushed
from raftlock_wire.messages import Event, Op
from raftlock_wire.reading import ANSWERS, EVENTS, record
from raftlock_wire.status import Status

NO_END = b"\0"

type Int64 = Annotated[int, Meta(ge=-(1 << 63), le=(1 << 63) - 1)]
type Key = Annotated[bytes, Meta(max_length=limits.KEY_SIZE_MAX)]
type Value = Annotated[bytes, Meta(max_length=limits.KEY_VALUE_SIZE_MAX)]


class _Record(Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True):
    pass


class _Result(_Record, frozen=True, forbid_unknown_fields=False):
    """A part of an answer, to which a newer server may append elements."""


class KeyValue(_Result, frozen=True):
    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    """1 when it is created, and 0 in the event of its deletion."""
    lease: int
    """0: it has none."""


class KeyEvent(_Result, frozen=True):
    """A change of one key. For a deletion, `kv` has only the key and the `mod_revision`."""

    kv: KeyValue
    previous: KeyValue | None


# Operations


class SortOrder(IntEnum):
    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(IntEnum):
    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


class CompareTarget(IntEnum):
    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


class CompareResult(IntEnum):
    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class Range(_Record, tag=0, frozen=True):
    key: Key
    range_end: Key = b""
    limit: Int64 = 0
    revision: Int64 = 0
    """Only the present one can be read."""
    sort_order: SortOrder = SortOrder.NONE
    sort_target: SortTarget = SortTarget.KEY
    keys_only: bool = False
    count_only: bool = False
    min_mod_revision: Int64 = 0
    max_mod_revision: Int64 = 0
    min_create_revision: Int64 = 0
    max_create_revision: Int64 = 0


class Put(_Record, tag=1, frozen=True):
    key: Key
    value: Value = b""
    lease: Int64 = 0
    prev_kv: bool = False
    ignore_value: bool = False
    ignore_lease: bool = False


class Delete(_Record, tag=2, frozen=True):
    key: Key
    range_end: Key = b""
    prev_kv: bool = False


class Compare(_Record, frozen=True):
    """It must hold for every key of the range. The target VALUE uses `value`, the others `number`."""

    key: Key
    range_end: Key
    target: CompareTarget
    result: CompareResult
    number: Int64 = 0
    value: Value = b""


class Txn(_Record, tag=3, frozen=True):
    compares: tuple[Compare, ...]
    success: tuple[KeyOperation, ...]
    failure: tuple[KeyOperation, ...] = ()


type KeyOperation = Range | Put | Delete | Txn


def parts_of(operation: KeyOperation) -> Iterator[Range | Put | Delete | Compare]:
    """Iterate over everything in an operation that names keys, on both paths of a transaction."""
    if isinstance(operation, Txn):
        yield from operation.compares
        for inner in (*operation.success, *operation.failure):
            yield from parts_of(inner)
    else:
        yield operation


def depth_of(operation: KeyOperation) -> int:
    """Return how deeply transactions are nested in an operation."""
    if not isinstance(operation, Txn):
        return 0
    return 1 + max(map(depth_of, (*operation.success, *operation.failure)), default=0)


def in_range(name: bytes, key: bytes, range_end: bytes) -> bool:
    """Return whether a range holds a key."""
    if not range_end:
        return name == key
    return key <= name and (range_end == NO_END or name < range_end)


# Results. Each `revision` is the present one just after that operation.


class RangeResult(_Result, tag=0, frozen=True):
    revision: int
    kvs: Sequence[KeyValue]
    more: bool
    count: int


class PutResult(_Result, tag=1, frozen=True):
    revision: int
    previous: KeyValue | None


class DeleteResult(_Result, tag=2, frozen=True):
    revision: int
    deleted: int
    previous: Sequence[KeyValue]


class TxnResult(_Result, tag=3, frozen=True):
    succeeded: bool
    results: Sequence[KeyResult]


type KeyResult = RangeResult | PutResult | DeleteResult | TxnResult


# Answers


class Problem(StrEnum):
    """Why a request was refused. It then changed nothing."""

    COMPACTED = auto()
    FUTURE_REVISION = auto()
    KEY_NOT_FOUND = auto()
    LEASE_NOT_FOUND = auto()
    LEASE_EXISTS = auto()
    FOREIGN_LEASE = auto()
    """The lease is another principal's (R8)."""
    NO_SPACE = auto()
    """The principal's share of the key space is used up, or the table is full."""
    VALUE_TOO_LARGE = auto()
    """It exceeds the setting `key_value_size_max`."""
    TOO_MUCH_WORK = auto()
    """It would examine, change or return more than `KEY_WORK_MAX` allows."""


class KeysRefused(Answer, kw_only=True):
    status: int = int(Status.REFUSED)
    problem: Problem


class KeysAnswer(Answer, kw_only=True):
    """OK, with the present revision. It is the whole answer to a revoke and to a compaction."""

    revision: int


class KeysResult(KeysAnswer, kw_only=True):
    result: KeyResult


class LeaseGranted(KeysAnswer, kw_only=True):
    lease: int


class LeaseFound(KeysAnswer, kw_only=True):
    ttl_ms: int
    expires_in_ms: int
    keys: Sequence[bytes]


class LeaseList(KeysAnswer, kw_only=True):
    leases: Sequence[int]


# Watches


class KeyWatchEnd(StrEnum):
    """Why a watch cannot continue on this node."""

    COMPACTED = auto()
    CUT_OFF = auto()
    """This node is not up to date with a leader."""
    FORBIDDEN = auto()
    """The access file no longer allows the client to read these keys."""


class KeysWatched(Pushed, kw_only=True):
    """The one event of a watch, which is closed by it."""

    code: int = int(Event.KEYS_WATCHED)
    watch: int
    events: Sequence[KeyEvent]
    """In order. Whole revisions, unless this or the previous event has a `next_skip`."""
    revision: int
    """No change of these keys is missing up to and including this revision."""
    next_start: int
    """The `start_revision` of the watch that continues this one."""
    end: KeyWatchEnd | None
    floor: int
    """The oldest revision from which any watch can start."""
    wants_ack: bool
    """If set, no watch of this connection gets an event until it sends `AckKeyEvents`."""
    next_skip: int = 0
    """The `skip` of the watch that continues this one, if the last revision is too large for one event."""


EVENTS[Event.KEYS_WATCHED] = record(KeysWatched)
ANSWERS |= {
    code: {Status.OK: read, Status.REFUSED: record(KeysRefused)}
    for code, read in {
        Op.WRITE_KEYS: record(KeysResult),
        Op.READ_KEYS: record(KeysResult),
        Op.COMPACT_KEYS: record(KeysAnswer),
        Op.GRANT_LEASE: record(LeaseGranted),
        Op.REVOKE_LEASE: record(KeysAnswer),
        Op.KEEP_LEASE: ANSWERS[Op.RENEW][Status.OK],
        Op.READ_LEASE: record(LeaseFound),
        Op.LIST_LEASES: record(LeaseList),
        Op.WATCH_KEYS: record(KeysAnswer),
    }.items()
}
