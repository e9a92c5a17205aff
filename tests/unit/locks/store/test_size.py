"""The table's size in bytes, and what is refused at its limit."""

import pytest

from raftlock.locks import SIZE_SINCE, VERSIONS, LockTable
from raftlock.locks.snapshot.reader import measure
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.model.logs import apply, random_log
from tests.unit.locks.kit import ID, Log, reloaded


def limit_to_size(log: Log) -> int:
    """Make the table full as it is. Return the limit."""
    log.do(Op.SET_SETTINGS, {"table_size_max_auto": log.table.size})
    return log.table.size


def test_the_formula_is_fixed(log: Log) -> None:
    """Apply refuses by it, so a build that counted otherwise would diverge from its peers and from old logs."""
    sizes = [log.table.size]
    session = log.open()
    sizes.append(log.table.size)
    for slot, (name, metadata) in enumerate(
        [("r", None), ("r" * 500, None), ("é" * 100, None), ("m", {"key": "v" * 100, "k": ""})]
    ):
        log.acquire(session, name, slot=slot, metadata=metadata)
        sizes.append(log.table.size - sum(sizes))
    log.queue(session, "r", slot=4)
    sizes.append(log.table.size - sum(sizes))

    assert sizes == [0, 1_200, 950, 950 + 2 * 407, 950 + 2 * 507, 950 + 2 * 252, 1_400]


@pytest.mark.parametrize("version", [1, SIZE_SINCE - 1, max(VERSIONS)])
@pytest.mark.parametrize("seed", range(3))
def test_the_size_is_the_same_however_a_table_came_about(seed: int, version: int) -> None:
    """Kept by apply, counted anew, or on a node that restarts from snapshots, also of versions that lack it."""
    steady, restarting = LockTable(), LockTable()
    steady.set_version(version)
    restarting.set_version(version)
    sizes = []
    for entry in random_log(seed, 300):
        apply(steady, entry)
        apply(restarting, entry)
        if entry[0] % 20 == 0:
            restarting = reloaded(restarting)
        sizes.append({steady.size, measure(steady), restarting.size})

    assert [found for found in sizes if len(found) > 1] == []


def test_a_full_table_takes_no_session_and_no_acquire(log: Log) -> None:
    """Nothing is recorded, whether the lock is free or held. A retry of what was taken before gets its answer."""
    session = log.open()
    granted = log.acquire(session, "held")
    limit = limit_to_size(log)

    refused = {
        log.do(Op.OPEN_SESSION, b"n" * 16, 10_000),
        log.acquire(session, "free", n=2),
        log.acquire(session, "free", slot=1),
        log.acquire(session, "held", slot=1),
        log.queue(session, "held", slot=1),
    }

    assert refused == {(ID, Status.QUOTA_EXCEEDED, False, "table_size", limit)}
    assert (log.acquire(session, "held"), log.open(nonce=1), log.table.size) == (
        granted,
        session,
        limit,
    )


def test_holders_and_waiters_go_on_in_a_full_table(log: Log) -> None:
    """Leases are renewed, changed, released and handed over, and none of that grows the table."""
    session = log.open()
    log.acquire(session, "r")
    log.acquire(session, "r", slot=1, wait_ms=9_000, metadata={"k": "v" * 900})
    log.do(Op.SET_SETTINGS, {"table_size_max": 1})
    before = log.table.size

    statuses = [
        log.renew("r", 1_001)[0],
        log.do(Op.CHANGE_TTL, "r", 1_001, 5_000, log.index)[1],
        log.release("r", 1_001)[1],
        log.renew("r", 1_002)[0],
    ]

    assert (statuses, log.table.size < before) == ([Status.OK] * 4, True)


def test_a_release_makes_room_within_its_entry(log: Log) -> None:
    """The limit is checked command by command, so batching changes no answer."""
    session = log.open()
    log.acquire(session, "r")
    limit_to_size(log)
    acquires = [
        (int(Op.ACQUIRE), ID, session, 0, n, f"r{n}", "ann", 1_000, 0, None) for n in (2, 3, 4)
    ]

    (answers,) = log.entry(("", "", acquires[0], (int(Op.RELEASE), ID, "r", 1_001), *acquires[1:]))

    assert [answer[1] for answer in answers] == [
        Status.QUOTA_EXCEEDED,
        Status.OK,
        Status.OK,
        Status.QUOTA_EXCEEDED,
    ]


def test_an_operators_limit_overrides_the_leaders_until_it_is_auto_again(log: Log) -> None:
    """A later proposal of the leader does not replace it."""
    session = log.open()
    log.do(Op.CHANGE_SETTING, "table_size_max", str(1 << 20), "more room")
    limit_to_size(log)
    overridden = log.acquire(session, "r")[1]
    log.do(Op.CHANGE_SETTING, "table_size_max", "auto", "as before")

    assert (overridden, log.acquire(session, "s", slot=1)[1]) == (Status.OK, Status.QUOTA_EXCEEDED)


def test_cancels_exceed_the_limit_only_by_their_reserve(log: Log) -> None:
    """A cancel in a new slot is a record too. Beyond the reserve it is told to retry, and one in a used slot goes on."""
    session, *_ = [log.open() for _ in range(10)]
    limit_to_size(log)

    answers = [log.cancel(session, slot=slot) for slot in range(3)]

    assert [*answers, log.cancel(session, slot=0, n=2)] == [
        (ID, Status.CANCELLED, True, 0, 0, 0),
        (ID, Status.CANCELLED, True, 0, 0, 0),
        (ID, Status.OVERLOADED, False, 1_000, "table_size"),
        (ID, Status.CANCELLED, True, 0, 0, 0),
    ]


def test_an_emptied_table_has_no_size(log: Log) -> None:
    """Locks, waiters, slots and the session give back all that they counted."""
    session = log.open()
    log.acquire(session, "é" * 200, ttl_ms=0, metadata={"k": "v"})
    log.queue(session, "é" * 200, slot=1)
    log.acquire(session, "r" * 200, slot=2)
    log.close(session)
    log.sweep(session)
    log.expire("r" * 200, 1_002, 5)

    assert log.table.size == 0


def test_an_older_version_takes_no_limit() -> None:
    """Its log replays as it did."""
    log = Log(version=SIZE_SINCE - 1)

    answer = log.do(Op.SET_SETTINGS, {"table_size_max": 1})

    why = "table_size_max is none of sessions_max, slots_max, waiters_per_resource_max"
    assert answer == (0, Status.BAD_REQUEST, True, "settings", why)
