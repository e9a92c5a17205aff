"""The load beside a failover: where it goes, what it counts, and that its process ends."""

import asyncio
import sys
from types import SimpleNamespace
from typing import Any

import pytest

from bench import steady_load
from bench.open_loop import OpenTally
from bench.report import NoResult
from bench.steady_load import SteadyLoad, beside

TURNS = 100
"""Of the loop: enough for the load to ask all nodes several times."""


class Nodes:
    """Three nodes as the load sees them. One that is not among the `leaders` says nothing at all."""

    def __init__(self) -> None:
        self.leaders: dict[str, int] = {}
        """The term in which each believes to lead."""
        self.endings: list[Exception | None] = []
        """How the next loops end by themselves; the later ones go on."""
        self.began = asyncio.Queue[str]()
        self.under_load: list[str] = []

    async def fetch_status(self, endpoint: str, **_: float) -> Any:
        """Answer once the node leads."""
        while endpoint not in self.leaders:
            await asyncio.sleep(0)
        return SimpleNamespace(role="leader", healthy=True, term=self.leaders[endpoint])

    async def open_loop(self, endpoint: str, *, tally: OpenTally, **_: float) -> None:
        """Have one operation answered."""
        tally.latencies.append(0.001)
        if self.endings:
            if error := self.endings.pop(0):
                raise error
            return
        self.under_load.append(endpoint)
        self.began.put_nowait(endpoint)
        try:
            await asyncio.Future()
        finally:
            self.under_load.remove(endpoint)


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> Nodes:
    """Put them in the place of the network."""
    nodes = Nodes()
    monkeypatch.setattr(steady_load, "fetch_status", nodes.fetch_status)
    monkeypatch.setattr(steady_load, "open_loop", nodes.open_loop)
    monkeypatch.setattr(steady_load, "POLL_S", 0)
    return nodes


async def test_the_load_leaves_a_leader_that_does_not_know_of_its_successor(nodes: Nodes) -> None:
    """As one that is cut off. All that was done at each of them counts."""
    load, went = SteadyLoad(["a", "b", "c"], 100), []

    async def elections() -> None:
        for term, leader in enumerate("bca", start=1):
            nodes.leaders[leader] = term
            await nodes.began.get()
            for _ in range(TURNS):
                await asyncio.sleep(0)
            went.append(list(nodes.under_load))

    await load.run(elections())

    assert (went, nodes.under_load, load.answered) == ([["b"], ["c"], ["a"]], [], 3)


@pytest.mark.parametrize("ending", [None, ConnectionRefusedError(), TimeoutError()])
async def test_a_load_that_ends_by_itself_begins_anew(
    nodes: Nodes, ending: Exception | None
) -> None:
    """Else the next fault would strike an idle cluster."""
    nodes.leaders, nodes.endings = {"a": 1}, [ending]
    load = SteadyLoad(["a", "b", "c"], 100)

    await load.run(nodes.began.get())

    assert load.answered == 2


def test_the_process_ends_with_the_faults_also_without_a_leader() -> None:
    """It says what was done, not what was asked for."""
    with beside(["127.0.0.1:1"], 1_000) as carried:
        pass

    assert carried == {"beside_per_second": 0}


def test_gaps_are_no_result_if_the_load_beside_them_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    """They would be those of an idle cluster."""
    monkeypatch.setattr(sys, "executable", "false")

    with pytest.raises(NoResult, match="exit code 1"), beside(["127.0.0.1:1"], 1_000):
        pass
