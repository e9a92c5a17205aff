"""A command that follows a watch says when its output may be out of date."""

import asyncio

import pytest

from raftlock.cli import following


class ScriptedWatch:
    """Each step is whether it is connected, and a change or None for a quiet while."""

    def __init__(self, *steps):
        self._steps = iter(steps)
        self.connected = False

    async def __anext__(self):
        self.connected, change = next(self._steps, (None, None))
        if self.connected is None:
            raise StopAsyncIteration
        return change or await asyncio.Future()


@pytest.mark.parametrize(
    ("steps", "said"),
    [
        ([(False, None), (True, "a"), (False, "b"), (True, None)], []),
        ([(True, "a"), (False, None), (False, None), (True, "b")], ["out of date", "has resumed"]),
    ],
    ids=["a slow start and a quick move", "an outage"],
)
async def test_only_an_outage_is_reported_and_only_once(steps, said, monkeypatch, capsys):
    monkeypatch.setattr(following, "IDLE_CHECK_S", 0)

    assert [change async for change in following.follow(ScriptedWatch(*steps))] == ["a", "b"]
    lines = capsys.readouterr().err.splitlines()
    assert all(words in line for words, line in zip(said, lines, strict=True))
