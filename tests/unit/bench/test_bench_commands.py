"""The commands: their options, their verdicts and their files."""

import argparse
import asyncio
import json
import os
import signal
import socket
import subprocess
import sys
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import uvloop

from bench.__main__ import COMMANDS, leave, main, parse
from bench.commands import against, audit_bytes, expiry, scale, soak
from bench.comparison import paired
from bench.report.results import BenchError
from bench.report.table import table
from raftlock.planning.files import read_audit_sizes
from tests.unit.replica.simulated import run

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_has_help(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="0"):
        main([command, "--help"])

    assert "--json" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("throughput --json no/such/x.json", 2, "no/such/x.json cannot be written"),
        ("throughput --seconds nan", 2, "nan is not a number above 0"),
        ("throughput --rounds 1.5", 2, "1.5 is not a whole number"),
        ("compare --workloads pipelined,fast", 2, "'fast' is not one of pipelined, closed_1000"),
        ("failover --peers redis", 2, "'redis' is not one of etcd, zookeeper"),
        ("failover --fault kill,melt", 2, "'melt' is not one of kill, stop, cut, term"),
        ("turnover --peers redis", 2, "'redis' is not one of etcd, zookeeper"),
        ("turnover --peers etcd --rate 5", 2, "leave out --rate"),
        ("page --quick", 2, "--quick needs --into"),
        ("page speed", 2, "invalid choice: 'speed'"),
        ("turnover --ttl 30", 2, "--ttl 30 must outlast"),
        ("soak --full --long-leases", 2, "--long-leases needs a --rate"),
        ("against no-such-branch", 2, "no-such-branch is not a commit"),
        ("against --workload pipelined,contended --rate 5", 2, "not contended"),
        ("against --workload http,fast", 2, "'fast' is not one of pipelined"),
        ("against --env AUDIT", 2, "'AUDIT' is not NAME=VALUE"),
        ("primitives --parts costs,speed", 2, "'speed' is not one of costs, watchers"),
        ("primitives --holders 200000", 2, "--holders must be from 1 to 199,000"),
        ("interfaces --rows http,speed", 2, "'speed' matches no row or group"),
        ("interfaces --size 10", 2, "--size must be from 1,000 to 1,000,000"),
        ("http-load --kill node", 2, "'node' is not one of gateway, leader"),
        ("http-load --kill leader --seconds 5", 2, "--kill needs --seconds 24"),
        ("http-load --seconds 1", 2, "no steady second"),
        ("clients --sessions 1e12", 2, "MiB of memory"),
        ("plot no-such.json", 1, "no-such.json: No such file"),
        (f"plot {ROOT}/bench/results/scale.json", 1, "not the --json output of compare or"),
    ],
)
def test_bad_input_is_explained_before_anything_starts(
    line: str, code: int, message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit, match=str(code)):
        sys.exit(main(line.split()))

    assert message in capsys.readouterr().err


def test_a_signal_while_answers_are_read_ends_the_run() -> None:
    """An exit raised inside a protocol callback would only close that connection."""

    class Interrupted(asyncio.Protocol):
        def data_received(self, data: bytes) -> None:
            leave(signal.SIGTERM, data)

    async def load() -> None:
        loop = asyncio.get_running_loop()
        ours, theirs = socket.socketpair()
        transport, _ = await loop.create_connection(Interrupted, sock=ours)
        with theirs:
            theirs.send(b"answer")
            theirs.setblocking(False)
            try:
                await loop.sock_recv(theirs, 1)
            finally:
                transport.close()

    with pytest.raises(SystemExit, match="143"):
        uvloop.run(load())


def test_table_aligns_numbers_to_the_right() -> None:
    lines = table(
        ("name", "op/s", "x", "errors"),
        [("a", 1_234_567, None, {}), ("bcdef", 9, 1.5, {"HELD": 2})],
    )

    assert lines.splitlines() == [
        "name        op/s    x  errors",
        "a      1,234,567    -  none",
        "bcdef          9  1.5  HELD 2",
    ]  # fmt: skip


def test_against_runs_the_commit_and_not_the_working_tree(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = [tmp_path / "raftlock/__init__.py", tmp_path / "wire/raftlock_wire/__init__.py"]
    for file in files:
        file.parent.mkdir(parents=True)
        file.write_text("print('then')")
    who = ("-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "commit.gpgsign=false")
    for step in (("init",), ("add", "."), (*who, "commit", "--message", "then")):
        subprocess.run(["git", *step], cwd=tmp_path, capture_output=True, check=True)
    for file in files:
        file.write_text("print('now')")
    monkeypatch.setattr(against, "ROOT", tmp_path)
    command = [sys.executable, "-c", "import raftlock, raftlock_wire"]

    with against.sides_of(parse(["against", "HEAD", "--env", "SETTING=1"])) as sides:
        envs = [{**os.environ, **side} for side in sides.values()]
        output = [subprocess.check_output(command, cwd=tmp_path, env=env).split() for env in envs]

    assert output == [[b"now", b"now"], [b"then", b"then"]]
    assert [env.get("SETTING") for env in envs] == [None, "1"]


def test_against_names_the_side_that_cannot_start(tmp_path: Path) -> None:
    (tmp_path / "raftlock.py").write_text("import a_dropped_dependency")
    sides = {"old": against.importing(tmp_path)}

    with pytest.raises(BenchError, match=r"(?s)old: the cluster did not start.*use --python"):
        paired.one_round(sides, 0, parse(["against"]), Counter())


def test_against_compares_only_what_both_sides_measured() -> None:
    rounds = [{"new": {"peak_mb": 3.0, "longest_stall_ms": 9.0}, "old": {"peak_mb": 4.0}}]

    assert paired.compare(rounds) == {
        "peak_mb": {"new": 3.0, "old": 4.0, "ratio": 0.75, "low": None, "high": None}
    }


@pytest.mark.parametrize(("late_s", "early"), [(2.0, 0), (-0.5, 10_000), (61.0, 0)])
def test_expiry_sees_how_late_or_early_leases_end(
    late_s: float, early: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def watch() -> Any:
        now = asyncio.get_running_loop().time
        deadline = now() + 5

        async def status(*_: object, **__: object) -> SimpleNamespace:
            return SimpleNamespace(locks=10_000 if now() < deadline + late_s else 0)

        monkeypatch.setattr(expiry, "fetch_status", status)
        options = argparse.Namespace(leases=10_000, quiet=2.0, rate=100.0)
        return await expiry._watch("leader", lambda: 0, deadline, options)

    assert run(watch)[:2] == (early, pytest.approx(late_s, abs=0.02) if late_s < 60 else None)


@pytest.mark.parametrize(
    "change",
    [
        {},
        {"terms_passed": 1},
        {"errors": {"X": 1}},
        {"catch_up_s": None},
        {"counted": {"locks": 9}},
    ],
)
def test_scale_judges_a_saved_size_without_measuring_it_again(
    change: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    saved = json.loads((ROOT / "bench/results/scale.json").read_text())
    saved["results"]["locks"]["10000"] |= change
    (file := tmp_path / "scale.json").write_text(json.dumps(saved))
    monkeypatch.delattr(scale, "local_cluster")

    assert main(["scale", "--sizes", "10000", "--json", str(file)]) == bool(change)


def minutes(count: int) -> list[dict[str, Any]]:
    return [dict.fromkeys(soak.GROWTHS_MAX, 134.0) | {"minute": n} for n in range(count)]


def test_a_soak_is_flat_despite_its_warm_up_unless_it_is_too_short() -> None:
    samples = minutes(30)
    samples[0]["rss_bytes"] = 1.0

    assert soak.judge(samples, 60)["verdict"] == "flat"
    assert soak.judge(samples[:5], 60)["verdict"].startswith("too short")


@pytest.mark.parametrize(
    ("key", "per_hour"), [("descriptors", 1), ("smallest_rss_bytes", 4), ("p99_ms", 90)]
)
def test_a_soak_names_what_grows(key: str, per_hour: int) -> None:
    samples = [one | {key: 134 + one["minute"] / 60 * per_hour} for one in minutes(30)]

    assert soak.judge(samples, 60)["verdict"] == f"grows: {key}"


@pytest.mark.slow
def test_calls_counts_each_operation_once_on_each_role(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "calls.json"

    assert main(["calls", "--seconds", "1", "--top", "1", "--json", str(file)]) == 0

    roles = json.loads(file.read_text())["results"]["here"]
    leader, follower = (sum(roles[role].values()) for role in ("leader", "follower"))
    assert leader > follower
    output = capsys.readouterr().out
    for calls in roles["leader"], roles["follower"]:
        assert max(calls, key=calls.get) in output
        # Every other operation is an acquire, and some function applies each of them once.
        applying = [number for name, number in calls.items() if name.startswith("raftlock/locks/")]
        assert pytest.approx(0.5, rel=0.1) in applying


def test_the_audit_estimate_uses_the_sizes_that_audit_bytes_measures(tmp_path: Path) -> None:
    (stored,) = [one for one in read_audit_sizes() if one.batch == 1]

    found = audit_bytes.measure(tmp_path, batch=1, operations=4_000, seed=1)

    assert found.raw_bytes == pytest.approx(stored.raw_bytes, rel=0.15)
    assert found.node_bytes == pytest.approx(stored.node_bytes, rel=0.25)


def test_the_plots_show_the_saved_results(tmp_path: Path) -> None:
    files = [ROOT / f"bench/results/page/{name}.json" for name in ("compare", "failover")]
    compare, failover = (json.loads(file.read_text())["results"] for file in files)
    rate = compare["curve"]["raftlock"][-1]["operations_per_second"]
    gap_ms = failover["systems"]["etcd"]["kill"]["gap_median_ms"]

    assert main(["plot", *map(str, files), "--into", str(tmp_path)]) == 0

    for folder in tmp_path, ROOT / "docs/images":
        assert f">{rate:,}<" in (folder / "compare.svg").read_text()
        assert f"etcd: median gap {gap_ms:,.0f} ms" in (folder / "failover.svg").read_text()


@pytest.mark.slow
def test_overload_serves_both_tenants_and_loses_no_lock(tmp_path: Path) -> None:
    file = tmp_path / "overload.json"
    short = ["--seconds", "1", "--peak-seconds", "2", "--flood-connections", "50", "--ttl", "30"]

    assert main(["overload", *short, "--json", str(file)]) == 0
    assert main(["plot", str(file), "--into", str(tmp_path)]) == 0

    steps = json.loads(file.read_text())["results"]["steps"]
    assert all(any(step[tenant]["served"] for step in steps) for tenant in ("steady", "flood"))
    assert "0 of 600 held locks lost" in (tmp_path / "overload.svg").read_text()
