"""Every system of a comparison is warm when it is measured, and is asked at its leader."""

import argparse
import contextlib
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, call

import pytest

from bench import compare
from bench.peers import base, footing
from bench.peers.base import PeerTally, result_of
from bench.peers.calls import Refused, callers
from bench.throughput import WORKLOADS

RUNNING: Any = SimpleNamespace(addresses=["a", "b", "c"])
B_LEADS, C_LEADS = [False, True, False], [False, False, True]


@pytest.fixture
def peer(monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a system that wants a minute of warm-up, and has no servers."""
    monkeypatch.setattr(footing, "alone", lambda _: contextlib.nullcontext(RUNNING))
    roles = AsyncMock(return_value=B_LEADS)
    return SimpleNamespace(name="raftlock", version="", differs="", warm_up_s=60, roles=roles)


@pytest.mark.parametrize(("quick", "loads", "not_warm"), [(False, 40, []), (True, 7, ["raftlock"])])
def test_a_closed_loop_follows_its_warm_up_and_the_leader(
    quick: bool, loads: int, not_warm: list[str], peer: Any
) -> None:
    """The warm-up has every shape of load and is in no figure. One that is cut short is named."""
    rates = [400] * loads + [8_000]
    peer.measure = AsyncMock(side_effect=[result_of(PeerTally(rate), 1) for rate in rates])
    peer.roles.side_effect = [B_LEADS] * loads + [C_LEADS]
    options = argparse.Namespace(curve=False, rounds=1, seconds=2, quick=quick)
    results: dict[str, Any] = {}

    compare.closed(["closed_64"], [peer], options, results)

    *warm_up, measured = peer.measure.await_args_list
    shapes = {(load.kwargs["connections"], load.kwargs["depth"]) for load in warm_up}
    assert shapes == set(WORKLOADS.values())
    assert measured == call("c", connections=64, depth=1, seconds=2)
    assert (results["closed_64"]["raftlock"], results["not_warm"]) == (8_000, not_warm)


def test_what_goes_wrong_in_a_warm_up_is_not_hidden(
    peer: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    """A refusal is printed. A broken promise ends the run."""
    refused = result_of(PeerTally(errors={"BUSY": 3}), 1)
    peer.measure = AsyncMock(side_effect=[refused, result_of(PeerTally(), 1) | {"token_errors": 2}])

    with pytest.raises(RuntimeError, match="2 tokens out of order"), footing.warmed(peer):
        pass

    assert "'BUSY': 3" in capsys.readouterr().out


@pytest.mark.parametrize("rehearsals", [0, 3])
async def test_the_run_after_the_rehearsals_counts(rehearsals: int, peer: Any) -> None:
    """Not the best one, nor the first."""
    peer.rehearsals = rehearsals
    runs = [{"rate": rate} for rate in (4, 9, 7, 8, 6)]

    assert await footing.rehearsed(peer, AsyncMock(side_effect=runs)) == runs[rehearsals]


async def test_what_goes_wrong_in_a_rehearsal_is_not_hidden(
    peer: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    """Though the run that counts has no error."""
    peer.rehearsals = 1

    await footing.rehearsed(peer, AsyncMock(side_effect=[{"errors": ["lost"]}, {"errors": []}]))

    assert "errors ['lost']" in capsys.readouterr().out


async def test_a_load_counts_its_errors_from_its_start(monkeypatch: pytest.MonkeyPatch) -> None:
    """As raftlock's own does. Its operations count only from the end of its first moments."""
    monkeypatch.setattr(base, "WARM_UP_S", 0)
    tally = PeerTally(operations=5, errors={"BUSY": 3})

    await base.timed(tally, 0)

    assert tally == PeerTally(errors={"BUSY": 3})


async def test_nobody_is_taken_for_the_leader_until_all_agree() -> None:
    """Not while a node is silent, nor while two think that they lead."""
    roles = AsyncMock(side_effect=[[True, None, False], [True, True, False], C_LEADS])
    peer: Any = SimpleNamespace(roles=roles)

    assert await footing.leader_first(peer, RUNNING) == ["c", "a", "b"]


async def test_no_load_runs_on_fewer_connections_than_it_asked_for() -> None:
    """Those that were opened, before or after the one that failed, are closed."""
    caller = AsyncMock()
    peer: Any = SimpleNamespace(caller=AsyncMock(side_effect=[caller, Refused("full"), caller]))

    with pytest.raises(Refused, match="full"):
        async with callers(peer, ["a"], 3):
            pass

    assert caller.close.await_count == 2
