"""Percentiles, intervals, fairness, rounds and availability gaps."""

import random
import statistics

import pytest
from hypothesis import given
from hypothesis import strategies as st

from bench.comparison import paired
from bench.report.results import BenchError
from bench.stats.gaps import ClientTrace, FaultWindow, Probe, gap_ms, pooled, summary
from bench.stats.rounds import interleaved, median_round, shares, spread
from bench.stats.summaries import Served, jain, latency_summary, median_interval, overtaken

SECONDS = st.floats(min_value=1e-6, max_value=500.0)
FAULT = FaultWindow(at=100.0, until=110.0)


def test_percentiles_of_known_latencies() -> None:
    found = latency_summary([i / 1_000 for i in range(1, 1_001)])

    keys = ("count", "p50_ms", "p90_ms", "p99_ms", "p99_9_ms", "max_ms")
    assert [round(found[key]) for key in keys] == [1_000, 500, 900, 990, 999, 1_000]
    assert latency_summary([]) == dict.fromkeys(found, 0)


def test_jains_index() -> None:
    assert [jain(one) for one in ([7, 7], [4, 0, 0, 0], [2, 1], [0, 0])] == [1.0, 0.25, 0.9, 1.0]


@given(st.lists(st.tuples(SECONDS, SECONDS), max_size=30), st.randoms())
def test_overtaken_against_all_pairs(times: list[tuple[float, float]], rng: random.Random) -> None:
    tokens = rng.sample(range(1_000), len(times))
    served = [Served(t, a, a + b) for t, (a, b) in zip(tokens, times, strict=True)]

    expected = sum(
        any(o.token < s.token and s.queued_at < o.sent_at for o in served) for s in served
    )
    assert overtaken(served) == expected


def test_the_interval_of_a_median_has_the_ranks_of_the_sign_test() -> None:
    assert [median_interval(range(n, 0, -1)) for n in (6, 30, 100)] == [(1, 6), (10, 21), (40, 61)]


def test_a_cluster_is_compared_with_the_other_of_its_own_round() -> None:
    rounds = [
        {"on": dict.fromkeys(paired.FIGURES, on), "off": dict.fromkeys(paired.FIGURES, off)}
        for on, off in [(100.0, 200.0), (7.0, 7.0), (600.0, 300.0)]
    ]

    found = [paired.compare(some)["operations_per_second"] for some in (rounds, rounds[:1])]

    assert found == [
        {"on": 100, "off": 200, "ratio": 1.0, "low": 0.179, "high": 5.596},
        {"on": 100, "off": 200, "ratio": 0.5, "low": None, "high": None},
    ]


def test_slices_without_an_operation_are_explained() -> None:
    with pytest.raises(BenchError, match="increase --seconds"):
        paired.figures([dict.fromkeys(("rate", "cores", "p50_ms", "p99_ms"), 0.0)])


def test_rounds_rotate_the_systems_and_share_the_kills() -> None:
    assert ["".join(order) for order in interleaved("abc", 4)] == ["abc", "bca", "cab", "abc"]
    assert (shares(5, 3), shares(2, 3)) == ([2, 2, 1], [1, 1])


@given(st.lists(st.integers(0, 99), min_size=1))
def test_of_two_middle_rounds_the_worse_counts(figures: list[int]) -> None:
    found = [median_round(figures, float, higher_is_better=higher) for higher in (True, False)]

    assert found == [statistics.median_low(figures), statistics.median_high(figures)]


def test_a_failed_round_counts_as_the_worst_and_is_reported() -> None:
    assert median_round([9.0, None, 1.0], lambda one: one) == 1.0
    assert [spread([90, 100, 140]), spread([1, None, 3])] == ["50%", "100%, 1 of 3 failed"]


@pytest.mark.parametrize(
    ("times", "gap"),
    [
        ([99.9, 99.99, 100.25, 110.0], 9_750.0),
        ([99.9, 100.01, 100.51, *(100.6 + i / 10 for i in range(95))], 500.0),
        ([98.0, 99.95, *(100.35 + i / 10 for i in range(97))], 400.0),
        ([], 10_000.0),
    ],
    ids=["not the first", "an answer in flight", "an earlier gap", "never served"],
)
def test_a_gap_is_the_longest_wait_that_ends_after_the_fault(
    times: list[float], gap: float
) -> None:
    assert gap_ms(times, FAULT) == gap


def test_gaps_are_counted_for_each_client_and_for_the_service() -> None:
    steady = [90 + i / 10 for i in range(201)]
    slow = [time for time in steady if not 100 < time < 102]

    found = summary(Probe([ClientTrace(steady), ClientTrace(slow)]), [FAULT], [FAULT])

    assert (found["gaps_ms"], found["service_gaps_ms"]) == ([[100.0, 2_000.0]], [100.0])
    assert (found["gap_median_ms"], found["first_seconds"]) == (1_050.0, [0.55])
    assert pooled([found, found | {"gaps_ms": [[1.0], [2.0], [3.0]]}])["gap_median_ms"] == 3.0
