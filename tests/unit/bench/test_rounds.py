"""Every workload of a comparison is measured in turns, and shown by its median round."""

import argparse
import contextlib
import statistics
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from bench import compare, failover, native, one_lock
from bench.gaps import Probe, Struck, Witness, summary
from bench.peers.etcd import Etcd
from bench.peers.raftlock import Raftlock
from bench.peers.redis import Redis
from bench.peers.zookeeper import ZooKeeper
from bench.rounds import interleaved, median_round, shares, spread

SYSTEMS: list[Any] = [
    SimpleNamespace(name=name, recipe="", rehearsals=0) for name in ("raftlock", "etcd")
]
IN_TURNS = ["raftlock", "etcd", "etcd", "raftlock", "raftlock", "etcd"]


@given(st.integers(1, 6))
def test_in_as_many_rounds_as_systems_each_has_every_place_once(count: int) -> None:
    """So neither the first nor the last place favours one."""
    orders = list(interleaved(range(count), count))

    for line in (*orders, *zip(*orders, strict=True)):
        assert sorted(line) == list(range(count))


@given(st.lists(st.integers(0, 99), min_size=1))
def test_of_two_middle_rounds_the_worse_counts(figures: list[int]) -> None:
    """Whichever way is better."""
    found = [median_round(figures, float, higher_is_better=higher) for higher in (True, False)]

    assert found == [statistics.median_low(figures), statistics.median_high(figures)]


@pytest.mark.parametrize(("higher", "median"), [(True, 1.0), (False, 9.0)])
def test_a_round_without_a_figure_is_the_worst(higher: bool, median: float) -> None:
    """It is not dropped: that would flatter a system that fails now and then."""
    assert median_round([9.0, None, 1.0], lambda one: one, higher_is_better=higher) == median


@pytest.mark.parametrize(
    ("figures", "said"),
    [([90, 100, 140], "50%"), ([5], None), ([0, 0], None), ([1, None, 3], "100%, 1 of 3 without a figure")],
)  # fmt: skip
def test_spread(figures: list[float | None], said: str | None) -> None:
    """One round has none."""
    assert spread(figures) == said


def scripted(order: list[str], **rounds: list[Any]) -> Callable[[str], Any]:
    """Return what gives a system's next round, and notes whose turn it was."""

    def turn(system: str) -> Any:
        order.append(system)
        return rounds[system].pop(0)

    return turn


@pytest.mark.parametrize("overtaken", [0, 1])
def test_one_lock_has_the_median_of_each_figure(
    overtaken: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They may be of different rounds. A broken order counts also in a round that is not shown."""

    def one(rate: float, wait_ms: float, **more: int) -> dict[str, Any]:
        shares = {"jain": 1.0, "grants_min": 1, "grants_max": 1, "errors": {}}
        wait = {"p50_ms": wait_ms, "p99_ms": wait_ms}
        return {"handovers_per_second": rate, "after_release": wait, **shares, **more}

    async def measured(peer: Any, *_: object) -> Any:
        return turn(peer.name)

    order: list[str] = []
    ours = [one(900, 2, overtaken=overtaken), one(100, 1), one(200, 7)]
    turn = scripted(order, raftlock=ours, etcd=[one(100, 9), one(50, 8), one(40, 3)])
    monkeypatch.setattr(one_lock, "warmed", contextlib.nullcontext)
    monkeypatch.setattr(one_lock, "_round", measured)
    names = ["contended", "after_release_ms"]
    results: dict[str, Any] = {}

    bad = one_lock.measure(names, SYSTEMS, 3, results)

    assert (order, bad) == (IN_TURNS, bool(overtaken))
    assert [results[name]["ratio"] for name in names] == [{"etcd": 4.0}] * 2


@pytest.mark.parametrize("erred", [{}, {"errors": {"NO_QUORUM": 1}}, {"token_errors": 1}])
def test_native_generators_take_turns(
    erred: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    """raftlock's among them, and the goal is judged on that figure. A system without one is not started.

    An error of raftlock fails the run, also in a round that is not shown.
    """
    order: list[str] = []
    ours = [{"operations_per_second": r, "errors": {}, "token_errors": 0} for r in (5, 15, 10)]
    ours[0] |= erred
    sets = [{"operations_per_second": rate} for rate in (20, 30, 10)]
    turn = scripted(order, raftlock=ours, redis=sets)
    running = SimpleNamespace(addresses=["one"])
    monkeypatch.setattr(native, "alone", lambda _: contextlib.nullcontext(running))
    monkeypatch.setattr(native, "pipelined", lambda _: turn("raftlock"))
    monkeypatch.setattr(native, "redis_benchmark", lambda _: turn("redis"))
    results: dict[str, Any] = {"pipelined": {"raftlock": 99}}

    bad = native.measure([ZooKeeper(), Raftlock(), Redis(aof=True)], 3, results)

    assert bad == bool(erred)
    assert order == ["raftlock", "redis", "raftlock", "redis", "redis", "raftlock"]


@given(st.integers(1, 30), st.integers(1, 9))
def test_kills_are_shared_evenly_among_rounds(total: int, rounds: int) -> None:
    """None is lost, and no cluster is started for none."""
    found = shares(total, rounds)

    assert (sum(found), len(found)) == (total, min(total, rounds))
    assert max(found) - min(found) <= 1


def after_kills(*gaps_ms: int) -> dict[str, Any]:
    """Return the summary of a round in which one client had these gaps."""
    faults = [Struck(10.0 * n, 10.0 * n + gap / 1e3) for n, gap in enumerate(gaps_ms)]
    granted_at = [at for fault in faults for at in (fault.at, fault.until)]
    return summary(Probe([Witness(granted_at)], refused=1), faults, faults)


def test_kills_take_turns_and_count_alike(monkeypatch: pytest.MonkeyPatch) -> None:
    """The median is of all kills, not of the rounds. A promise broken in any round fails; a peer that stays away has no figure."""
    order: list[str] = []
    turn = scripted(
        order,
        raftlock=[after_kills(10, 20), after_kills(30, 900), after_kills(800)],
        etcd=[after_kills(1_500, 1_500), after_kills(1_500, 1_500), after_kills(1_500)],
        zookeeper=[after_kills(1, 1), None],
    )

    async def struck(peer: Any, *_: object, times: int, **__: object) -> Any:
        found = turn(peer.name)
        if found is None:
            raise TimeoutError("not up again")
        assert found["faults"] == times
        return found

    monkeypatch.setattr(compare, "alone", contextlib.nullcontext)
    monkeypatch.setattr(failover, "struck", struck)
    monkeypatch.setattr(Raftlock, "broken", AsyncMock(side_effect=[["two holders"], [], []]))
    results: dict[str, Any] = {}
    options = argparse.Namespace(kills=5, rounds=3)

    bad = compare.kills([Raftlock(), Etcd(), ZooKeeper()], options, None, results)

    assert order == ["raftlock", "etcd", "zookeeper", "etcd", "zookeeper", "raftlock", "raftlock", "etcd"]  # fmt: skip
    ours = results["failover"]["systems"]["raftlock"]["kill"]
    assert [ours[key] for key in ("faults", "gap_median_ms", "gap_max_ms", "refused")] == [5, 30, 900, 3]  # fmt: skip
    assert (bad, results["failover_ms"]["ratio"]) == (True, {"etcd": 50.0})
