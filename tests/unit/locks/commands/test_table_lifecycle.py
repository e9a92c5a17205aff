"""A cluster's life: genesis, a restore, settings, and what ends the process (T1, T2)."""

import pytest

from raftlock.locks import SETTINGS_SINCE, LockTable, UnknownCommand, open_sweeps, setting_problem
from raftlock_wire.invariant import InvariantViolation
from raftlock_wire.messages import Op
from raftlock_wire.requests import KeepAlive, OpenSession
from raftlock_wire.status import Status
from tests.unit.locks.kit import ID, Log, list_page, typed, wall


def test_tokens_start_where_genesis_says_and_grow_by_one(log: Log) -> None:
    """The counter starts in the log, and each grant takes the next number (T1)."""
    session = log.open()

    tokens = [log.acquire(session, f"r{i}", slot=i)[4] for i in range(3)]

    assert tokens == [1_001, 1_002, 1_003]


def test_a_second_genesis_does_nothing(log: Log) -> None:
    """A leader that was deposed before its genesis was applied may have appended it all the same (T1)."""
    log.do(Op.GENESIS, 5, 0)

    assert (log.table.token, log.table.settings.logged_renewal_ttl_ms) == (1_000, 60_000)


def test_genesis_settings_apply_within_its_own_entry() -> None:
    """A client's commands may follow it there, and a miscounted lease would let the lease clock stand still (L6, L7)."""
    table = LockTable()
    genesis = (int(Op.GENESIS), 0, 1_000, 5_000)
    opening = (int(Op.OPEN_SESSION), 1, b"n" * 16, 10_000)
    acquire = (int(Op.ACQUIRE), 2, 1, 0, 1, "r", "me", 6_000, 0, None)
    table.apply(1, 0, 0, typed([("", "", genesis), ("", "", opening, acquire)]))

    assert (table.lock_count, table.needs_clock) == (1, True)


def test_nothing_comes_before_genesis() -> None:
    """A command before it would be granted under tokens that are lower than those of an earlier life."""
    table = LockTable()

    with pytest.raises(InvariantViolation, match="genesis"):
        table.apply(1, 0, 0, [("", "", OpenSession(ID, b"n" * 16, 10_000))])


def test_an_unknown_command_stops_the_node(log: Log) -> None:
    """What this version does not define is never skipped."""
    with pytest.raises(
        UnknownCommand,
        match=f"command {KeepAlive.code} at index 2 is not defined in state machine version {log.table.version}",
    ):
        log.entry(("", "", KeepAlive(ID, 1)))


@pytest.mark.parametrize(
    ("index", "stamp_us", "wall_us", "what"),
    [
        (1, 9_000, 9_000_000, "in order"),
        (2, 999, 9_000_000, "go back"),
        (2, 9_000, 5_000_999, "go back"),
    ],
)
def test_index_and_stamps_cannot_go_backwards(
    index: int, stamp_us: int, wall_us: int, what: str
) -> None:
    """Neither index nor stamp nor wall time: each is a broken invariant of who feeds the table."""
    log = Log()

    with pytest.raises(InvariantViolation, match=what):
        log.table.apply(index, stamp_us, wall_us, [])


# restores


def restored(*, floor: int = 0, refuse_until_us: int = 100_000) -> tuple[Log, int]:
    """Return a log with locks, waiters and a session cut, after a NewLife, and a new session."""
    log = Log(logged_renewal_ttl_ms=1_000)
    session = log.open()
    log.acquire(session, "r")
    log.acquire(session, "s", slot=1, ttl_ms=0)
    log.queue(session, "r", slot=2)
    log.do(Op.NEW_LIFE, floor, refuse_until_us)
    return log, session


def test_recover_ends_everything_in_one_step() -> None:
    """Leases, waiters, sessions and their nonces are gone; nothing is left to sweep (T2)."""
    log, session = restored(refuse_until_us=0)

    assert (
        log.counts,
        log.token("r"),
        log.close(session),
        open_sweeps(log.table),
        list_page(log.table, 0, "", "", 10),
        log.table.needs_clock,
    ) == ((0, 0, 0), 0, (ID, Status.SESSION_EXPIRED, True), [], ([], ""), False)


def test_recover_forgets_nonces() -> None:
    """The nonce of a session of the life before opens a new one, and ids are never given twice."""
    log, session = restored()

    answer = log.do(Op.OPEN_SESSION, session.to_bytes(16, "big"), 10_000)

    assert answer == (ID, Status.OK, True, session + 1, 10_000, 0)


@pytest.mark.parametrize(
    ("token", "floor", "expected"),
    [
        (1_000, 0, wall(5)),
        (wall(9), 0, wall(9) + 2),
        (1_000, wall(9), wall(9)),
    ],
)
def test_tokens_after_recover_exceed_all_earlier_ones(
    token: int, floor: int, expected: int
) -> None:
    """The counter becomes the largest of the old one + 1, the wall clock and the operator's floor (T2)."""
    log = Log(token=token)
    log.acquire(log.open(), "r")
    log.do(Op.SET_SETTINGS, {})

    log.do(Op.NEW_LIFE, floor, 0)

    assert (log.index, log.table.token) == (5, expected)


def test_acquires_are_refused_until_the_lease_clock_shows_the_time() -> None:
    """Until then they get OVERLOADED, not final, and nothing is recorded; from then on they are granted (T2)."""
    log, _ = restored(refuse_until_us=100_000)
    session = log.open()
    answers, clock = [], []
    for stamp_us in (50_000, 99_999, 100_000):
        log.skipped_us = stamp_us - (log.index + 1) * 1_000
        answers.append(log.acquire(session, "r", ttl_ms=500))
        clock.append(log.table.needs_clock)

    assert (answers, clock) == (
        [
            (ID, Status.OVERLOADED, False, 51, "restore"),
            (ID, Status.OVERLOADED, False, 1, "restore"),
            (ID, Status.OK, True, 0, log.table.token, log.index),
        ],
        [True, True, False],
    )


def test_recover_does_not_affect_a_snapshot_in_progress() -> None:
    """A snapshot that is being made shows the life before, whole."""
    log = Log()
    log.acquire(log.open(), "r")
    before = log.table.digest()
    stream = log.table.begin_snapshot()
    log.do(Op.NEW_LIFE, 0, 0)
    loader = LockTable.loader()
    while (chunk := stream.next_chunk()) is not None:
        loader.feed(chunk)

    assert (loader.finish().digest(), log.table.stream) == (before, None)


@pytest.mark.parametrize(("remaining_ms", "left_ms"), [(0, 0), (10, 10), (5_000, 93)])
def test_the_wait_can_be_shortened_and_not_lengthened(remaining_ms: int, left_ms: int) -> None:
    """The answer says what is left, and acquires are refused for exactly that long (T2)."""
    log, _ = restored(refuse_until_us=100_000)

    answer = log.do(Op.SHORTEN_RECOVERY_WAIT, remaining_ms, "no lease was longer")

    assert (answer, log.table.refuse_until_us - log.table.stamp_us) == (
        (ID, Status.OK, True, left_ms),
        left_ms * 1_000,
    )


def test_a_late_duplicate_does_not_start_the_wait_again() -> None:
    """Once the shortened wait is over, locks are granted."""
    log, _ = restored(refuse_until_us=10**9)
    session = log.open()
    log.do(Op.SHORTEN_RECOVERY_WAIT, 50, "no lease was longer")
    early = log.acquire(session, "r")[1]
    log.skipped_us += 50_000

    again = log.do(Op.SHORTEN_RECOVERY_WAIT, 50, "no lease was longer")

    assert (early, again[3], log.acquire(session, "r")[1]) == (Status.OVERLOADED, 0, Status.OK)


# settings


def test_settings_are_changed_by_name(log: Log) -> None:
    """What is named changes, the rest stays."""
    before = log.table.settings

    answer = log.do(Op.SET_SETTINGS, {"sessions_max": 3, "waiters_per_resource_max": 4})

    assert (answer, log.table.settings) == (
        (0, Status.OK, True),
        before._replace(sessions_max=3, waiters_per_resource_max=4),
    )


@pytest.mark.parametrize("name", ["colour", "logged_renewal_ttl_ms"])
def test_an_unknown_or_a_fixed_setting_is_refused(log: Log, name: str) -> None:
    """The answer says which and what there is; logged_renewal_ttl_ms is fixed at bootstrap (L6)."""
    before = log.table.settings

    answer = log.do(Op.SET_SETTINGS, {name: 1, "sessions_max": 3})

    assert (answer[1], answer[4], log.table.settings) == (
        Status.BAD_REQUEST,
        f"{name} is none of sessions_max, slots_max, table_size_max, table_size_max_auto, waiters_per_resource_max",
        before,
    )


@pytest.mark.parametrize(
    ("name", "text", "value"),
    [("sessions_max", "3", 3), ("audit_full", "refuse_acquires", "refuse_acquires")],
)
def test_change_setting_command_updates_one_setting(
    log: Log, name: str, text: str, value: int | str
) -> None:
    """By a command of its own, from the version on that has it."""
    log.table.set_version(SETTINGS_SINCE)
    before = log.table.settings

    answer = log.do(Op.CHANGE_SETTING, name, text, "because")

    assert (answer[1], setting_problem(name, text)) == (Status.OK, None)
    assert log.table.settings == before._replace(**{name: value})


@pytest.mark.parametrize(
    ("name", "text", "problem"),
    [
        (
            "logged_renewal_ttl_ms",
            "5",
            ("setting", "logged_renewal_ttl_ms is fixed at bootstrap"),
        ),
        ("sessions_max", "0", ("value", "sessions_max: 0 is not a number from 1 to 1000000000")),
        ("sessions_max", "-1", ("value", "sessions_max: -1 is not")),
        ("slots_max", "\u0663", ("value", "slots_max: \u0663 is not")),
        ("waiters_per_resource_max", "100001", ("value", "waiters_per_resource_max: 100001 is")),
        (
            "table_size_max",
            "4",
            ("value", "table_size_max: 4 is not auto or a number from 1048576"),
        ),
        (
            "table_size_max_auto",
            "auto",
            ("setting", "table_size_max_auto is derived from the members'"),
        ),
        ("sessions_max", "auto", ("value", "sessions_max: auto is not a number")),
        ("audit_full", "stop", ("value", "audit_full: stop is not one of drop_oldest, refuse_")),
    ],
)
def test_invalid_setting_or_value_is_named(name: str, text: str, problem: tuple[str, str]) -> None:
    """With what is allowed."""
    found = setting_problem(name, text)

    assert found is not None
    assert (found[0], found[1][: len(problem[1])]) == problem


def test_older_build_reads_snapshots_of_its_version(log: Log) -> None:
    """What it does not know stands in none until somebody has chosen it."""
    assert "audit_full" not in log.table.settings.by_name


def test_a_lowered_bound_ends_nothing(log: Log) -> None:
    """Who waits already goes on waiting; only the next one is refused."""
    log.acquire(log.open(), "r")
    waiter = log.open()
    for slot in range(2):
        log.queue(waiter, "r", slot=slot)
    log.do(Op.SET_SETTINGS, {"waiters_per_resource_max": 1})

    answer = log.queue(waiter, "r", slot=2)

    assert (answer, log.table.waiter_count) == (
        (ID, Status.QUOTA_EXCEEDED, True, "waiters", 1),
        2,
    )
