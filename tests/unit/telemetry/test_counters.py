"""The replica's counters and histograms, each compared with a naive way of counting."""

from hypothesis import given
from hypothesis import strategies as st

from raftlock.telemetry.counters import SAMPLES_MAX, Counters
from raftlock.telemetry.histogram import DURATION_US, Histogram
from raftlock_wire import quotas
from raftlock_wire.answers import Answer, BadRequest, Forbidden, NoQuorum, Overloaded, QuotaExceeded
from raftlock_wire.messages import Op
from raftlock_wire.requests import Acquire, AcquireKeyed, Claim, Release
from raftlock_wire.status import Status

ACQUIRE = Acquire(1, 1, 0, 1, "r", "o", 1_000, 0, None)
RELEASE = Release(1, "r", 5)


@given(st.integers(0, 9), st.integers(0, 9))
def test_bulk_counting_matches_per_answer_counting(acquires: int, releases: int) -> None:
    """Counting acquires and releases in bulk gives the same as counting each answer."""
    requests = [ACQUIRE] * acquires + [RELEASE] * releases
    quick, slow = Counters(), Counters()

    quick.answered_ok(acquires=acquires, releases=releases)
    slow.group(requests, [Answer(id=1)] * len(requests))

    assert quick.operations == slow.operations


def test_a_keyed_acquire_counts_as_an_acquire() -> None:
    keyed, plain = Counters(), Counters()

    keyed.group(
        [AcquireKeyed(1, bytes(16), (Claim("r", 1, 1),), "o", 1_000, 0, None)], [Answer(id=1)]
    )
    plain.group([ACQUIRE], [Answer(id=1)])

    assert keyed.operations == plain.operations


def test_operations_are_named_by_operation_and_status() -> None:
    """What was never answered is left out; the rest has the names of protocol and contract."""
    counters = Counters()

    counters.operation(int(Op.RENEW), int(Status.NOT_HELD))
    counters.operation(int(Op.GET), int(Status.OK))
    counters.operation(int(Op.GET), int(Status.OK))

    assert counters.by_operation() == {("renew", "not_held"): 1, ("get", "ok"): 2}


def test_refusals_have_their_reasons() -> None:
    """Each attempt that was not taken counts under why."""
    counters = Counters()

    counters.refused(
        [
            Overloaded(id=1, retry_after_ms=50, reason="queue"),
            Overloaded(id=1, retry_after_ms=50, reason="disk"),
            NoQuorum(id=1, why="no leader is known"),
            BadRequest(id=1, final=False, field="ttl_ms", problem="wrong"),
            QuotaExceeded(id=1, final=False, quota="sessions", limit=4_096),
            Forbidden(id=1, final=False, why="no rule"),
            Forbidden(id=1, status=Status.UNAUTHENTICATED, final=False, why="no rule"),
        ]
    )

    assert counters.refusals == dict.fromkeys(quotas.NAMES, 0) | {
        "bad_request": 1, "forbidden": 2, "queue": 1, "disk": 1, "audit": 0, "no_leader": 1, "sessions": 1, "bad_frame": 0,
        "version": 0, "behind": 0,
    }  # fmt: skip


def test_a_batch_is_timed_from_its_first_request_to_its_answers() -> None:
    """One sample a batch: from the turn of the first request to the end of the turn that answered."""
    counters = Counters()

    counters.now_us = 1_000
    counters.request_arrived()
    counters.now_us = 1_400
    counters.request_arrived()
    counters.proposed(7, 2, 100)
    counters.request_arrived()
    counters.applied(6)
    counters.applied(7)
    counters.turn_ended(2_500)
    counters.turn_ended(9_999)

    assert (counters.log_requests.count, counters.log_requests.total) == (1, 1_500)
    assert (counters.batch_requests.total, counters.batch_bytes.total) == (2, 100)


def test_a_lost_leadership_times_nothing() -> None:
    """Batches and rounds that were given up are no samples, also when their index is applied later by another leader."""
    counters = Counters()

    counters.request_arrived()
    counters.proposed(7, 1, 10)
    counters.round_began(3)
    counters.gave_up()
    counters.applied(7)
    counters.round_confirmed(3)
    counters.turn_ended(500)

    assert (counters.log_requests.count, counters.rounds.count) == (0, 0)


def test_a_round_is_timed_until_it_is_confirmed() -> None:
    """Confirming an earlier round does not end a later one."""
    counters = Counters()

    counters.now_us = 100
    counters.round_began(5)
    counters.now_us = 200
    counters.round_confirmed(4)
    counters.now_us = 350
    counters.round_confirmed(6)

    assert (counters.rounds.count, counters.rounds.total) == (1, 250)


def test_samples_are_bounded_when_nobody_times_them() -> None:
    """A wiring that never looks (the simulator) does not make the core grow."""
    counters = Counters()

    for index in range(2 * SAMPLES_MAX):
        counters.request_arrived()
        counters.proposed(index, 1, 1)
        counters.applied(index)

    assert len(counters.answered_since) == SAMPLES_MAX


@given(st.lists(st.integers(0, 20_000_000)))
def test_a_histogram_counts_what_is_at_most_each_bound(values: list[int]) -> None:
    """Cumulative counts are those of a look at every value."""
    histogram = Histogram(DURATION_US)

    for value in values:
        histogram.observe(value)

    assert histogram.cumulative(1e-6) == [
        *(
            (f"{bound / 1e6:.10g}", sum(value <= bound for value in values))
            for bound in DURATION_US
        ),
        ("+Inf", len(values)),
    ]
    assert (histogram.count, histogram.total) == (len(values), sum(values))


@given(st.lists(st.integers(0, 20_000_000) | st.sampled_from(DURATION_US)))
def test_ages_in_bulk_are_counted_as_one_by_one(ages: list[int]) -> None:
    bulk, single = Histogram(DURATION_US), Histogram(DURATION_US)

    bulk.observe_ages([10**9 - age for age in ages], 10**9)
    for age in ages:
        single.observe(age)

    assert (bulk.counts, bulk.count, bulk.total) == (single.counts, single.count, single.total)
