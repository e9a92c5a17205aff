"""`raftlock dev` waits for a leader as long as a node gets on with its log, and no longer."""

from collections.abc import Iterator
from itertools import chain, repeat
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftlock.cli.commands.cluster.dev import cluster as dev
from raftlock.cli.commands.cluster.dev.cluster import DevCluster
from raftlock.cli.commands.cluster.dev.layout import Layout, Node

APPLIED = 20


def a_node(applied: Iterator[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a cluster of one node, which has applied so much at each look, and serves when it has applied all."""
    monkeypatch.setattr(dev, "POLL_S", 0.001)
    # No time at all: only what a look finds can put the end off.
    monkeypatch.setattr(dev, "READY_TIMEOUT_S", 0.0)
    cluster: Any = DevCluster(Layout(tmp_path, 1, 7401), restart=False)

    async def ask(node: Node) -> Any:
        index = next(applied)
        serves = index == APPLIED
        return SimpleNamespace(
            id=node.id, pid=1, role="leader", term=1, healthy=serves, applied_index=index, set_id=""
        )

    monkeypatch.setattr(cluster._processes, "pid", lambda _: 1)
    monkeypatch.setattr(cluster, "_ask", ask)
    return cluster


async def test_a_long_log_is_waited_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With ten million locks a start takes minutes: a cluster that was given up then could never start again."""
    cluster = a_node(iter(range(1, APPLIED + 1)), tmp_path, monkeypatch)

    assert [node.id for node in await cluster._wait_until_serving()] == [1]


async def test_dev_gives_up_on_nodes_without_progress(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """It ends, and says where the logs are."""
    cluster = a_node(chain([1], repeat(2)), tmp_path, monkeypatch)

    with pytest.raises(SystemExit) as ended:
        await cluster._wait_until_serving()

    assert (ended.value.code, f"the nodes' logs are in {tmp_path}" in capsys.readouterr().err) == (
        1,
        True,
    )
