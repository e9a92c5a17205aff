"""`bench etcd` with a stand-in for the Go client, and without servers."""

import contextlib
import json
import sys
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from bench.__main__ import main
from bench.etcd import go_client, loads
from bench.etcd.systems import Gateways, Reference
from bench.harness.servers import Running

CLIENT = """
import json, sys
result = {results!r}[sys.argv[1].removeprefix("-endpoints=")]
if "fatal" in result:
    sys.exit(result["fatal"])
print(1.0, 1.5, json.dumps({{"errors": {{}}, "violations": []}} | result), sep="\\n")
"""


def measured(locks, gone_s, **more):
    return {"latencies": [0.01] * locks, "seconds": 2, "after_first_due_s": gone_s, **more}


@pytest.fixture
def bench(tmp_path, monkeypatch):
    def run(ours, theirs, names="mutex,expiry"):
        program = tmp_path / "client"
        results = {"raftlock": ours, "etcd": theirs, "http": measured(500, 0)}
        program.write_text(f"#!{sys.executable} -S{CLIENT.format(results=results)}")
        program.chmod(0o700)
        client = go_client.GoClient(program)
        monkeypatch.setattr(go_client, "built", lambda _: contextlib.nullcontext(client))
        line = f"etcd --loads {names} --rounds 1 --seconds 0.001 --json"
        return main([*line.split(), str(tmp_path / "out.json")])

    def running(system, *_):
        servers = SimpleNamespace(processes=[])
        return contextlib.nullcontext(Running([system.name], servers, ["http"]))

    for kind in (Gateways, Reference):
        monkeypatch.setattr(kind, "missing", lambda _: None)
        monkeypatch.setattr(kind, "running", running)
    monkeypatch.setattr(loads, "leader_of", AsyncMock())
    return run


def test_ratios_are_above_one_where_raftlock_is_better(bench, tmp_path):
    assert bench(measured(300, 2.0), measured(100, 30.0)) == 0

    rows = json.loads((tmp_path / "out.json").read_text())["results"]["loads"]
    figures = {name: (row["raftlock"], row["other"], row["ratio"]) for name, row in rows.items()}
    assert figures == {"mutex": (150, 50, 3), "expiry": (2, 30, 15)}
    assert rows["mutex"]["rounds"]["etcd"][0]["client_us"] == 5_000


def test_the_go_client_uses_http_on_raftlock_only(bench, tmp_path):
    assert bench(measured(300, 0), measured(100, 0), "go-client") == 0

    rows = json.loads((tmp_path / "out.json").read_text())["results"]["loads"]
    assert rows["go-client"]["ratio"] == 5


@pytest.mark.parametrize(
    ("ours", "theirs", "code", "said"),
    [
        ({"errors": {"no leader": 1}}, {}, 1, "raftlock: errors {'no leader': 2}"),
        ({"violations": ["two holders"]}, {}, 1, "VIOLATION on raftlock: two holders"),
        ({"latencies": []}, {}, 1, "raftlock: no operation finished"),
        ({"fatal": "increase --fill"}, {}, 1, "the Go client failed: increase --fill"),
        ({}, {"errors": {"no leader": 1}}, 0, "etcd: errors {'no leader': 2}"),
    ],
)
def test_only_raftlocks_faults_fail_the_run(bench, capsys, ours, theirs, code, said):
    assert bench(measured(1, 1.0, **ours), measured(1, 1.0, **theirs)) == code
    assert said in "".join(capsys.readouterr())


def test_a_missing_go_is_explained(tmp_path, capsys):
    assert main(["etcd", "--go", str(tmp_path / "go")]) == 2
    assert "make go" in capsys.readouterr().err
