"""Jobs that run once in a period (P8), in simulated time."""

from datetime import UTC, datetime

import pytest

from raftlock.locks import LockTable
from raftlock.locks.snapshot import dirty
from raftlock.locks.snapshot.reader import measure
from raftlock_wire import limits
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.locks.kit import Log, reloaded, tuples, typed, wall

MINUTE, HOUR, WEEK = 60_000, 3_600_000, 604_800_000


def us(time):
    """Return a time of Sunday, 10 January 2027, or one with a date."""
    text = time if "T" in time else f"2027-01-10T{time}"
    return int(datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp() * 1e6)


class Cron(Log):
    """A table, and hosts that run jobs on it."""

    def __init__(self):
        super().__init__()
        self.session, self.n = self.open(), 0

    def at(self, time):
        """Let time pass on both clocks."""
        self.skipped_us = us(time) - wall(self.index)

    def take(self, name="job", principal=""):
        self.n += 1
        return self.acquire(self.session, name, n=self.n, principal=principal)[4]

    def begin(self, token, period=HOUR, waited=0, name="job", principal=""):
        return self.do(Op.BEGIN_RUN, name, token, period, waited, principal=principal)[1:]

    def finish(self, token, code=0, period=HOUR, name="job", principal=""):
        return self.do(Op.FINISH_RUN, name, token, period, code, principal=principal)[1]

    def run(self, time=None, code=0, period=HOUR, waited=0, until=None, name="job"):
        """Return the period for which the job ran, or None if it was skipped."""
        if time:
            self.at(time)
        token = self.take(name)
        status, _, due, start_us = self.begin(token, period, waited, name)
        assert status == Status.OK
        if until:
            self.at(until)
            self.entry()
        assert not due or self.finish(token, code, period, name) == Status.OK
        self.release(name, token)
        return start_us if due else None


@pytest.fixture
def cron():
    return Cron()


def test_a_period_is_done_after_its_first_success(cron):
    ran = [cron.run(f"10:00:0{s}", code) for s, code in enumerate((3, -9, 0, 0, 1))]

    assert ran == [us("10:00")] * 3 + [None] * 2
    assert (cron.run("10:59:29"), cron.run("10:59:31")) == (None, us("11:00"))


@pytest.mark.parametrize(("period", "minute"), [(MINUTE, 0), (HOUR, 0), (HOUR, 59), (WEEK, 0)])
def test_clocks_that_are_29_s_off_cause_one_run_in_each_period(cron, period, minute):
    first_us = us("2027-01-11T00:00") + minute * MINUTE * 1_000
    ran = [
        cron.run(datetime.fromtimestamp(first_us / 1e6 + n * period / 1e3 + skew_s, UTC).isoformat(), period=period)
        for n, skews in enumerate([(-29, 0, 29), (29,), (-29,), (-29, 29)])
        for skew_s in skews
    ]  # fmt: skip

    assert [*filter(None, ran)] == [us("2027-01-11T00:00") + n * period * 1_000 for n in range(4)]


def test_a_crash_lets_another_attempt_run_and_its_late_success_is_refused(cron):
    cron.at("10:00")
    token = cron.take()
    rev = cron.index
    cron.begin(token)
    cron.expire("job", token, rev)

    assert cron.finish(token) == Status.NOT_HELD
    assert cron.run() == us("10:00")


@pytest.mark.parametrize(("code", "waiter_runs"), [(0, None), (1, us("10:00"))])
def test_a_waiter_keeps_the_period_in_which_it_came(cron, code, waiter_runs):
    cron.run("10:50", code, until="11:05")

    assert cron.run(waited=15 * MINUTE) == waiter_runs
    assert cron.run("11:50") == us("11:00")


def test_a_job_that_outlasts_its_period_is_recorded(cron):
    """The waiters of the periods that it covered run it once more, not once each."""
    cron.run("10:00", period=MINUTE, until="10:10")

    ran = [cron.run(period=MINUTE, waited=minutes * MINUTE) for minutes in range(10, -1, -1)]

    assert ran == [None, us("10:09"), *[None] * 8, us("10:10")]


def test_a_late_waiter_does_not_repeat_a_success_after_the_next_period_failed(cron):
    cron.run("10:00")
    cron.run("11:00", code=1)

    assert cron.run(waited=HOUR) == us("11:00")


def test_retries_change_nothing(cron):
    cron.at("10:59:29")
    token = cron.take()
    first = cron.begin(token)
    cron.at("11:00")

    assert cron.begin(token) == first == (Status.OK, True, True, us("10:00"))
    assert [cron.finish(token, code) for code in (0, 0, 1)] == [Status.OK] * 3
    assert cron.begin(token) == (Status.OK, True, False, us("10:00"))


def test_each_length_of_period_is_a_job_of_its_own(cron):
    cron.at("10:00")
    ran = [cron.run(period=period) for period in (WEEK, HOUR, WEEK, HOUR)]

    assert ran == [us("2027-01-04T00:00"), us("10:00"), None, None]


def test_only_an_exclusive_holder_that_has_begun_can_record(cron):
    token = cron.take()
    shared = cron.claim(cron.session, ("shared", 1, 0), slot=1)[4]

    assert cron.finish(token) == cron.begin(shared, name="shared")[0] == Status.BAD_REQUEST
    assert cron.begin(token, name="other")[0] == cron.begin(token + 5)[0] == Status.NOT_HELD
    assert cron.begin(token, principal="eve")[0] == Status.FORBIDDEN
    assert cron.begin(token)[0] == Status.OK
    assert cron.finish(token, principal="eve") == Status.FORBIDDEN
    assert not cron.table.runs.by_job["job", HOUR].succeeded


def test_jobs_go_on_while_the_log_is_years_ahead_and_after_it_is_caught_up(cron):
    cron.run("2030-01-01T10:00")
    table, ran = cron.table, []
    cron.entry = lambda *groups: _at_a_standstill(cron, *groups)
    for _ in range(5):
        cron.index += 1
        table.apply(cron.index, table.stamp_us + HOUR * 1_000, table.wall_us, ())
        ran += [cron.run(), cron.run()]

    assert ran == [t for hour in range(11, 16) for t in (us(f"2030-01-01T{hour}:00"), None)]
    assert table.needs_clock
    assert reloaded(table).calendar_us == table.calendar_us
    table.apply(cron.index + 1, table.stamp_us, table.wall_us + 1, ())
    cron.index += 1
    assert (cron.run(), cron.run(), table.needs_clock) == (us("2030-01-01T10:00"), None, False)


def _at_a_standstill(cron, *groups):
    cron.index += 1
    applied = cron.table.apply(cron.index, cron.table.stamp_us, cron.table.wall_us, typed(groups))
    return [tuples(answers) for answers in applied.answers]


def test_a_record_counts_in_the_table_until_the_next_period_is_over(cron):
    cron.run("10:00")
    size = cron.table.size
    assert size == measure(cron.table)
    cron.at("11:59:59")
    cron.entry()
    assert cron.table.size == size

    cron.at("12:00")
    cron.entry()

    assert (cron.table.size, cron.table.runs.by_job) == (size - 603, {})


def test_without_room_a_new_job_is_refused_and_known_ones_still_succeed(cron, monkeypatch):
    monkeypatch.setattr(limits, "JOBS_MAX", 2)
    cron.run("10:00")
    cron.run(name="second")
    token, others, known = cron.take("third"), cron.take("bob's", "bob"), cron.take()

    assert cron.begin(token, name="third") == (Status.QUOTA_EXCEEDED, False, "jobs", 2)
    assert cron.begin(others, name="bob's", principal="bob")[0] == Status.OK
    cron.at("11:00")
    cron.do(Op.SET_SETTINGS, {"table_size_max": 1})
    assert cron.begin(token, name="third") == (Status.QUOTA_EXCEEDED, False, "table_size", 1)
    assert (cron.begin(known)[2], cron.finish(known)) == (True, Status.OK)


def test_a_snapshot_and_its_increment_have_the_runs_of_their_index(cron, monkeypatch):
    monkeypatch.setattr(dirty, "LARGE_FROM", 0)
    loader = LockTable.loader()
    for increment, time, name in ((False, "10:00", "old"), (True, "13:00", "new")):
        cron.run(time, name=name)
        stream, digest = cron.table.begin_snapshot(increment=increment), cron.table.digest()
        cron.run(name=f"after {name}")
        for chunk in iter(stream.next_chunk, None):
            loader.feed(chunk)

    loaded = loader.finish()
    assert (list(loaded.runs.by_job), loaded.digest()) == ([("new", HOUR)], digest)
    assert loaded.size == measure(loaded)


def test_a_success_survives_a_recovery(cron):
    cron.run("10:00")
    cron.do(Op.NEW_LIFE, 0, 0)
    cron.session = cron.open()

    assert (cron.run(), cron.table.size) == (None, measure(cron.table))
