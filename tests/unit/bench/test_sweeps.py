"""What `bench sweeps` says of a cluster whose sweeps take a known time, in simulated time."""

import asyncio
import math
from argparse import Namespace
from collections import Counter
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from bench import expiry, sweeps
from bench.open_loop import OpenTally
from bench.report import NoResult
from tests.unit.bench.test_expiry import QUICK_S, SLOW_S, STEP_S, now
from tests.unit.server.simulated import run

SIZE, RATE = 10_000, 100


class Sweeping:
    """What is held goes `takes_s` after its sessions were closed. The others are slow meanwhile, and always hold their locks."""

    def __init__(self, field: str, takes_s: float) -> None:
        self._field, self._takes_s = field, takes_s
        self._closed_at = math.inf
        self.errors = Counter[str]()

    def close(self) -> None:
        self._closed_at = now()

    async def fetch_status(self, _: str) -> SimpleNamespace:
        counts = {"locks": RATE, "waiters": 0}
        counts[self._field] += SIZE if now() < self._closed_at + self._takes_s else 0
        return SimpleNamespace(term=1, **counts)

    async def open_loop(
        self, _: str, *, tally: OpenTally, enough: Callable[[], bool], **__: Any
    ) -> None:
        while not enough():
            tally.intended.append(now())
            tally.latencies.append(SLOW_S if now() >= self._closed_at else QUICK_S)
            await asyncio.sleep(STEP_S)


def measured(
    monkeypatch: pytest.MonkeyPatch, kind: str, cluster: Sweeping, size: int = SIZE
) -> dict[str, Any]:
    """Return what the command finds."""
    monkeypatch.setattr(sweeps, "fetch_status", cluster.fetch_status)
    monkeypatch.setattr(expiry, "open_loop", cluster.open_loop)
    monkeypatch.setattr(sweeps, "find_leader", AsyncMock())
    monkeypatch.setattr(sweeps, "HOLD", {kind: AsyncMock(return_value=cluster)})
    monkeypatch.setattr(sweeps, "time", SimpleNamespace(perf_counter=now))
    return run(lambda: sweeps.sweeps([], kind, Namespace(size=size, quiet=2.005, rate=RATE)))


@pytest.mark.parametrize("takes_s", [0.5, 40.0])
@pytest.mark.parametrize(("kind", "field"), [("in-sessions", "locks"), ("waiters", "waiters")])
def test_it_measures_from_the_close_until_all_is_gone(
    kind: str, field: str, takes_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What the others felt before is kept apart."""
    found = measured(monkeypatch, kind, Sweeping(field, takes_s))

    felt = found["others_before"]["max_ms"], found["others_meanwhile"]["p50_ms"]
    assert found["swept_ms"] == pytest.approx(takes_s * 1e3, abs=1.1e3 * sweeps.POLL_S)
    assert felt == (QUICK_S * 1e3, SLOW_S * 1e3)


def test_sweeps_that_never_end_are_no_result(monkeypatch: pytest.MonkeyPatch) -> None:
    """And the others end with them."""
    with pytest.raises(TimeoutError, match="the waiters of ended sessions"):
        measured(monkeypatch, "waiters", Sweeping("waiters", math.inf))


def test_fewer_locks_than_the_others_hold_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """They would seem to be gone at the first look."""
    with pytest.raises(NoResult, match="--size must be above the 100 locks"):
        measured(monkeypatch, "in-sessions", Sweeping("locks", 1.0), size=RATE)
