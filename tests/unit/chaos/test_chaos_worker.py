"""What a worker writes down of its locks, and of what a lock command did."""

import argparse
import asyncio
import json
import sys
import time
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parents[3] / "jepsen-style"))

from chaos.history import Recorder, deadline_ns
from chaos.worker import Client
from raftlock.client import AsyncClient
from raftlock_wire.messages import Op
from tests.unit.client.fake_node import FakeNode


@pytest.mark.parametrize(
    ("unanswered", "kind"), [(set(), "fail"), ({Op.RELEASE}, "info")], ids=["released", "no answer"]
)
def test_a_lock_that_a_command_left_to_its_ttl_may_still_be_held(
    tmp_path: Path, unanswered: set[Op], kind: str
) -> None:
    """The command's own exit code is 0 in both cases; only where an answer came is the lock known to be free."""
    node = FakeNode()
    node.unanswered = unanswered
    options = argparse.Namespace(
        name="w", seed="1", endpoints=node.endpoint, folder=tmp_path, seconds=60.0
    )
    recorder = Recorder(tmp_path / "history")

    asyncio.run(Client(0, options, recorder)._command("r"))
    recorder.close()
    node.close()
    events = [json.loads(line) for line in (tmp_path / "history").read_text().splitlines()]

    assert [(event["f"], event["type"]) for event in events] == [
        ("acquire", "invoke"), ("acquire", "ok"), ("release", "invoke"), ("release", kind),
    ]  # fmt: skip


async def test_a_lock_that_is_over_when_its_answer_is_read_was_promised_nothing() -> None:
    """The time of the reading is no deadline: another client may rightly have had the lock before it."""
    node = FakeNode()
    async with AsyncClient([node.endpoint]) as client:
        lock = await client.acquire("r", ttl=600)
        assert lock is not None
        held = deadline_ns(lock) - time.monotonic_ns()
        node.take_away("r", lock.token)
        await lock.lost.wait()
    node.close()

    assert (0 < held < 600e9, deadline_ns(lock)) == (True, 0)
