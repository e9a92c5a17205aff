"""What `bench expiry` says of a cluster whose leases end at a known time, in simulated time."""

import asyncio
from argparse import Namespace
from collections import Counter
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from bench import expiry
from bench.leases import LATE_TIMEOUT_S
from bench.open_loop import OpenTally
from tests.unit.server.simulated import run

LEASES, FILL_S, QUIET_S = 10_000, 4.0, 2.0
STEP_S, QUICK_S, SLOW_S = 0.01, 0.001, 0.5


def now() -> float:
    """Return the simulated time."""
    return asyncio.get_running_loop().time()


class Late:
    """All leases end together, `late_s` after their deadline. In the last second before that the others are slow."""

    def __init__(self, late_s: float) -> None:
        self._late_s = late_s
        self._gone_at = 0.0

    async def filled(self, _: str, count: int, *, ends_at: float) -> tuple[list[Any], float]:
        self._gone_at = ends_at + self._late_s
        return [], FILL_S

    async def fetch_status(self, _: str, timeout: float = 0.0) -> SimpleNamespace:
        return SimpleNamespace(locks=LEASES if now() < self._gone_at else 0, term=1)

    async def open_loop(
        self, _: str, *, seconds: float, tally: OpenTally, enough: Callable[[], bool], **__: Any
    ) -> None:
        until = now() + seconds
        while now() < until and not enough():
            tally.intended.append(now())
            tally.latencies.append(SLOW_S if now() > self._gone_at - 1 else QUICK_S)
            await asyncio.sleep(STEP_S)


@pytest.fixture
def found(late_s: float, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """Return what is measured of leases that end so late."""
    cluster = Late(late_s)
    marks = Mock(held=0, statuses=Counter(), take=AsyncMock(), out_of_order=AsyncMock())
    for name in ("filled", "fetch_status", "open_loop"):
        monkeypatch.setattr(expiry, name, getattr(cluster, name))
    for name in ("find_leader", "open_all", "sleep_and_keep_alive"):
        monkeypatch.setattr(expiry, name, AsyncMock())
    monkeypatch.setattr(expiry, "Marks", lambda: marks)
    monkeypatch.setattr(expiry, "time", SimpleNamespace(perf_counter=now))
    options = Namespace(leases=LEASES, fill=FILL_S, quiet=QUIET_S, rate=100.0)
    return run(lambda: expiry.expiry([], options))


@pytest.mark.parametrize("late_s", [2.0, 40.0])
def test_the_others_go_on_until_the_last_lease_has_ended(
    found: dict[str, Any], late_s: float
) -> None:
    """However late that is: else the worst of it would be left out."""
    felt = found["others_before"]["max_ms"], found["others_meanwhile"]["max_ms"]

    assert found["last_late_ms"] == pytest.approx(late_s * 1e3, abs=2e3 * expiry.POLL_S)
    assert (felt, found["early"]) == ((QUICK_S * 1e3, SLOW_S * 1e3), 0)


@pytest.mark.parametrize("late_s", [-0.5])
def test_leases_that_end_before_their_deadline_are_counted(found: dict[str, Any]) -> None:
    """That is a broken promise, not a good figure."""
    assert found["early"] == LEASES


@pytest.mark.parametrize("late_s", [LATE_TIMEOUT_S + 1])
def test_leases_that_do_not_end_have_no_figure(found: dict[str, Any]) -> None:
    """And the run ends all the same."""
    assert found["last_late_ms"] is None


def test_it_asks_seldom_only_while_the_end_is_far(monkeypatch: pytest.MonkeyPatch) -> None:
    """Often before the moment, to see what ends early, and at the end, which is the figure."""
    rate = expiry.FAR_LEASES
    options = Namespace(leases=3 * rate, quiet=2.0, rate=100.0)

    async def watch() -> list[tuple[float, int]]:
        moment = now() + 1

        async def fetch_status(_: str, timeout: float) -> SimpleNamespace:
            return SimpleNamespace(locks=options.leases - rate * max(0, now() - moment))

        monkeypatch.setattr(expiry, "fetch_status", fetch_status)
        return (await expiry._watch("", lambda: 0, moment, options))[2]

    polls = Counter(at // 1 for at, _ in run(watch))

    assert [polls[second] for second in range(-1, 3)] == pytest.approx([100, 10, 10, 100], abs=2)
