"""When a client leaves a node that has stopped without a word, in simulated time."""

import asyncio
import random
from unittest.mock import Mock

import pytest

from raftlock.client.net.connector import Connector
from raftlock.client.net.reconnect import Link
from tests.unit.replica.simulated import run


@pytest.mark.parametrize("stopped_s", [0.01, 0.05, 0.099, 0.13])
def test_a_silent_node_is_left_after_350_ms(stopped_s: float) -> None:
    """150 ms of silence and 200 for one probe, wherever between two looks the silence began."""
    core = Mock(leader_id=1)
    core.calls.round_trip_us = 0
    core.next_deadline_us.return_value = None

    async def stay() -> float:
        loop = asyncio.get_running_loop()
        since = loop.time() + stopped_s
        core.calls.silence_us = lambda _: max(0, round((loop.time() - since) * 1e6))
        link = Link(
            core, ["a:1", "b:1"], random.Random(0), Connector(None), None, Mock(set=None), 0
        )
        await link._use(Mock(lost=loop.create_future(), partial_size=0), "node:7401", 0.0)
        return loop.time() - since

    assert 0.349 <= run(stay) <= 0.353
    core.calls.probe.assert_called_once()
