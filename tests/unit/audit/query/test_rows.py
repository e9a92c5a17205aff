"""What readers are told: who got what, who ended it, and why."""

import random
from collections.abc import Iterator
from typing import Any

import pytest

from raftlock.audit import encode_results
from raftlock.audit.query.filter import RowFilter
from raftlock.audit.query.rows import OPERATIONS, TIMERS, rows_of
from raftlock.audit.segments.format import Record
from raftlock_wire.codec import pack
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index, Term
from raftlock_wire.messages import Op
from raftlock_wire.own import pack_own
from raftlock_wire.status import Status
from tests.unit.audit.kit import records
from tests.unit.locks.kit import ADDRESS, Log


def did(log: Log, op: Op, *fields: Any, everything: bool = False) -> list[dict[str, Any]]:
    """Apply a command and return the rows of its entry, through the bytes of a record."""
    request = (int(op), 7 if op < Op.EXPIRE_LOCK else 0, *fields)
    groups = (("", ADDRESS, request),)
    log.entry(*groups)
    entry = Entry(
        Index(log.index), Term(1), EntryKind.BATCH, 0, 1_700_000_000_000_001, pack(groups)
    )
    results = encode_results(log.last)
    rows = list(rows_of(Record(entry, results), everything=everything))
    assert {row["operation"] for row in rows} <= {*OPERATIONS, *(TIMERS if everything else ())}
    assert [row.pop("position") for row in rows] == list(range(len(rows)))
    assert all(row.pop("index") == log.index for row in rows)
    assert all(row.pop("time") == "2023-11-14T22:13:20.000001Z" for row in rows)
    return rows


def of_entry(log: Log, *groups: tuple[Any, ...]) -> list[dict[str, Any]]:
    """Apply an entry and return its rows."""
    log.entry(*groups)
    entry = Entry(Index(log.index), Term(1), EntryKind.BATCH, 0, 0, pack_own(groups))
    results = encode_results(log.last)
    rows = list(rows_of(Record(entry, results)))
    assert {row["operation"] for row in rows} <= set(OPERATIONS)
    return rows


def acquire(log: Log, session: int, n: int, *, wait_ms: int = 0) -> list[dict[str, Any]]:
    """Acquire "r" for an owner named by the session."""
    return did(log, Op.ACQUIRE, session, 0, n, "r", f"o{session}", 5_000, wait_ms, None)


def test_every_operation_has_a_filter_name() -> None:
    """What commands are called, what they cause, and the counts; timers that did nothing are on a disk alone."""
    assert OPERATIONS == (
        "acquire", "add_member", "begin_run", "cancel", "change_metadata", "change_setting", "change_ttl", "close_session", "compact_keys", "deadlock",
        "delete", "end", "expire", "finish_run", "force_release", "genesis", "grant", "grant_lease", "lease_end", "members", "membership", "new_life", "offer", "open_session",
        "promote_member", "put", "refusals", "release", "remove_member", "renew", "renewals", "replace_shard", "revoke_lease", "session_end", "set_settings",
        "set_shards", "set_version", "shorten_recovery_wait", "timeout", "wait_end", "write_keys",
    )  # fmt: skip
    assert TIMERS == (
        "end_deadlock", "expire_lock", "expire_session", "sweep_resource", "sweep_session", "wait_timeout",
    )  # fmt: skip


def test_grant_row_names_the_holder() -> None:
    """An acquire is one record with owner, token, session, principal and address; a retry is marked as one."""
    log = Log()
    session = log.open()

    [row] = acquire(log, session, 1)
    [again] = acquire(log, session, 1)

    assert row == {
        "operation": "acquire", "status": "OK", "resource": "r", "owner": "o1", "session": 1, "slot": 0, "n": 1,
        "ttl_ms": 5_000, "wait_ms": 0, "token": 1_001, "principal": "", "address": ADDRESS,
    }  # fmt: skip
    assert again == {**row, "repeated": True}


def test_a_refusal_says_who_holds() -> None:
    """HELD names the holder."""
    log = Log()
    first, second = log.open(), log.open()
    acquire(log, first, 1)

    [row] = acquire(log, second, 1)

    assert (row["status"], row["held_by"], row["held_by_token"]) == ("HELD", "o1", 1_001)


def test_a_retry_in_the_entry_that_ends_a_short_wait_is_no_second_grant():
    log = Log()
    first, second = log.open(), log.open()
    acquire(log, first, 1)
    acquire(log, second, 1, wait_ms=9_000)
    release = (int(Op.RELEASE), 1, "r", 1_001)
    retry = (int(Op.ACQUIRE), 2, second, 0, 1, "r", "o2", 5_000, 9_000, None)

    rows = of_entry(log, ("", "", release, retry))

    assert [(row["operation"], row["token"], "repeated" in row) for row in rows] == [
        ("release", 1_001, False),
        ("grant", 1_002, False),
        ("acquire", 1_002, True),
    ]


def test_an_expiry_says_whose_lock_ended_and_who_is_next() -> None:
    """A lease that ran out is an expire with its owner, and the offer that it led to a record of its own."""
    log = Log()
    first, second = log.open(), log.open()
    acquire(log, first, 1)
    acquire(log, second, 1, wait_ms=9_000)
    log.linger()
    rev = log.table.lookup("r").rev  # type: ignore[union-attr]

    rows = did(log, Op.EXPIRE_LOCK, "r", 1_001, rev)

    assert rows == [
        {
            "operation": "expire", "status": "OK", "resource": "r", "token": 1_001, "owner": "o1", "session": 1,
            "reason": "its time passed without a renewal",
        },
        {
            "operation": "offer", "status": "OK", "resource": "r", "token": 1_002, "owner": "o2", "session": 2,
            "slot": 0, "n": 1,
        },
    ]  # fmt: skip


def test_no_op_expiry_is_hidden_by_default() -> None:
    """An Expire of a lease that was renewed meanwhile ended nothing: only `everything` shows it."""
    log = Log()
    acquire(log, log.open(), 1)

    assert did(log, Op.EXPIRE_LOCK, "r", 1_001, 1) == []
    assert did(log, Op.EXPIRE_LOCK, "r", 1_001, 1, everything=True) == [
        {"operation": "expire_lock", "status": "OK", "resource": "r", "token": 1_001}
    ]


def test_a_wait_that_ended_says_why() -> None:
    """A timeout and a cancelled wait name resource and owner, which their commands do not."""
    log = Log()
    first, second = log.open(), log.open()
    acquire(log, first, 1)
    acquire(log, second, 1, wait_ms=9_000)
    [timeout] = did(log, Op.WAIT_TIMEOUT, second, 0, 1)
    acquire(log, second, 2, wait_ms=9_000)
    cancel, ended = did(log, Op.CANCEL, second, 0, 2)

    base = {"status": "OK", "resource": "r", "owner": "o2", "session": 2, "slot": 0}
    assert timeout == {**base, "operation": "timeout", "n": 1, "reason": "its wait was over"}
    assert (cancel["operation"], cancel["status"]) == ("cancel", "CANCELLED")
    assert ended == {**base, "operation": "wait_end", "n": 2, "reason": "it was cancelled"}


def test_a_forced_end_carries_the_administrators_reason() -> None:
    """force-release is a record with its reason, and so is the end that it brought."""
    log = Log()
    acquire(log, log.open(), 1)

    forced, ended = did(log, Op.FORCE_RELEASE, "r", 1_001, "node is gone", True)

    assert (forced["operation"], forced["reason"], forced["when"], forced["address"]) == (
        "force_release", "node is gone", "now", ADDRESS,
    )  # fmt: skip
    assert (ended["operation"], ended["owner"], ended["reason"]) == (
        "end", "o1", "forced: node is gone",
    )  # fmt: skip


def test_session_end_and_its_swept_locks_have_rows() -> None:
    """A session that ran out, and then each lock of it that is swept, say so."""
    log = Log()
    session = log.open()
    did(log, Op.ACQUIRE, session, 0, 1, "r", "o", 0, 0, None)
    rev = log.table.session(session).rev  # type: ignore[union-attr]

    rows = [*did(log, Op.EXPIRE_SESSION, session, rev), *did(log, Op.SWEEP_SESSION, session)]

    assert [(row["operation"], row["session"], row["reason"]) for row in rows] == [
        ("session_end", 1, "its session was not kept alive"),
        ("end", 1, "its session ended"),
    ]


def test_random_logs_give_consistent_rows() -> None:
    """A random log of every kind of command reads without an exception, each end after its beginning.

    What was done to a lease says whose it was, whatever said so before.
    """
    held: dict[int, str] = {}
    owned = set()
    for seed in range(12):
        held.clear()
        for recorded in records(seed):
            for row in rows_of(Record(recorded.entry, recorded.results)):
                operation, token = row["operation"], row.get("token")
                assert operation in OPERATIONS
                if row["status"] == "OK" and operation in (
                    "release",
                    "renew",
                    "change_ttl",
                    "force_release",
                ):
                    assert row["owner"] == held.get(token, row["owner"])
                    owned.add(operation)
                if operation in ("grant", "offer") or (
                    operation == "acquire" and row["status"] == "OK" and "repeated" not in row
                ):
                    assert token not in held
                    held[token] = row["owner"]
                elif operation in ("expire", "end") or (operation, row["status"]) == (
                    "release",
                    "OK",
                ):
                    del held[token]
    assert len(owned) == 4


def test_cancelled_wait_is_distinct_from_session_end() -> None:
    """A later acquire in the slot of one that waits ends the wait, and its session is not to blame."""
    log = Log()
    first, second = log.open(), log.open()
    acquire(log, first, 1)
    acquire(log, second, 1, wait_ms=9_000)

    rows = did(log, Op.ACQUIRE, second, 0, 2, "other", "o2", 5_000, 0, None)

    assert [(row["operation"], row.get("reason")) for row in rows] == [
        ("wait_end", "a later acquire took its place"),
        ("acquire", None),
    ]


def test_a_release_that_passes_over_a_dead_waiter_says_why_it_is_gone() -> None:
    """A waiter whose session ended, met by a release before its sweep, ended with its session."""
    log = Log()
    first, second = log.open(), log.open()
    acquire(log, first, 1)
    acquire(log, second, 1, wait_ms=9_000)
    did(log, Op.CLOSE_SESSION, second)

    rows = did(log, Op.RELEASE, "r", 1_001)

    assert [(row["operation"], row.get("reason")) for row in rows] == [
        ("release", None),
        ("wait_end", "its session ended"),
    ]


def test_admission_refusals_are_one_row_per_count() -> None:
    """A node's report is one record for each kind, principal and address, and none where it has nothing to say."""
    log = Log()
    log.open()
    items = [(11, "queue", "ann", "10.0.0.1", 312), (14, "the nonce", "", "other", 1)]

    rows = did(log, Op.REFUSALS, 2, 1_700_000_000_000_000, items)

    base = {"operation": "refusals", "since": "2023-11-14T22:13:20.000000Z", "node": 2}
    assert rows == [
        {
            **base, "status": "OVERLOADED", "reason": "queue", "principal": "ann", "address": "10.0.0.1", "count": 312,
        },
        {**base, "status": "FORBIDDEN", "reason": "the nonce", "principal": "", "address": "other", "count": 1},
    ]  # fmt: skip
    assert did(log, Op.REFUSALS, 2, 1, []) == []


def test_a_change_of_the_members_says_who_asked_for_it() -> None:
    """Done, or refused and why, and the reason that was given; who the members are then is a record of its own."""
    log = Log()
    remove = int(Op.REMOVE_MEMBER)

    rows = did(log, Op.MEMBER_CHANGE, remove, 3, int(Status.OK), "", "ann", "10.0.0.1:5")
    rows += did(
        log,
        Op.MEMBER_CHANGE,
        remove,
        2,
        int(Status.REFUSED),
        "quorum: 1",
        "",
        "b:6",
        "its disk dies",
    )

    assert rows == [
        {"operation": "remove_member", "status": "OK", "node": 3, "principal": "ann", "address": "10.0.0.1:5"},
        {"operation": "remove_member", "status": "REFUSED", "node": 2, "problem": "quorum: 1", "reason": "its disk dies", "principal": "", "address": "b:6"},
    ]  # fmt: skip


def test_a_command_on_a_lease_says_how_often_that_was_renewed_before() -> None:
    """The count of the leader's own command stands in the first record of the command on that lease, and nowhere else."""
    log = Log()
    session = log.open()
    for slot, name in enumerate("abc"):
        log.do(Op.ACQUIRE, session, slot, 1, name, "ann", 5_000, 0, None)
    rev = log.table.lookup("c").rev  # type: ignore[union-attr]
    counts = [(1_001, 7), (1_002, 3), (1_003, 2), (1_009, 1)]
    rows = of_entry(
        log,
        ("", "", (int(Op.RENEWALS), 0, counts), (int(Op.EXPIRE_LOCK), 0, "c", 1_003, rev)),
        ("", ADDRESS, (int(Op.CHANGE_TTL), 7, "a", 1_001, 6_000, rev - 2)),
        ("", ADDRESS, (int(Op.RELEASE), 7, "a", 1_001), (int(Op.RELEASE), 8, "b", 1_002)),
    )

    assert [(row["operation"], row["token"], row.get("renewals")) for row in rows] == [
        ("expire", 1_003, 2),
        ("change_ttl", 1_001, 7),
        ("release", 1_001, None),
        ("release", 1_002, 3),
        ("renewals", 1_009, 1),
    ]


def test_a_retry_behind_a_renewal_in_one_entry_is_no_second_grant() -> None:
    """The lease's rev is that entry's by then, as a new grant's would be."""
    log = Log(logged_renewal_ttl_ms=1_000)
    session = log.open()
    again = (int(Op.ACQUIRE), 7, session, 0, 1, "r", "ann", 5_000, 0, None)
    log.entry(("", ADDRESS, again))

    rows = of_entry(log, ("", "", (int(Op.LOGGED_RENEW), 0, "r", 1_001)), ("", ADDRESS, again))

    assert [(row["operation"], row.get("repeated")) for row in rows] == [
        ("renew", None),
        ("acquire", True),
    ]


def test_a_repeated_acquire_does_not_take_the_count_of_a_release() -> None:
    """It names the token that it was answered, and is no command on the lease."""
    log = Log()
    session = log.open()
    again = (int(Op.ACQUIRE), 7, session, 0, 1, "r", "ann", 5_000, 0, None)
    log.entry(("", ADDRESS, again))
    rows = of_entry(
        log,
        ("", "", (int(Op.RENEWALS), 0, [(1_001, 7)])),
        ("", ADDRESS, again, (int(Op.RELEASE), 7, "r", 1_001)),
    )

    assert [(row["operation"], row.get("renewals")) for row in rows] == [
        ("acquire", None),
        ("release", 7),
    ]


def mixed_records() -> Iterator[Record]:
    """Yield entries that mix the acquires, waits, retries and releases of three names."""
    log, rng = Log(), random.Random(1)
    sessions = [log.open() for _ in range(3)]
    for n in range(1, 40):
        requests: list[tuple[Any, ...]] = []
        for slot, name in enumerate(rng.choices(("a", "ab", "b"), k=8)):
            acquire = (rng.choice(sessions), slot, n, name, f"{name}{n}", 0, rng.choice((0, 0, 9)))
            request: tuple[Any, ...] = (int(Op.ACQUIRE), 7, *acquire, None)
            if (held := log.table.lookup(name)) and rng.random() < 0.6:
                request = (int(Op.RELEASE), 7, name, held.token)
            requests += [request] * rng.choice((1, 1, 2))
        log.entry(group := ("", ADDRESS, *requests))
        entry = Entry(Index(log.index), Term(1), EntryKind.BATCH, 0, 0, pack((group,)))
        yield Record(entry, encode_results(log.last))


@pytest.mark.parametrize("row_filter", [RowFilter(resource="a"), RowFilter(prefix="a")])
def test_skipping_other_resources_changes_no_matching_row(row_filter: RowFilter) -> None:
    skipped = 0
    for record in (*mixed_records(), *records()):
        every = list(rows_of(record))
        skipped += len(every) - len(list(rows_of(record, wanted=row_filter.wanted)))

        assert list(row_filter.rows_in(record)) == list(filter(row_filter.matches, every))
    assert skipped
