"""What `bench failover` says of a long gap."""

import asyncio
import gc
import logging
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from bench import failover
from bench.failover import line
from bench.faults import Term
from bench.gaps import Probe
from bench.hold import Held
from bench.logged import OF_FAILOVER, following, logged
from bench.report import NoResult
from raftlock.telemetry.logs import JsonFormatter


def test_the_longest_gap_is_told_by_what_the_nodes_logged(tmp_path: Path) -> None:
    """From lines as nodes write them: only what came after that fault, and before the next."""
    events = {1: [(100.25, "elected"), (200.75, "serving")], 2: [(200.5, "elected"), (202, "elected")]}  # fmt: skip
    for node, own in events.items():
        records = [
            logging.makeLogRecord({"created": at, "event": e, "fields": {}}) for at, e in own
        ]
        lines = [JsonFormatter(node).format(record) + "\n" for record in records]
        (tmp_path / f"server-{node}.log").write_text("".join(lines))
    said = [following(logged(tmp_path, OF_FAILOVER), at, 1.5) for at in (100, 200)]
    gaps = {"gaps_ms": [[300.0], [90.0, 800.0]], "gap_median_ms": 300.0, "gap_max_ms": 800.0}
    of_all = {"service_gaps_ms": [300.0, 80.0], "service_gaps_began_ms": [-2.0, 900.0]}

    text = line("raftlock", "kill", {"faults": 2, "said": said, **gaps, **of_all})

    assert text.endswith(
        "after that fault: 500 ms: node 2 elected, 750 ms: node 1 serving; "
        "no client had a grant from 900 to 980 ms"
    )


def test_the_collector_passes_over_what_clients_kept_before_a_fault(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Else its pauses grow with each fault, and become the longest gaps."""
    kept: list[list[str]] = []
    looked_at: list[bool] = []

    async def load(_: object, probe: Probe, __: int) -> None:
        probe.witness().granted_at.append(time.monotonic())
        kept.append(["a lock"])

    def strike(*_: object) -> None:
        looked_at.append(any(one is kept[-1] for one in gc.get_objects()))
        kept.append(["another lock"])

    for name in ("leader_of", "_served"):
        monkeypatch.setattr(failover, name, AsyncMock())
    monkeypatch.setattr(failover, "WARM_UP_S", 0)
    monkeypatch.setattr(failover, "BETWEEN_S", (0, 0))
    system, fault = Mock(acquire_all_the_time=load), Mock(strike=strike)

    try:
        asyncio.run(failover.struck(system, Mock(), fault, times=2))
    finally:
        gc.unfreeze()

    assert looked_at == [False, False]


def test_the_next_fault_can_wait_for_a_node_to_catch_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """Not while it is silent, nor while it knows of no more than it has applied, nor while it applies."""
    leader = Mock(commit_index=5_000, applied_index=5_000)
    returning = [(100, 100), (5_000, 4_000), (5_000, 4_990)]
    looks = [{"a": leader}] + [
        {"a": leader, "b": Mock(commit_index=known, applied_index=applied)}
        for known, applied in returning
    ]
    statuses = AsyncMock(side_effect=looks)
    monkeypatch.setattr(failover, "statuses", statuses)
    monkeypatch.setattr(failover, "POLL_S", 0)

    asyncio.run(failover._caught_up(Mock(addresses=["a", "b"])))

    assert statuses.await_count == len(looks)


def test_a_table_that_is_smaller_than_asked_for_is_not_measured(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The result would name a size that it does not have."""
    refused = Held([], Counter(OVERLOADED=3))
    monkeypatch.setattr(failover, "leader_first", AsyncMock(return_value=["leader"]))
    monkeypatch.setattr(failover, "hold_locks", AsyncMock(return_value=refused))

    with pytest.raises(NoResult, match=r"not all of 1,000 locks .*'OVERLOADED': 3"):
        asyncio.run(failover._hold(Mock(), Mock(), 1_000))


def test_an_orderly_stop_is_asked_for_and_not_forced() -> None:
    """Else the leader would not hand over, and the figures would be those of kill -9."""
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as process:
        Term().strike(Mock(**{"servers.pid.return_value": process.pid}), 0)

        assert process.wait() == -signal.SIGTERM
