"""What `standstill` does to the nodes, under which load, and what it says of it."""

import argparse
import asyncio
import contextlib
import os
import random
import signal
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from bench import standstill, throughput
from raftlock.client.load import Tally


@pytest.fixture
def signals(monkeypatch: pytest.MonkeyPatch) -> list[tuple[int, int]]:
    """Give the signals that would have been sent, with their processes."""
    sent: list[tuple[int, int]] = []
    monkeypatch.setattr(standstill, "os", Mock(kill=lambda pid, number: sent.append((number, pid))))
    return sent


def test_nodes_go_on_whatever_happens_meanwhile(signals: list[tuple[int, int]]) -> None:
    """One that stayed stopped could not be ended in order."""
    with pytest.raises(KeyboardInterrupt), standstill.stopped([1, 2, 3], random.Random(1)):
        raise KeyboardInterrupt

    assert set(signals[:3]) == {(signal.SIGSTOP, pid) for pid in (1, 2, 3)}
    assert set(signals[3:]) == {(signal.SIGCONT, pid) for pid in (1, 2, 3)}


@pytest.mark.parametrize(
    ("term", "refused", "code"), [(4, {}, 0), (6, {}, 1), (4, {"NO_QUORUM": 1}, 1)]
)
def test_a_lost_leader_or_a_refusal_fails_the_run(
    term: int,
    refused: dict[str, int],
    code: int,
    signals: list[tuple[int, int]],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The load lasts from before the first pause until after the last."""
    loaded_at = []

    async def load(*_: Any, **__: Any) -> tuple[Tally, float]:
        loaded_at.append(len(signals))
        await asyncio.sleep(0)
        loaded_at.append(len(signals))
        return Tally(statuses=refused), 1.0

    nodes = [{"a": SimpleNamespace(pid=7, term=one)} for one in (4, term)]
    cluster = Mock(said_of_leaders=list)
    monkeypatch.setattr(standstill, "own_cluster", lambda: contextlib.nullcontext(cluster))
    monkeypatch.setattr(standstill, "statuses", AsyncMock(side_effect=nodes))
    monkeypatch.setattr(standstill, "PAUSE_S", (0, 0))
    monkeypatch.setattr(standstill, "BETWEEN_S", 0)
    monkeypatch.setattr(throughput, "find_leader", AsyncMock())
    monkeypatch.setattr(throughput, "run_load", load)

    found = standstill.run(argparse.Namespace(pauses=3, seed=1, disk=False, json=None))

    assert (found, f"{term - 4} terms passed" in capsys.readouterr().out) == (code, True)
    assert (loaded_at[0], loaded_at[-1]) == (0, 6)


def test_a_copy_reaches_the_disk_and_leaves_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One that stayed in the page cache would hold nobody up."""
    synced = []
    monkeypatch.setattr(standstill, "COPY_MIB", 2)
    monkeypatch.setattr(os, "fsync", lambda file: synced.append(os.fstat(file.fileno()).st_size))

    standstill.copy_into(tmp_path)

    assert (synced, list(tmp_path.iterdir())) == ([2 << 20], [])
