"""Every system of a comparison is warm when it is measured, and is asked at its leader."""

import argparse
import contextlib
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from bench import compare
from bench.peers import footing
from bench.peers.base import PeerTally, result_of
from bench.peers.calls import Refused, callers

RUNNING: Any = SimpleNamespace(addresses=["a", "b", "c"])
B_LEADS, C_LEADS = [False, True, False], [False, False, True]


@pytest.mark.parametrize(
    ("quick", "warm_up_s", "not_warm"), [(False, 60, []), (True, 10, ["raftlock"])]
)
def test_a_closed_loop_follows_its_warm_up_and_the_leader(
    quick: bool, warm_up_s: int, not_warm: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The warm-up is in no figure, and one that is cut short is named."""
    measure = AsyncMock(side_effect=[result_of(PeerTally(rate), 1) for rate in (400, 8_000)])
    peer: Any = SimpleNamespace(name="raftlock", version="", differs="", warm_up_s=60)
    peer.measure, peer.roles = measure, AsyncMock(side_effect=[B_LEADS, C_LEADS])
    monkeypatch.setattr(footing, "alone", lambda _: contextlib.nullcontext(RUNNING))
    options = argparse.Namespace(curve=False, rounds=1, seconds=2, quick=quick)
    results: dict[str, Any] = {}

    compare.closed(["closed_64"], [peer], options, results)

    loads = [(*call.args, call.kwargs["seconds"]) for call in measure.await_args_list]
    assert loads == [("b", warm_up_s), ("c", 2)]
    assert (results["closed_64"]["raftlock"], results["not_warm"]) == (8_000, not_warm)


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
