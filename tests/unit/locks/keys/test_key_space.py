"""The key space: etcd's semantics, its quotas, and its leases."""

import pytest

from raftlock.locks.keys.reads import KeyReads
from raftlock.locks.snapshot.reader import measure
from raftlock_wire import limits
from raftlock_wire import requests as r
from raftlock_wire.errors import BadField
from raftlock_wire.keys import (
    Compare,
    CompareResult,
    CompareTarget,
    Delete,
    Problem,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.locks.kit import ADDRESS, ID, Log, reloaded

ALL = Range(b"\0", b"\0")
FIRST = 1_001
"""The first revision or lease id."""


def do(log, request, principal=""):
    log.entry((principal, ADDRESS, request))
    return log.last.answers[0][0]


def write(log, *operations, compares=(), principal=""):
    return do(log, r.WriteKeys(ID, Txn(tuple(compares), operations)), principal)


def read(log, operation=ALL):
    return KeyReads().keys(log.table, r.ReadKeys(ID, operation, False))


def keys(log, operation=ALL):
    return b" ".join(kv.key for kv in read(log, operation).result.kvs).decode()


def grant(log, ttl_ms=5_000, lease=0, principal=""):
    return do(log, r.GrantLease(ID, lease, ttl_ms), principal)


def absent(key):
    return Compare(key, b"", CompareTarget.CREATE, CompareResult.EQUAL, 0)


@pytest.mark.parametrize(
    ("options", "expected", "more"),
    [
        ({}, "a b c", False),
        ({"limit": 2}, "a b", True),
        ({"limit": 2, "sort_order": SortOrder.DESCEND}, "c b", True),
        ({"limit": 1, "sort_target": SortTarget.CREATE}, "c", True),
        ({"sort_target": SortTarget.MOD, "sort_order": SortOrder.DESCEND}, "c b a", False),
        ({"limit": 2, "max_create_revision": FIRST + 1}, "a c", False),
        ({"min_mod_revision": FIRST + 2}, "b c", False),
        ({"count_only": True, "limit": 1}, "", False),
    ],
)
def test_a_range_is_counted_then_filtered_sorted_and_limited(log, options, expected, more):
    for key in (b"c", b"a", b"b", b"c", b"d"):
        write(log, Put(key))
    asked = Range(b"a", b"d", **options)

    result = read(log, asked).result

    assert (keys(log, asked), result.more, result.count) == (expected, more, 3)


@pytest.mark.parametrize(
    ("revision", "problem"), [(FIRST, Problem.COMPACTED), (FIRST + 2, Problem.FUTURE_REVISION)]
)
def test_only_the_present_revision_can_be_read(log, revision, problem):
    write(log, Put(b"a"))
    write(log, Put(b"a"))

    assert read(log, Range(b"a", revision=revision)).problem is problem
    assert keys(log, Range(b"a", revision=FIRST + 1)) == "a"


def test_compares_see_the_state_before_and_operations_see_each_other(log):
    nested = Txn((absent(b"a"),), (Put(b"b"),))

    answer = write(log, Put(b"a"), nested, ALL, compares=[absent(b"a")])

    found = answer.result.results[2].kvs
    assert [(kv.key, kv.create_revision) for kv in found] == [(b"a", FIRST), (b"b", FIRST)]
    assert answer.revision == FIRST


def test_the_value_of_a_missing_key_compares_false(log):
    differs = Compare(b"a", b"", CompareTarget.VALUE, CompareResult.NOT_EQUAL, value=b"x")

    assert not write(log, Put(b"a"), compares=[differs]).result.succeeded


def test_the_revision_moves_only_when_a_key_changes(log):
    put = write(log, Put(b"a")).revision
    log.acquire(log.open(), "r")
    unchanged = write(log, Delete(b"b")), grant(log), do(log, r.RevokeLease(ID, FIRST + 2))

    assert {answer.revision for answer in unchanged} == {put}
    assert write(log, Put(b"a")).revision == FIRST + 3


@pytest.mark.parametrize(
    ("last", "limit", "problem"),
    [
        (Put(b"c", lease=7), None, Problem.LEASE_NOT_FOUND),
        (Put(b"c", ignore_value=True), None, Problem.KEY_NOT_FOUND),
        (Put(b"c", b"v" * 2_000), ("KEY_SPACE_SIZE_DEFAULT", 2_000), Problem.NO_SPACE),
        (Put(b"c", lease=FIRST), ("KEYS_PER_LEASE_MAX", 1), Problem.NO_SPACE),
        (ALL, ("KEY_WORK_MAX", 6), Problem.TOO_MUCH_WORK),
    ],
)
def test_a_refused_transaction_changes_nothing(log, monkeypatch, last, limit, problem):
    grant(log)
    write(log, Put(b"a", b"old", FIRST))
    before = read(log).result, log.table.size, log.table.token, log.table.keys.ring.copy()

    with monkeypatch.context() as patched:
        if limit:
            patched.setattr(limits, *limit)
        answer = write(log, Delete(b"a"), Put(b"b", lease=FIRST), last)

    assert (answer.problem, log.table.keys.keys_of(FIRST)) == (problem, [b"a"])
    assert (read(log).result, log.table.size, log.table.token, log.table.keys.ring.copy()) == before


def test_a_full_table_refuses_growth_but_not_an_unlock(log):
    write(log, Put(b"a"), Put(b"b"))
    log.do(Op.SET_SETTINGS, {"table_size_max": 1})

    problems = write(log, Put(b"c")).problem, grant(log).problem
    write(log, Delete(b"a"))

    assert (problems, keys(log)) == ((Problem.NO_SPACE,) * 2, "b")


def test_an_entry_and_a_turn_do_a_bounded_amount_of_work(log, monkeypatch):
    monkeypatch.setattr(limits, "KEY_WORK_MAX", 5)
    reads = KeyReads()

    (written,) = log.entry(("", "", *[r.WriteKeys(ID, Put(b"a"))] * 3))
    answers = [reads.keys(log.table, r.ReadKeys(ID, ALL, False)) for _ in range(3)]

    expected = [Status.OK, Status.OK, Status.OVERLOADED]
    assert [answer[1] for answer in written] == [answer.status for answer in answers] == expected


@pytest.mark.parametrize(("version", "is_refused"), [(10, False), (11, True)])
@pytest.mark.parametrize(
    "operation",
    [
        Range(b"\0", b"\0", sort_target=SortTarget.VALUE, keys_only=True),
        Txn((Compare(b"\0", b"\0", CompareTarget.VALUE, CompareResult.EQUAL),), ()),
    ],
)
def test_comparing_values_is_work(monkeypatch, operation, version, is_refused):
    log = Log(version=version)
    write(log, Put(b"a", bytes(100_000)), Put(b"b", bytes(100_000)))
    monkeypatch.setattr(limits, "KEY_WORK_MAX", 20)

    assert (write(log, operation).status != Status.OK) == is_refused


@pytest.mark.parametrize("end", [r.RevokeLease(ID, -5), r.ExpireLock(0, "", FIRST, 2)])
def test_the_keys_of_a_lease_end_with_it_at_one_revision(log, end):
    grant(log, lease=-5)
    write(log, Put(b"b", lease=-5), Put(b"a", lease=-5), Put(b"moved", lease=-5))
    write(log, Put(b"moved"))
    log.table = reloaded(log.table)

    do(log, end)

    deleted = [(event.kv.key, event.kv.mod_revision) for event in log.last.key_events]
    assert (deleted, keys(log)) == ([(b"a", FIRST + 3), (b"b", FIRST + 3)], "moved")
    assert (log.last.ended, log.table.size) == ([FIRST], measure(log.table))


def test_a_logged_renewal_outdates_an_expiry(log):
    grant(log, ttl_ms=60_000)
    log.renew("", FIRST)

    log.expire("", FIRST, 2)

    assert (log.table.key_lease(FIRST).rev, log.table.needs_clock) == (3, True)


def test_a_lease_belongs_to_its_principal(log):
    grant(log, principal="ann")
    reads = KeyReads()

    answers = (
        write(log, Put(b"a", lease=FIRST), principal="bob"),
        do(log, r.RevokeLease(ID, FIRST), "bob"),
        reads.lease(log.table, r.ReadLease(ID, FIRST, True), "bob", lambda _: 1),
    )

    assert {answer.problem for answer in answers} == {Problem.FOREIGN_LEASE}
    listed = [reads.leases(log.table, r.ListLeases(ID), who).leases for who in ("ann", "bob")]
    assert listed == [[FIRST], []]


def test_the_cluster_does_not_choose_an_id_that_a_client_has(log):
    grant(log, lease=FIRST + 1)

    assert (grant(log).lease, grant(log, lease=FIRST + 1).problem) == (
        FIRST + 2,
        Problem.LEASE_EXISTS,
    )


def test_the_ring_forgets_whole_revisions(log, monkeypatch):
    monkeypatch.setattr(limits, "KEY_EVENTS_SIZE_MAX", 500)
    write(log, Put(b"a"), Put(b"b"))
    write(log, Put(b"c"), Put(b"d"))

    ring = reloaded(log.table).keys.ring

    assert (ring.floor, [event.kv.key for event in ring.since(0)]) == (FIRST + 1, [b"c", b"d"])


@pytest.mark.parametrize(("version", "kept"), [(10, [0, 0, 1]), (11, [1, 2, 3])])
def test_the_ring_keeps_large_revisions_from_version_11_on(monkeypatch, version, kept):
    monkeypatch.setattr(limits, "KEY_EVENTS_SIZE_MAX", 1_000)
    log, found = Log(version=version), []
    write(log, Put(b"a", bytes(2_000)))
    found.append(len(reloaded(log.table).keys.ring))
    write(log, Put(b"b"))
    write(log, Delete(b"a"))
    found.append(len(reloaded(log.table).keys.ring))
    write(log, Put(b"c"))

    assert [*found, len(log.table.keys.ring)] == kept


def test_a_compaction_raises_the_floor_once(log):
    for key in (b"a", b"b"):
        write(log, Put(key))

    answers = [do(log, r.CompactKeys(ID, FIRST + k)) for k in (2, 1, 1)]

    problems = [getattr(answer, "problem", None) for answer in answers]
    assert (problems, len(log.table.keys.ring)) == (
        [Problem.FUTURE_REVISION, None, Problem.COMPACTED],
        1,
    )


def test_a_recovery_keeps_only_keys_without_a_lease_and_revisions_go_on_growing(log):
    grant(log)
    write(log, Put(b"config", b"v"), Put(b"leader", lease=FIRST))
    log.do(Op.NEW_LIFE, 9_000_000, 60_000_000)

    refused = {write(log, Put(b"a")).reason, grant(log).reason}
    (kept,) = read(log).result.kvs
    log.do(Op.SHORTEN_RECOVERY_WAIT, 0, "over")

    assert (refused, kept.key, kept.mod_revision) == ({"restore"}, b"config", 9_000_000)
    assert (write(log, Put(b"a")).revision, log.table.size) == (9_000_001, measure(log.table))


def test_leases_are_no_locks(log):
    grant(log)

    assert (list(log.table.grants), log.counts) == ([], (0, 0, 0))


def test_a_read_must_not_write_and_nesting_is_bounded():
    deep = Put(b"a")
    for _ in range(limits.KEY_TXN_DEPTH_MAX + 1):
        deep = Txn((), (deep,))

    for request in (r.ReadKeys(ID, Txn((), (), (Delete(b"a"),)), False), r.WriteKeys(ID, deep)):
        with pytest.raises(BadField, match="operation"):
            request.check()


def fill(log, principal, size):
    """Put keys until one is refused, and return how many fitted."""
    for count in range(1_000):
        put = Put(b"%s/%03d" % (principal.encode(), count), bytes(size))
        if write(log, put, principal=principal).status != Status.OK:
            return count
    pytest.fail("nothing was refused")


@pytest.mark.parametrize(
    ("limit", "value"), [("KEY_SPACE_SIZE_DEFAULT", 8_000), ("KEYS_MAX", 8)], ids=["bytes", "keys"]
)
def test_a_principal_leaves_a_share_to_the_next_also_after_a_reload(log, monkeypatch, limit, value):
    monkeypatch.setattr(limits, limit, value)

    counts = [fill(log, "a", 595), fill(log, "b", 595)]
    log.table = reloaded(log.table)

    assert [*counts, fill(log, "a", 595), fill(log, "c", 595)] == [8, 4, 8, 2]


def test_a_principal_leaves_a_share_of_the_leases_to_the_next(log, monkeypatch):
    monkeypatch.setattr(limits, "KEY_LEASES_MAX", 4)

    def granted(principal):
        log.table = reloaded(log.table)
        answers = [do(log, r.GrantLease(ID, 0, 10_000), principal) for _ in range(5)]
        return sum(answer.status == Status.OK for answer in answers)

    assert list(map(granted, "aba")) == [4, 2, 0]


def test_before_version_11_one_principal_can_fill_the_key_space(monkeypatch):
    """Old logs must replay to the same state."""
    monkeypatch.setattr(limits, "KEY_SPACE_SIZE_DEFAULT", 8_000)
    log = Log(version=10)

    assert [fill(log, "a", 595), fill(log, "b", 595)] == [8, 0]


def test_the_size_of_the_key_space_is_a_setting(log):
    log.do(Op.CHANGE_SETTING, "key_space_size_max", str(1 << 20), "a small machine")
    log.table = reloaded(log.table)

    assert fill(log, "a", 100_000) == 10
