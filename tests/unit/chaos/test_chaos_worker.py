"""What a worker writes down of its locks, and of what a lock command did."""

import asyncio
import contextlib
import json
import time
from pathlib import Path

import pytest

from chaos.calls import Calls, CountingClient
from chaos.checks import all_checks
from chaos.history import Recorder, deadline_ns
from chaos.workloads.base import Setting
from chaos.workloads.exclusive import NAMES, Exclusive
from raftlock.client import AsyncClient, Claim, LockLost
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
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
    recorder = Recorder(tmp_path / "history")

    asyncio.run(
        Exclusive("w", Setting([node.endpoint], tmp_path, "1", recorder, recorder))._command("r")
    )
    recorder.close()
    node.close()
    events = [json.loads(line) for line in (tmp_path / "history").read_text().splitlines()]

    assert [(event["f"], event["type"]) for event in events] == [
        ("acquire", "invoke"), ("acquire", "ok"), ("release", "invoke"), ("release", kind),
    ]  # fmt: skip


async def test_lock_lost_before_its_answer_is_read_has_no_deadline() -> None:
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


async def test_an_acquire_that_asked_under_a_second_key_says_so(tmp_path: Path) -> None:
    """The first offer passes on before it is taken up; the next call begins to count anew."""
    node = FakeNode()
    first = [(int(Status.NOT_HELD), True, 0, 0)]
    answer = node.answer
    node.answer = lambda r: first.pop() if first and r[0] == Op.ACQUIRE else answer(r)  # type: ignore[method-assign,assignment]
    recorder = Recorder(tmp_path / "history")

    async with CountingClient([node.endpoint]) as client:
        for resource in "ab":
            await Calls("w", recorder).acquire(client, [Claim(resource)], 600.0, 0.0)
    recorder.close()
    node.close()
    events = [json.loads(line) for line in (tmp_path / "history").read_text().splitlines()]

    assert [(event["type"], event["value"]["keys"]) for event in events[1::2]] == [
        ("ok", 2), ("ok", 1),
    ]  # fmt: skip


@pytest.mark.parametrize("first_is_lost", [False, True], ids=["no lock at all", "a late holder"])
async def test_the_register_finds_two_holders_at_once(tmp_path: Path, first_is_lost: bool) -> None:
    """The node grants everything. Fencing saves the value either way, and only a holder that has lost its lock may need that."""
    node = FakeNode()
    recorder = Recorder(tmp_path / "history")
    worker = Exclusive("w", Setting([], tmp_path, "1", recorder, recorder))

    async with AsyncClient([node.endpoint]) as client:
        first, second = [await client.acquire(NAMES[0], ttl=600) for _ in range(2)]
        assert first is not None
        assert second is not None
        if first_is_lost:
            node.take_away(NAMES[0], first.token)
            await first.lost.wait()
        await worker.increment(second)
        with pytest.raises(LockLost) if first_is_lost else contextlib.nullcontext():
            await worker.increment(first)
    recorder.close()
    node.close()
    checks, _ = all_checks([], tmp_path, node_problems=[], afterwards=[], faults=0)

    assert {check.name: check.passed for check in checks}["no lost update"] is first_is_lost
