"""The load beside a failover: where it goes, what it counts, and that its process ends."""

import asyncio
import sys
from types import SimpleNamespace
from typing import Any

import pytest

from bench import steady_load
from bench.open_loop import BACKLOG_MAX, OpenTally
from bench.report import NoResult
from bench.steady_load import Roaming, SteadyLoad, beside
from bench.stub import Stub
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.bench.test_loads import serving

TURNS = 100
"""Of the loop: enough for the load to ask all nodes several times."""


class Nodes:
    """Three nodes as the load sees them. One that is not among the `leaders` says nothing at all."""

    def __init__(self) -> None:
        self.leaders: dict[str, int] = {}
        """The term in which each believes to lead."""
        self.refusals = self.overflows = 0
        """How many of the next connections fail, and how many of the next loops give up."""
        self._connected = ""
        self.began = asyncio.Queue[str]()
        self.under_load: list[str] = []

    async def fetch_status(self, endpoint: str, **_: float) -> Any:
        """Answer once the node leads."""
        while endpoint not in self.leaders:
            await asyncio.sleep(0)
        return SimpleNamespace(role="leader", healthy=True, term=self.leaders[endpoint])

    async def connect(self, endpoint: str) -> None:
        """Take a session."""
        if self.refusals:
            self.refusals -= 1
            raise ConnectionRefusedError
        self._connected = endpoint

    def open_loop(self, _sessions: object, tally: OpenTally, _rate: float) -> Any:
        """Return what stands for an `OpenLoop`."""
        return SimpleNamespace(run=lambda _seconds: self._run(self._connected, tally))

    async def _run(self, endpoint: str, tally: OpenTally) -> None:
        """Have one operation answered."""
        assert not tally.overflowed
        tally.latencies.append(0.001)
        if self.overflows:
            self.overflows -= 1
            tally.backlog_max = BACKLOG_MAX + 1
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
    monkeypatch.setattr(Roaming, "move_to", nodes.connect)
    monkeypatch.setattr(steady_load, "OpenLoop", nodes.open_loop)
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


@pytest.mark.parametrize(("refusals", "overflows"), [(1, 0), (0, 1)])
async def test_a_load_that_ends_by_itself_begins_anew(
    nodes: Nodes, refusals: int, overflows: int
) -> None:
    """Else the next fault would strike an idle cluster."""
    nodes.leaders, nodes.refusals, nodes.overflows = {"a": 1}, refusals, overflows
    load = SteadyLoad(["a", "b", "c"], 100)

    await load.run(nodes.began.get())

    assert load.answered == 1 + overflows


@pytest.mark.parametrize("fate", ["stops", "dies", "refuses"])
async def test_a_session_moves_with_what_it_holds_and_what_it_has_asked(
    fate: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Of three slots one holds a lock, and one has no final answer. The old node's last frame is not whole."""
    sent: list[tuple[Any, ...]] = []
    tally = OpenTally()
    session = Roaming(0, 3, tally)
    send = session.send

    def noted(frame: list[tuple[Any, ...]]) -> None:
        if session._transport is not None:
            sent.extend(frame)
        send(frame)

    async def all_is_answered() -> None:
        while session.unanswered > 0:
            await asyncio.sleep(0)

    monkeypatch.setattr(session, "send", noted)
    async with serving(Stub) as old, serving(Stub) as new:
        await session.move_to(old)
        session.send_due([0.0])
        await all_is_answered()
        with monkeypatch.context() as silent:
            silent.setattr(session, "send_encoded", lambda _: None)
            session.send_due([0.0])
        session.data_received(b"\0\0")
        if fate == "refuses":
            session.answered([(2, Status.NO_QUORUM, False)])
        if fate == "dies":
            assert session._transport is not None
            session._transport.abort()
            await asyncio.sleep(0)
        before, sent[:] = list(sent), []

        await session.move_to(new)
        await all_is_answered()
        after = list(sent)
        session.send_due([0.0] * 3)
        session.close()

    hello, opening, keep_alive, _answered, unanswered = before
    assert after == [hello, opening, keep_alive, unanswered]
    assert [request[0] for request in sent[4:7]] == [Op.ACQUIRE, Op.RELEASE, Op.RELEASE]
    assert len(tally.latencies) == 2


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
