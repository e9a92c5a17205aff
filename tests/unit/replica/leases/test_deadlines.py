"""A leader's memory of deadlines, beside the table that it arms from (L1 to L6, L10, R5)."""

import sys
from typing import Any
from unittest import mock

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftlock.replica.leases import expiry, inherited
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.timers import PAGE_BITS, TICK_US
from raftlock.replica.leases.waits import wait_key
from raftlock_wire.limits import SLOTS_MAX
from raftlock_wire.messages import Op
from raftlock_wire.requests import ExpireLock, ExpireSession, WaitTimeout
from tests.unit.locks.kit import ADDRESS, Log
from tests.unit.replica.lease_kit import ELECTED_US, S, applied, elected, table_with

# a new leader (L1, L5, L6)


def test_nothing_of_an_earlier_leadership_is_left() -> None:
    """Deadlines belong to one node and term: an old one would end a lease that others have renewed since (L1)."""
    log, session = table_with()
    leases = elected(log)
    leases.command_begins(1_001, 0)
    leases.waits_changed([(session, 0, 1, 500)], [], 0)

    leases.end()

    assert (
        len(leases.locks),
        len(leases.sessions),
        len(leases.waits),
        leases.in_flight(1_001),
        leases.arm_slice(log.table, ELECTED_US),
        leases.next_us(),
    ) == (0, 0, 0, False, False, None)


def test_a_scan_that_is_abandoned_does_not_keep_the_table() -> None:
    """A server seldom collects garbage, so a reference cycle would keep gigabytes."""
    log, _ = table_with()
    before = sys.getrefcount(log.table)
    leases = elected(log, armed=False)

    leases.end()

    assert sys.getrefcount(log.table) == before


def test_new_leader_arms_each_deadline_from_its_own_start_time() -> None:
    """Own leases, sessions, offers and waits from the election; the logged class from its stamp (L5, L6, L10, R5)."""
    log, session = table_with()
    log.acquire(session, "logged", slot=1, ttl_ms=60_000)
    logged_stamp_us = log.table.stamp_us
    log.acquire(session, "tied", slot=2, ttl_ms=0)
    log.acquire(session, "cut", slot=3, ttl_ms=0)
    log.force("cut", 1_004, now=False)
    other = log.open(ttl_ms=1_000)
    log.queue(other, "r")
    log.acquire(other, "o", slot=1)
    log.acquire(session, "o", slot=4, ttl_ms=60_000, wait_ms=7_000)
    log.linger()
    log.release("o", 1_005)

    leases = elected(log)

    assert dict(leases.locks.items()) == {
        1_001: ELECTED_US + 1 * S,
        1_002: logged_stamp_us + 60 * S,
        1_004: ELECTED_US + 10 * S,
        1_006: ELECTED_US + 2 * S,
    }
    assert dict(leases.sessions.items()) == {
        session: ELECTED_US + 10 * S,
        other: ELECTED_US + 1 * S,
    }
    assert dict(leases.waits.items()) == {wait_key(other, 0): ELECTED_US + 9 * S}


def test_arming_runs_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    """A turn arms a bounded number; what is not armed yet cannot expire (L5)."""
    monkeypatch.setattr(inherited, "ARM_SLICE", 3)
    log = Log()
    for _ in range(10):
        log.open(ttl_ms=1_000)
    leases = elected(log, armed=False)
    more = leases.arm_slice(log.table, ELECTED_US)
    first = len(leases.sessions)
    while leases.arm_slice(log.table, ELECTED_US):
        pass

    assert (more, first, len(leases.sessions)) == (True, 3, 10)


def test_the_first_slices_are_small() -> None:
    """Clients that waited for the election need several turns, which must be short."""
    log = Log()
    for _ in range(3 * inherited.FIRST_SLICE):
        log.open(ttl_ms=1_000)
    leases, armed = elected(log, armed=False), []
    for after_us in (inherited.FIRST_US - 1, inherited.FIRST_US):
        leases.arm_slice(log.table, ELECTED_US + after_us)
        armed.append(len(leases.sessions))

    assert armed == [inherited.FIRST_SLICE, 3 * inherited.FIRST_SLICE]


def test_lease_renewed_before_arming_keeps_the_later_deadline() -> None:
    """A renewal that comes first arms from its receipt, but never before the full ttl from the election (L5)."""
    log, session = table_with()
    grant = log.table.lookup("r")
    assert grant is not None
    found = []
    for receipt_us in (ELECTED_US - 9, ELECTED_US + 700_000):
        leases = elected(log, armed=False)
        leases.renew(grant, receipt_us)
        leases.keep_alive(session, 10_000, receipt_us)
        while leases.arm_slice(log.table, ELECTED_US):
            pass
        found.append((leases.locks.get(1_001), leases.sessions.get(session)))

    assert found == [
        (ELECTED_US + 1 * S, ELECTED_US + 10 * S),
        (ELECTED_US + 1_700_000, ELECTED_US + 10_700_000),
    ]


# grants made at once


def test_each_lease_of_an_entry_has_its_own_ttl() -> None:
    """They are armed together, and count from the entry's stamp."""
    log = Log()
    session = log.open()
    requests = [
        (int(Op.ACQUIRE), 7, session, slot, 1, f"r{slot}", "ann", slot * 100, 0, None)
        for slot in range(50)
    ]
    log.entry(("", ADDRESS, *requests))
    leases = Deadlines()
    leases.made(log.table, log.last.new_grants)

    # The first lives in its session, and has no lease of its own.
    armed = {1_001 + slot: log.table.stamp_us + slot * 100_000 for slot in range(1, 50)}
    assert dict(leases.locks.items()) == armed


# renewals (L3, L4)


def test_older_renewal_does_not_move_a_deadline_back() -> None:
    """Renewals that waited go on with older receipts than one that did not: the latest counts (L3)."""
    log, session = table_with()
    grant = log.table.lookup("r")
    assert grant is not None
    leases = elected(log)
    leases.renew(grant, ELECTED_US + 500_000)
    leases.renew(grant, ELECTED_US + 400_000)
    leases.keep_alive(session, 10_000, ELECTED_US + 500_000)
    leases.keep_alive(session, 10_000, ELECTED_US + 400_000)

    assert (leases.locks.get(1_001), leases.sessions.get(session)) == (
        ELECTED_US + 1_500_000,
        ELECTED_US + 10_500_000,
    )


def test_a_shorter_ttl_shortens_the_deadline() -> None:
    """A change of the ttl counts from its stamp, also when that is earlier than what was armed (L1)."""
    log, _ = table_with(own_ms=9_000)
    leases = Deadlines()
    leases.begin(0)
    applied(leases, log, 0)
    before = leases.locks.get(1_001)
    log.do(Op.CHANGE_TTL, "r", 1_001, 1_000, 3)
    applied(leases, log, 0)

    assert (before, leases.locks.get(1_001)) == (3_000 + 9 * S, 4_000 + 1 * S)


def test_expires_in_is_an_estimate_and_never_negative() -> None:
    """None for what has no deadline here (its session's, or not armed yet)."""
    log, _ = table_with()
    leases = elected(log)

    assert [leases.expires_in_ms(1_001, now) for now in (ELECTED_US, ELECTED_US + 2 * S)] + [
        leases.expires_in_ms(7, 0)
    ] == [1_000, 0, None]


# due (L2, L3)


def due(leases: Deadlines, log: Log, now_us: int) -> list[tuple[Any, ...]]:
    """Return the commands for what is due, in their wire form."""
    return [expire.fields() for expire in leases.due(log.table, now_us)]


def test_due_expiry_is_proposed_once_with_the_current_rev() -> None:
    """Sessions and locks; while the Expire is in flight no second one is (L3)."""
    log, session = table_with()
    leases = elected(log)
    log.do(Op.CHANGE_TTL, "r", 1_001, 1_000, 3)
    now_us = ELECTED_US + 20 * S

    first, second = due(leases, log, now_us), due(leases, log, now_us)

    assert (first, second, leases.in_flight(1_001), leases.in_flight(-session)) == (
        [
            (Op.EXPIRE_SESSION, 0, session, 2),
            (Op.EXPIRE_LOCK, 0, "r", 1_001, 4),
        ],
        [],
        True,
        True,
    )


@pytest.mark.parametrize("kind", ["lock", "session"])
def test_arming_skips_leases_with_an_expire_in_flight(kind: str) -> None:
    """A lease that came due before a new leader's slices came to it is not armed again beside its Expire (L3)."""
    log, session = table_with()
    leases = elected(log, armed=False)
    if kind == "lock":
        grant = log.table.lookup("r")
        assert grant is not None
        leases.renew(grant, ELECTED_US)
    else:
        leases.keep_alive(session, 10_000, ELECTED_US)
    first = due(leases, log, ELECTED_US + 20 * S)
    while leases.arm_slice(log.table, ELECTED_US):
        pass
    armed = leases.locks if kind == "lock" else leases.sessions

    assert (len(first), len(armed)) == (1, 0)


def test_an_entry_carries_a_bounded_number_of_expiries(monkeypatch: pytest.MonkeyPatch) -> None:
    """The rest is in the next one, both kinds counted."""
    monkeypatch.setattr(expiry, "EXPIRIES_PER_ENTRY_MAX", 3)
    log = Log()
    session = log.open(ttl_ms=1_000)
    log.open(ttl_ms=1_000)
    for slot in range(4):
        log.acquire(session, f"r{slot}", slot=slot)
    leases = elected(log)

    sizes = [len(due(leases, log, ELECTED_US + 9 * S)) for _ in range(3)]

    assert sizes == [3, 3, 0]


def test_an_entry_ends_fewer_sessions_than_leases(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ending a session is more work. Leases that nobody waits for fill the rest of the entry."""
    monkeypatch.setattr(expiry, "EXPIRIES_PER_ENTRY_MAX", 5)
    monkeypatch.setattr(expiry, "DUE_STEPS_PER_ENTRY_MAX", 2)
    log = Log()
    for number in range(4):
        log.acquire(log.open(ttl_ms=1_000), f"r{number}")

    codes = [command[0] for command in due(elected(log), log, ELECTED_US + 9 * S)]

    assert codes == [Op.EXPIRE_SESSION] * 2 + [Op.EXPIRE_LOCK] * 3


def test_an_expiry_with_a_handover_counts_twice_however_long_the_queue(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """If each waiter counted, a few busy locks would take an entry each, and delay all others."""
    monkeypatch.setattr(expiry, "EXPIRIES_PER_ENTRY_MAX", 4)
    log = Log()
    session, waiter = log.open(ttl_ms=60_000), log.open(ttl_ms=60_000)
    for slot in range(4):
        log.acquire(session, f"r{slot}", slot=slot)
        for place in range(3):
            log.queue(waiter, f"r{slot}", slot=3 * slot + place)
    leases = elected(log)

    sizes = [len(due(leases, log, ELECTED_US + 9 * S)) for _ in range(3)]

    assert sizes == [2, 2, 0]


@given(st.lists(st.tuples(st.integers(1, 8), st.integers(0, 4)), max_size=12), st.integers(1, 8))
@example([(1, 1), (1, 1), (2, 0)], 2)
def test_leases_end_in_the_order_of_their_deadlines(held: list[tuple[int, int]], most: int) -> None:
    """Leases expire in deadline order, including those that did not fit into an entry (guarantee 4).

    If those went to the back, their waiters would wait for the whole of a mass expiry.
    """
    log = Log()
    session, waiter = log.open(ttl_ms=60_000), log.open(ttl_ms=60_000)
    for slot, (ttl_s, waiters) in enumerate(held):
        log.acquire(session, str(slot), slot=slot, ttl_ms=ttl_s * 1_000)
        for place in range(waiters):
            log.queue(waiter, str(slot), slot=4 * slot + place)
    leases = elected(log)

    with mock.patch.multiple(expiry, EXPIRIES_PER_ENTRY_MAX=2 * most, DUE_STEPS_PER_ENTRY_MAX=most):
        entries = [due(leases, log, ELECTED_US + 9 * S + n * TICK_US) for n in range(12)]

    ttls_s = [held[int(one[2])][0] for entry in entries for one in entry]
    assert ttls_s == sorted(ttl_s for ttl_s, _ in held)


def test_lease_that_already_ended_is_not_expired() -> None:
    """A lock or session that is over by the table has nothing left to expire."""
    log, session = table_with()
    leases = elected(log)
    log.release("r", 1_001)
    log.acquire(session, "s", slot=1, ttl_ms=0)
    log.close(session)

    assert due(leases, log, ELECTED_US + 20 * S) == []


@pytest.mark.parametrize("kind", ["lock", "session"])
def test_an_expire_without_effect_leaves_the_lease_due(kind: str) -> None:
    """It is proposed again at once, with the rev of then (L3)."""
    log, session = table_with()
    leases = elected(log)
    now_us = ELECTED_US + (1_100_000 if kind == "lock" else 20 * S)
    code, what = (Op.EXPIRE_LOCK, "r") if kind == "lock" else (Op.EXPIRE_SESSION, session)
    commands = [one for one in leases.due(log.table, now_us) if one.code == code]

    free = leases.expires_applied(log.table, commands, (), now_us)
    again = [c[:3] for c in due(leases, log, now_us + 20_000)]

    assert (free, (code, 0, what) in again) == ([1_001 if kind == "lock" else -session], True)


@pytest.mark.parametrize("ttl_ms", [0, 60_000])
def test_offer_expire_racing_its_first_renewal_leaves_no_offer_deadline(
    ttl_ms: int,
) -> None:
    """An offer's deadline is dropped once its first renewal is applied (L3, L10).

    With a slow quorum, the renewal and the offer's Expire are both in the log before either is applied. The Expire has
    no effect. If the deadline stayed, a second Expire would end the lock while its session is alive: two holders.
    """
    log, _ = table_with()
    log.acquire(log.open(ttl_ms=30_000), "r", ttl_ms=ttl_ms, wait_ms=9_000)
    leases = elected(log)
    log.linger()
    log.release("r", 1_001)
    applied(leases, log, ELECTED_US)
    # Both are in the log before either is applied: its majority took longer than the offer.
    (command,) = leases.due(log.table, ELECTED_US + 3 * S)
    log.renew("r", 1_002)
    lease = log.table.stamp_us + ttl_ms * 1_000
    applied(leases, log, ELECTED_US)
    log.expire(*command.fields()[2:])
    applied(leases, log, ELECTED_US)
    leases.expires_applied(log.table, [command], log.last.ended, ELECTED_US + 3 * S)

    assert dict(leases.locks.items()) == ({1_002: lease} if ttl_ms else {})


def test_an_expire_that_took_effect_leaves_nothing() -> None:
    """Neither a deadline nor a command in flight."""
    log, _ = table_with()
    leases = elected(log)
    commands = leases.due(log.table, ELECTED_US + 1_100_000)
    log.expire("r", 1_001, 3)
    applied(leases, log, 0)

    free = leases.expires_applied(log.table, commands, log.last.ended, ELECTED_US + 2 * S)

    assert (free, len(leases.locks), leases.commands_in_flight) == ([1_001], 0, 0)


def test_a_lease_that_is_renewed_and_released_before_its_expire_leaves_no_deadline() -> None:
    """The renewal in the log has armed it again, although its Expire is still in flight."""
    log, _ = table_with()
    leases = elected(log)
    leases.due(log.table, ELECTED_US + 1_100_000)
    log.renew("r", 1_001)
    applied(leases, log, 0)
    armed = len(leases.locks)

    log.release("r", 1_001)
    applied(leases, log, 0)

    assert (armed, len(leases.locks)) == (1, 0)


def test_renewals_wait_for_all_earlier_commands_in_flight() -> None:
    """In whichever order these are applied, and for no later one (L3)."""
    leases = Deadlines()
    for receipt_us in (10, 20, 40):
        leases.command_begins(7, receipt_us)
    held_back = [leases.holds_back(7, 30)]
    for receipt_us in (20, 10):
        leases.command_ends(7, receipt_us)
        held_back.append(leases.holds_back(7, 30))

    assert (held_back, leases.holds_back(7, 40)) == ([True, True, False], True)


def test_a_due_item_names_its_lease() -> None:
    """Tokens are positive, sessions negative: one cannot be taken for the other."""
    log, session = table_with()
    leases = elected(log)

    assert leases.due(log.table, ELECTED_US + 20 * S) == [
        ExpireSession(0, session, 2),
        ExpireLock(0, "r", 1_001, 3),
    ]


# at_expiry (L9)


def test_force_at_expiry_keeps_the_deadline() -> None:
    """An own lease runs out when it would have."""
    log, _ = table_with()
    leases = elected(log)
    before = dict(leases.locks.items())
    log.force("r", 1_001, now=False)
    applied(leases, log, ELECTED_US + 900_000)

    assert dict(leases.locks.items()) == before


def test_detached_lock_gets_the_session_ttl_from_apply_time() -> None:
    """From then on it has a deadline of its own (L9)."""
    log = Log()
    log.acquire(log.open(ttl_ms=10_000), "r", ttl_ms=0)
    leases = elected(log)
    log.force("r", 1_001, now=False)
    applied(leases, log, ELECTED_US + 700_000)

    assert dict(leases.locks.items()) == {1_001: ELECTED_US + 10_700_000}


@pytest.mark.parametrize(
    ("kind", "expected_us"), [("own", 1 * S), ("offer", 2 * S), ("logged", None)]
)
def test_force_at_expiry_before_arming_gives_the_normal_deadline(
    kind: str, expected_us: int | None
) -> None:
    """A new leader that has not come to it gives it no more than its time: an offer min(ttl, 2 s) (L5, L6, L10)."""
    log = Log()
    session = log.open()
    token = 1_001
    log.acquire(session, "r", ttl_ms=60_000 if kind == "logged" else 1_000)
    stamp_us = log.table.stamp_us
    if kind == "offer":
        log.acquire(log.open(), "r", ttl_ms=86_400_000, wait_ms=9_000)
        log.linger()
        log.release("r", 1_001)
        token = 1_002
    leases = elected(log, armed=False)
    log.force("r", token, now=False)
    applied(leases, log, ELECTED_US + 300_000)
    while leases.arm_slice(log.table, ELECTED_US):
        pass

    expected = stamp_us + 60 * S if expected_us is None else ELECTED_US + expected_us
    assert dict(leases.locks.items()) == {token: expected}


# offers (L10)


@pytest.mark.parametrize(("ttl_ms", "expected_us"), [(500, S // 2), (60_000, 2 * S), (0, 2 * S)])
def test_offer_and_accepted_lock_have_their_own_deadlines(ttl_ms: int, expected_us: int) -> None:
    """Offered: min(ttl, 2 s); taken up: the lease from that entry's stamp, or none in a session (L10)."""
    log, _ = table_with()
    log.acquire(log.open(ttl_ms=30_000), "r", ttl_ms=ttl_ms, wait_ms=9_000)
    leases = elected(log)
    log.linger()
    log.release("r", 1_001)
    applied(leases, log, ELECTED_US)
    offered = leases.locks.get(1_002)
    log.renew("r", 1_002)
    applied(leases, log, ELECTED_US)

    assert (offered, leases.locks.get(1_002)) == (
        ELECTED_US + expected_us,
        log.table.stamp_us + ttl_ms * 1_000 if ttl_ms else None,
    )


# waits (R5)


def test_waits_share_pages_across_sessions_and_across_slots() -> None:
    """Each slot has its own key, and neither kind of load needs a page for every wait."""
    sessions = {wait_key(session, 0) for session in range(256)}
    slots = {wait_key(1, slot) for slot in range(256)}
    every = {wait_key(session, slot) for session in range(40) for slot in range(SLOTS_MAX)}

    pages = [len({key >> PAGE_BITS for key in keys}) for keys in (sessions, slots)]

    assert (pages, len(every)) == ([16, 16], 40 * SLOTS_MAX)


def test_a_wait_is_armed_and_forgotten_by_its_key() -> None:
    """What an entry both began and ended is not armed; what took another's place is."""
    leases = Deadlines()
    leases.waits_changed([(1, 0, 1, 500), (1, 1, 1, 500)], [], 0)
    leases.waits_changed([(1, 0, 2, 900), (2, 0, 1, 500)], [(1, 0, 1), (2, 0, 1)], 0)

    armed = dict(leases.waits.items())

    assert (armed, leases.waits_due(10 * S, 2_000)) == (
        {wait_key(1, 0): 900_000, wait_key(1, 1): 500_000},
        [WaitTimeout(0, 1, 1, 1), WaitTimeout(0, 1, 0, 2)],
    )


def test_a_wait_that_ended_before_a_new_leader_came_to_it_hides_no_later_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A new leader arms waits from a copy of the queue, including one that has ended since (R5).

    The slot's next wait must replace that timer, or it never times out.
    """
    monkeypatch.setattr(inherited, "ARM_SLICE", 1)
    log, session = table_with()
    log.queue(session, "r", slot=1)
    log.queue(session, "r", slot=2)
    leases = elected(log, armed=False)
    while not leases.waits:
        leases.arm_slice(log.table, ELECTED_US)
    log.cancel(session, slot=2)
    applied(leases, log, ELECTED_US)
    while leases.arm_slice(log.table, ELECTED_US):
        pass
    log.acquire(session, "r", slot=2, n=2, wait_ms=200)
    applied(leases, log, ELECTED_US)

    assert leases.waits_due(ELECTED_US + 210_000, 9) == [WaitTimeout(0, session, 2, 2)]


def test_next_wakeup_is_the_earliest_deadline() -> None:
    """Locks, sessions and waits together."""
    log, session = table_with()
    leases = elected(log)
    before = leases.next_us()
    leases.waits_changed([(session, 0, 1, 500)], [], ELECTED_US)

    assert (before, leases.next_us()) == (ELECTED_US + 1_010_000, ELECTED_US + 510_000)
