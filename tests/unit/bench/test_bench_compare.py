"""`compare` and its drivers, without real servers (those are in tests/e2e/test_bench_peers.py)."""

import asyncio
import contextlib
import json
import struct
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from bench.__main__ import main
from bench.commands import compare
from bench.loads.closed_loop import result_of
from bench.peers import selection, warm_up
from bench.peers.etcd_api import acquire_request, release_request
from bench.peers.zookeeper_session import Request, Session
from bench.stats.ratios import entry
from raftlock.loadgen.load import Tally

CREATE = 1


def system(name: str, *rates: int, version: str = "3.5.16", **tally: Any) -> Any:
    """Return a system that needs one warm-up load, and then answers at these rates."""
    results = [result_of(Tally(1), 1), *(result_of(Tally(rate, **tally), 1) for rate in rates)]
    return SimpleNamespace(
        name=name,
        version=version,
        pinned="3.5",
        differs="",
        warm_up_s=1,
        missing=lambda: None,
        running=lambda *_: contextlib.nullcontext(SimpleNamespace(addresses=["one"])),
        measure=AsyncMock(side_effect=results),
    )


def run_quick(monkeypatch: pytest.MonkeyPatch, ours: Any, etcd: Any, *more: str) -> int:
    monkeypatch.setattr(compare, "Raftlock", lambda: ours)
    monkeypatch.setitem(selection.PEERS, "etcd", lambda: etcd)
    return main(["compare", "--quick", "--peers", "etcd", "--workloads", "pipelined", *more])


def test_the_json_has_each_workload_at_its_top(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ours, etcd, file = system("raftlock", 300), system("etcd", 100), tmp_path / "out.json"

    assert run_quick(monkeypatch, ours, etcd, "--json", str(file)) == 0

    saved = json.loads(file.read_text())
    absent = dict.fromkeys(("redis", "zookeeper", "pysyncobj"))
    assert saved["pipelined"] == {"raftlock": 300, "etcd": 100, **absent, "ratio": {"etcd": 3}}
    assert set(saved) == {"command", "options", "commit", "machine", "results", "pipelined"}


def test_the_ratio_of_a_time_is_above_one_where_raftlock_is_faster() -> None:
    assert entry("failover_ms", {"raftlock": 50.0, "etcd": 1_500.0})["ratio"] == {"etcd": 30.0}


@pytest.mark.parametrize(
    ("ours", "theirs", "more", "code"),
    [
        ({"statuses": {"BUSY": 1}}, {}, [], 1),
        ({"token_errors": 1}, {}, [], 1),
        ({}, {"statuses": {"BUSY": 1}}, [], 0),
        ({}, {"version": "3.50.1"}, [], 2),
        ({}, {"version": "3.4.23"}, ["--any-version"], 0),
        ({}, {"version": "3.4.23"}, ["--allow-missing"], 0),
    ],
)
def test_the_exit_code(
    ours: Any, theirs: Any, more: list[str], code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    systems = system("raftlock", 1, **ours), system("etcd", 1, **theirs)

    assert run_quick(monkeypatch, *systems, *more) == code


async def test_nobody_counts_as_the_leader_until_all_nodes_agree() -> None:
    roles = [*(True, None, False), *(True, True, False), *(False, False, True)]
    peer = system("etcd")
    vars(peer).update(role=AsyncMock(side_effect=roles), run_probe=Mock(), waiters=Mock())
    vars(peer).update(recipe="", rehearsals=0)

    assert await warm_up.leader_of(peer, Mock(addresses=["a", "b", "c"])) == "c"


def test_etcd_requests_are_the_bytes_of_its_schema() -> None:
    compare, put = "0a0710011a016b2800", "120e120c0a016b120562656e63681805"
    assert acquire_request(b"k", 5).hex() == compare + put
    assert release_request(b"k", 300).hex() == "0a0810011a016b28ac0212051a030a016b"


def reply(error: int, body: bytes = b"") -> bytes:
    """Return a server's frame."""
    return struct.pack("!iiqi", 16 + len(body), 1, 1, error) + body


def opened() -> tuple[Session, list[bytes]]:
    """Return a session that a server has accepted, and its writes from then on."""
    session, writes = Session(), list[bytes]()
    transport = Mock(write=writes.append, is_closing=lambda: False)
    transport.abort = lambda: session.connection_lost(None)
    session.connection_made(transport)
    session.data_received(reply(16, bytes(21)))
    writes.clear()
    return session, writes


@given(st.lists(st.tuples(st.integers(-120, 0), st.binary()), min_size=1), st.integers(1, 100))
def test_each_zookeeper_request_gets_its_own_answer_however_the_bytes_come(
    answers: list[tuple[int, bytes]], step: int
) -> None:
    errors: list[list[int]] = [[] for _ in answers]

    async def main() -> list[bytes]:
        session, writes = opened()
        for own in errors:
            session.send(Request(CREATE, b""), own.append)
        await asyncio.sleep(0)
        said = b"".join(reply(*answer) for answer in answers)
        for at in range(0, len(said), step):
            session.data_received(said[at : at + step])
        return writes

    assert len(asyncio.run(main())) == 1
    assert errors == [[error] for error, _ in answers]
