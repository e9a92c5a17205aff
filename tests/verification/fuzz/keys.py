"""The fuzz target for the frames of an etcd gateway, from admission to snapshot and audit."""

from typing import Any

from raftlock.audit.query.rows import rows_of
from raftlock.audit.segments.format import Record
from raftlock.audit.segments.results import encode_results
from raftlock.locks import KEYS_SINCE, LockTable
from raftlock.locks.keys.reads import KeyReads
from raftlock.replica.watches.keys.watcher import Compacted, KeyWatcher
from raftlock_wire import requests as r
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import Index, Term
from raftlock_wire.invariant import check
from raftlock_wire.keys import (
    NO_END,
    Compare,
    CompareResult,
    CompareTarget,
    Delete,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from raftlock_wire.own import pack_own
from tests.verification.fuzz.judge import Target
from tests.verification.fuzz.wire import (
    NESTED_MEMORY,
    TOKEN,
    admitted_of,
    check_snapshot,
    logged_group,
)

_FIRST = Range(b"m/", b"m0", 1, 0, SortOrder.ASCEND, SortTarget.CREATE)
_IS_ABSENT = Compare(b"m/2", b"", CompareTarget.CREATE, CompareResult.EQUAL)
_HAS_VALUE = Compare(b"a", NO_END, CompareTarget.VALUE, CompareResult.NOT_EQUAL, value=b"x")
_NESTED = Txn((_HAS_VALUE,), (Put(b"a", prev_kv=True, ignore_value=True),), (Delete(b"a"),))
KEY_LOG: tuple[tuple[r.Request, ...], ...] = (
    (r.Genesis(0, TOKEN, 60_000), r.SetVersion(0, KEYS_SINCE)),
    (r.GrantLease(1, 0, 60_000), r.GrantLease(2, -7, 2_000), r.GrantLease(3, 9, 2_000)),
    tuple(
        r.WriteKeys(4, Put(key, b"v", lease))
        for key, lease in ((b"a", 0), (b"b", 9), (b"m/1", -7), (b"\xff", TOKEN + 1))
    ),
    (r.LoggedRenew(0, "", TOKEN + 1), r.ExpireLock(0, "", TOKEN + 3, 2), r.CompactKeys(5, TOKEN + 5)),
    (r.WriteKeys(6, _NESTED), r.RevokeLease(7, 9), r.GrantLease(8, -7, 2_000)),
)  # fmt: skip
"""A log with one of everything that the key space has. Fuzzed requests meet the table that it leaves."""
KEY_REQUESTS: tuple[r.Request, ...] = (
    r.WriteKeys(1, Txn((_IS_ABSENT,), (Put(b"m/2", lease=-7), _FIRST), (Range(b"m/2"), _FIRST))),
    r.WriteKeys(2, Txn((), (_NESTED, Delete(b"m/", b"m0", prev_kv=True)))),
    r.ReadKeys(3, Range(b"\0", NO_END, 2, max_mod_revision=TOKEN + 9), stale=True),
    r.CompactKeys(4, TOKEN + 7),
    r.GrantLease(5, -(1 << 63), 2_000),
    r.KeepLease(6, -7),
    r.ReadLease(7, -7, with_keys=True),
    r.RevokeLease(8, -7),
    r.ListLeases(9),
    r.WatchKeys(10, 1, b"a", b"", 1, prev_kv=True),
    r.WatchKeys(11, 2, b"a", NO_END, TOKEN + 6, prev_kv=False),
    r.FlushKeyWatch(12, 1),
    r.CancelKeyWatch(13, 1),
    r.AckKeyEvents(14),
    r.ReportRefusal(15, "access_key", "the API key is not in the access file"),
    r.ReportAccess(16, "edge:7420", "0123456789ab", reload_failed=False),
)
check(
    set(map(type, KEY_REQUESTS))
    == {kind for kind in r.TYPES.values() if issubclass(kind, r.KeyRequest)},
    "every key request is a seed",
)


def _gateway_frame(data: bytes) -> bytes:
    """Carry out the requests that pass admission, and return the answers."""
    found = admitted_of(data, (), keys=True)
    table = LockTable()
    for index, requests in enumerate(KEY_LOG, 1):
        table.apply(index, 0, 0, (("", "host", *requests),))
    batch, index = logged_group(found), len(KEY_LOG) + 1
    groups = table.decode(batch)
    check(list(groups[0][2:]) == found.logged, "the log holds exactly the admitted commands")
    applied = table.apply(index, 1_000, 1_000, groups)
    entry = Entry(Index(index), Term(1), EntryKind.BATCH, 1_000, 1_000, batch)
    try:
        rows = list(rows_of(Record(entry, encode_results(applied)), everything=True))
    except BadFrame:
        rows = []
    check(len(rows) >= len(found.logged), "the audit shows every command")
    check_snapshot(table)
    return pack_own((applied.answers, [_read(table, read) for read in found.unlogged]))


def _read(table: LockTable, read: r.Request) -> Any:
    match read:
        case r.ReadKeys():
            return KeyReads().keys(table, read)
        case r.ReadLease():
            return KeyReads().lease(table, read, "", lambda _: None)
        case r.ListLeases():
            return KeyReads().leases(table, read, "")
        case r.WatchKeys():
            try:
                return KeyWatcher(1, read, read.start_revision).scan(table.keys).events
            except Compacted:
                return None
    return None


def _seeds() -> list[bytes]:
    return [*(pack_own([request]) for request in KEY_REQUESTS), pack_own(KEY_REQUESTS)]


GATEWAY_TARGET = Target(
    name="gateway-frame", seeds=_seeds, run=_gateway_frame, refuses=(BadFrame,), tree="msgpack",
    memory_flat=NESTED_MEMORY, steps_per_byte=400, steps_flat=400_000, memory_per_byte=400,
)  # fmt: skip
