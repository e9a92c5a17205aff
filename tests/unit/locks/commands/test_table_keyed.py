"""ACQUIRE_KEYED in the lock table: outcomes, their lifetime, and keys that have a session."""

import gc
import tracemalloc

import pytest

from raftlock.locks import UnknownCommand
from raftlock.locks.snapshot import chunks, dirty
from raftlock.locks.store import keyed
from raftlock_wire.codec import pack, unpack
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.model.test_determinism import load
from tests.unit.locks.kit import Log, get, wall

S = 1_000_000
SHARED = (("r", 1, 0),)


def request(key=1, claims=(("r", 1, 1),), *, owner="ann", ttl_ms=1_000, wait_ms=0, metadata=None):
    return (Op.ACQUIRE_KEYED, 7, key.to_bytes(16), claims, owner, ttl_ms, wait_ms, metadata)


def ask(log, *args, principal="", **terms):
    return log.entry((principal, "host", request(*args, **terms)))[0][0][1:]


def after(log, us):
    """Apply an entry without commands, so much later."""
    log.skipped_us += us - 1_000
    log.entry()


def test_a_grant_needs_no_session_and_its_repeat_says_so(log):
    assert ask(log, 1, SHARED) == (Status.OK, True, 0, 1_001, 2)
    assert ask(log, 1, SHARED) == (Status.OK, True, 0, 1_001, 2, True)
    assert (log.counts, get(log.table, "r")[5:8]) == ((1, 0, 0), (0, 0, 1))


def test_a_key_whose_lock_has_ended_gets_no_new_one(log):
    ask(log)
    log.release("r", 1_001)

    assert (ask(log), log.counts) == ((Status.NOT_HELD, True, 0, 0), (0, 0, 0))


def test_a_refusal_is_repeated_after_the_lock_is_free(log):
    ask(log, 1, owner="bob")
    both = (("q", 1, 1), ("r", 1, 1))
    refused = ask(log, 2, both)
    log.release("r", 1_001)

    assert refused == ask(log, 2, both) == (Status.HELD, True, 0, "bob", 1_001, wall(2), "r")


@pytest.mark.parametrize(
    "other",
    [
        {"claims": SHARED},
        {"owner": "bob"},
        {"ttl_ms": 999},
        {"wait_ms": 1},
        {"metadata": {"k": "v"}},
    ],
    ids=lambda other: next(iter(other)),
)
def test_a_key_is_refused_for_another_acquire(log, other):
    ask(log)

    assert ask(log, **other)[:3] == (Status.BAD_REQUEST, True, "n")


@pytest.mark.parametrize("has_session", [False, True])
def test_a_key_of_another_principal_is_forbidden(log, has_session):
    if has_session:
        log.open(nonce=1, principal="ann")
    ask(log, principal="ann")

    assert ask(log, principal="eve")[:2] == (Status.FORBIDDEN, True)


def test_a_waiter_gets_a_session_in_the_same_command(log):
    ask(log, 1)

    assert ask(log, 2, wait_ms=9_000) == (Status.QUEUED, False, 0, 1, 1)
    assert log.effects == {"queued": [(1, 0, 1, 9_000)], "opened": [(1, 60_000)]}
    log.release("r", 1_001)
    assert log.effects["events"] == [(0, Event.OFFERED, 1, 1, 0, 1, "r", 1_002, 4, True)]
    assert ask(log, 2, wait_ms=9_000) == (Status.OK, True, 1, 1_002, 4, True)


def test_a_key_from_before_the_upgrade_is_recognised():
    log = Log(version=11)
    log.acquire(log.open(nonce=1), "r")
    with pytest.raises(UnknownCommand):
        log.table.decode(pack([("", "", request())]))
    log.do(Op.SET_VERSION, 12)

    assert ask(log) == (Status.OK, True, 0, 1_001, 3, True)


def test_a_late_open_session_does_not_let_a_key_acquire_again(log):
    ask(log, 1, SHARED)

    _, status, final, _, reason = log.do(Op.OPEN_SESSION, (1).to_bytes(16), 60_000)

    assert (status, final, reason, log.counts) == (Status.OVERLOADED, False, "version", (1, 0, 0))


def test_an_expiry_that_a_request_overtook_does_not_forget_its_key(log):
    session = log.open(nonce=1)
    rev = log.table.session(session).rev
    ask(log, 1, SHARED)
    log.do(Op.EXPIRE_SESSION, session, rev)

    assert ask(log, 1, SHARED)[3:] == (1_001, 3, True)


def test_a_key_is_remembered_for_a_minute_after_its_last_request(log):
    """Key 2 is the last on its page, and so has the least time."""
    ask(log, 1, SHARED)
    after(log, keyed.PAGE_OPEN_US - 2_000)
    ask(log, 2, SHARED)
    for _ in range(3):
        after(log, 60 * S)
        assert ask(log, 2, SHARED)[3:] == (1_002, 4, True)

    after(log, 62 * S)
    assert not log.table.needs_clock
    assert ask(log, 2, SHARED)[3] == 1_003


def test_an_entry_forgets_a_bounded_number_of_keys(log):
    most = keyed.PAGE_KEYS_MAX * keyed.FORGOTTEN_PAGES_MAX
    ask(log, 0)
    log.entry(("", "host", *map(request, range(1, most + 10))))
    log.release("r", 1_001)

    after(log, 63 * S)
    assert (len(log.table.keyed.by_nonce), log.table.needs_clock) == (10, True)
    after(log, 1_000)
    assert (len(log.table.keyed.by_nonce), log.table.size) == (0, 0)


def test_a_full_table_refuses_new_keys_and_repeats_old_ones(log):
    ask(log, 1, SHARED)
    log.do(Op.SET_SETTINGS, {"table_size_max": 1})

    assert ask(log, 2, SHARED) == (Status.QUOTA_EXCEEDED, False, "table_size", 1)
    assert ask(log, 1, SHARED)[0] == Status.OK


def test_a_keyed_acquire_waits_for_the_end_of_a_recovery(log):
    log.do(Op.NEW_LIFE, 0, 5 * S)

    assert ask(log)[::3] == (Status.OVERLOADED, "restore")


def test_a_snapshot_keeps_a_key_that_is_repeated_while_it_is_written(log):
    ask(log, 1, SHARED)
    after(log, 2 * S)
    ask(log, 2, SHARED)
    digest, stream = log.table.digest(), log.table.begin_snapshot()
    ask(log, 1, SHARED)

    assert load(list(iter(stream.next_chunk, None))).digest() == digest


def test_an_increment_has_only_the_pages_that_got_keys(log, monkeypatch):
    monkeypatch.setattr(dirty, "LARGE_FROM", 0)
    for key in range(5):
        after(log, 20 * S)
        ask(log, key, SHARED)
    full = list(iter(log.table.begin_snapshot().next_chunk, None))
    ask(log, 5, SHARED)
    after(log, 5 * S)
    ask(log, 2, SHARED)

    increment = list(iter(log.table.begin_snapshot(increment=True).next_chunk, None))

    pages = [fields[0] for kind, *fields in map(unpack, increment) if kind == chunks.KEYED_PAGE]
    assert (pages, load(full + increment).digest()) == ([4, 5], log.table.digest())


def test_the_counted_size_of_an_outcome_is_about_its_memory(log):
    ask(log, 0)
    size = log.table.size
    tracemalloc.start()
    try:
        for start in range(1, 20_000, 500):
            log.entry(("tenant-7", "host", *map(request, range(start, start + 500))))
        log.entry()
        gc.collect()
        memory, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert 0.7 < memory / (log.table.size - size) < 1.1


def test_outcomes_are_freed_in_slices_with_their_table(log):
    log.entry(("", "host", *map(request, range(600))))
    pages = list(log.table.keyed.pages)

    for part in log.table.give_up():
        part.clear()

    assert [len(page.stored) for page in pages] + list(log.table.keyed.by_nonce) == [0, 0, 0]


# Cancels


def cancel(log, *args, principal="", **terms):
    _, *fields = request(*args, **terms)
    return log.entry((principal, "host", (Op.CANCEL_KEYED, *fields)))[0][0][1:]


def test_a_cancel_that_overtakes_its_acquire_leaves_it_no_effect(log):
    assert cancel(log) == (Status.CANCELLED, True, 0, 0, 0)
    after(log, 59 * S)

    assert (ask(log), log.counts) == ((Status.CANCELLED, True, 0), (0, 0, 0))


def test_a_cancel_ends_its_keys_grant_and_never_a_later_one(log):
    ask(log, 1)
    assert cancel(log, 1) == (Status.CANCELLED, True, 0, 2, 1_001)
    ask(log, 2)
    log.release("r", 1_002)
    ask(log, 3)

    assert cancel(log, 1) == cancel(log, 2) == (Status.CANCELLED, True, 0, 0, 0)
    assert (ask(log, 1)[0], log.table.lookup("r").token) == (Status.CANCELLED, 1_003)


@pytest.mark.parametrize("wait_ms", [0, 1_000])
def test_a_cancel_by_another_principal_or_with_other_fields_withdraws_nothing(log, wait_ms):
    ask(log, 1, wait_ms=wait_ms)
    ask(log, 2, wait_ms=wait_ms)
    key, before = 2 if wait_ms else 1, log.counts

    assert cancel(log, key, wait_ms=wait_ms, principal="eve")[0] == Status.FORBIDDEN
    assert cancel(log, key, wait_ms=wait_ms, owner="bob")[:3] == (Status.BAD_REQUEST, True, "n")
    assert log.counts == before
