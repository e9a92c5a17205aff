"""Entries of many commands: what carries over from one command to the next, and spilled transitions."""

from raftlock.locks.state_machine import SPILL_FROM
from raftlock_wire.requests import Acquire, CloseSession, Recover, Release
from raftlock_wire.status import Status
from tests.unit.locks.kit import ADDRESS, Log, wall


def acquire(session: int, slot: int) -> Acquire:
    """Return an acquire of a name that only this slot of this session asks for."""
    return Acquire(1, session, slot, 1, f"r{session}.{slot}", "ann", 1_000, 0, None)


def test_acquires_of_one_sender_go_to_their_own_sessions(log: Log) -> None:
    first, second = log.open(), log.open()

    log.entry(("", ADDRESS, acquire(first, 0), acquire(second, 1), acquire(first, 2)))

    assert {s.session_id: list(s.slots) for s in log.table.sessions} == {first: [0, 2], second: [1]}


def test_an_acquire_sees_that_its_session_was_closed_in_the_same_group(log: Log) -> None:
    session = log.open()
    requests = acquire(session, 0), CloseSession(1, session), acquire(session, 1)

    [answers] = log.entry(("", ADDRESS, *requests))

    assert [answer[1] for answer in answers] == [Status.OK, Status.OK, Status.SESSION_EXPIRED]


def test_an_acquire_sees_a_recovery_in_the_same_group(log: Log) -> None:
    session = log.open()
    recover = Recover(id=0, token_floor=0, refuse_until_us=0)

    [answers] = log.entry(("", "", acquire(session, 0), recover, acquire(session, 1)))

    assert [answer[1] for answer in answers] == [Status.OK, Status.OK, Status.SESSION_EXPIRED]


def test_spilled_and_returned_transitions_are_all_of_them_in_order(log: Log) -> None:
    session, count = log.open(), SPILL_FROM + 1
    acquires = [acquire(session, slot) for slot in range(count)]
    releases = [Release(1, one.resource, log.table.token + 1 + one.slot) for one in acquires]
    groups, twin = [("", ADDRESS, *acquires), ("", ADDRESS, *releases)], log.table.clone()
    entry = log.index + 1, log.table.stamp_us, wall(log.index + 1), groups
    spilled = []

    rest = log.table.apply(*entry, lambda _wall_us, some: spilled.extend(some)).transitions

    assert (len(spilled), len(rest)) == (2 * SPILL_FROM, 2)
    assert spilled + rest == twin.apply(*entry).transitions
    assert log.table.digest() == twin.digest()
