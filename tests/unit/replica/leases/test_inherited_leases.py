"""Leases that a new leader finds, and that end much later: the table remembers them meanwhile (L5, L6)."""

from raftlock.replica.leases import inherited as module
from tests.unit.locks.kit import Log
from tests.unit.replica.lease_kit import ELECTED_US, S, applied, elected, table_with


def test_a_lease_that_ends_much_later_is_armed_in_time() -> None:
    """The table remembers it meanwhile: a new leader of ten million such leases has other things to do (L5, L6)."""
    log, session = table_with()
    day_us = 86_400 * S
    log.acquire(session, "day", slot=1, ttl_ms=86_400_000)
    stamp_us = log.table.stamp_us
    leases = elected(log)
    first = dict(leases.locks.items())
    shown = leases.shown_ms(log.table, "day", 1_002, ELECTED_US)
    looks = 0
    while 1_002 not in leases.locks:
        wake_us = leases.next_us()
        assert wake_us is not None
        now_us = max(wake_us, ELECTED_US)
        leases.due(log.table, now_us)
        while leases.arm_slice(log.table, now_us):
            pass
        looks += 1

    assert (first, shown) == ({1_001: ELECTED_US + S}, (stamp_us + day_us - ELECTED_US) // 1_000)
    assert leases.locks.get(1_002) == stamp_us + day_us
    assert (looks <= 12, stamp_us + day_us - now_us >= module.AHEAD_US) == (True, True)


def test_a_new_leader_knows_the_end_of_a_lease_that_runs_out_by_force() -> None:
    """Each renewal of it is answered ENDING, with the time that is left, and arms nothing."""
    log, session = table_with()
    log.acquire(session, "day", slot=1, ttl_ms=86_400_000)
    stamp_us = log.table.stamp_us
    log.force("day", 1_002, now=False)
    leases = elected(log)

    assert leases.expires_in_ms(1_002, stamp_us) == 86_400_000


def test_new_leader_rarely_rescans_though_leases_end_every_second() -> None:
    """One look at ten million leases takes many seconds: one after the other, they were all that it did (L5)."""
    log = Log(logged_renewal_ttl_ms=60_000)
    session = log.open(ttl_ms=300_000)
    for i in range(600):
        log.acquire(session, f"r{i}", slot=i, ttl_ms=61_000 + i * 1_000)
    leases = elected(log)
    looks = []
    for second in range(700):
        now_us = ELECTED_US + second * S
        if leases.arm_slice(log.table, now_us):
            looks.append(second)
            while leases.arm_slice(log.table, now_us):
                pass
        leases.due(log.table, now_us)

    assert (len(leases.locks), len(looks) <= 4, looks[0] >= 59) == (0, True, True)


def test_scan_in_progress_is_not_reported_as_overdue() -> None:
    """It takes many turns, and the metric of what is overdue would tell people of leases that end late."""
    log = Log()
    log.acquire(log.open(ttl_ms=300_000), "hour", ttl_ms=3_600_000)
    leases = elected(log)
    leases.sessions.clear()
    look_us = leases.next_us()
    assert look_us is not None
    more = leases.arm_slice(log.table, look_us + S)
    next_us = leases.next_us()

    assert (more, next_us is None or next_us > look_us + S) == (True, True)


def test_lease_renewed_before_a_rescan_keeps_its_deadline() -> None:
    """What the table remembers of it is the older one (L3)."""
    log = Log(logged_renewal_ttl_ms=86_400_000)
    log.acquire(log.open(), "r", ttl_ms=3_600_000)
    leases = elected(log)
    grant = log.table.lookup("r")
    assert grant is not None
    leases.renew(grant, ELECTED_US + 600 * S)
    later_us = ELECTED_US + 3_599 * S
    while leases.arm_slice(log.table, later_us):
        pass

    assert dict(leases.locks.items()) == {1_001: ELECTED_US + 4_200 * S}


def test_lease_forced_with_an_expire_in_flight_is_not_rearmed() -> None:
    """A lease that an administrator forces to run out while its Expire is in flight is not armed again (L3).

    Mistaken for a lease inherited at the election, it would get a second Expire and be reported overdue by the age of
    the leadership.
    """
    log = Log()
    session = log.open(ttl_ms=300_000)
    leases = elected(log)
    log.acquire(session, "r", ttl_ms=1_000)
    applied(leases, log, log.table.stamp_us)
    now_us = ELECTED_US + 100 * S
    (command,) = leases.due(log.table, now_us)
    log.force("r", 1_001, now=False)
    applied(leases, log, now_us)
    armed, again = dict(leases.locks.items()), leases.due(log.table, now_us)
    log.expire(*command.fields()[2:])

    assert (armed, again, log.table.lookup("r")) == ({}, [], None)
