"""The other side of `bench against` runs the other commit's code."""

import argparse
import asyncio
import contextlib
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path
from unittest.mock import AsyncMock, patch

import pytest

from bench import against, compiled, pairs
from bench.__main__ import main
from bench.cluster import own_cluster
from bench.open_loop import OpenTally


def slice_without_cluster(options: argparse.Namespace, errors: Counter[str]) -> dict[str, float]:
    """Return the figures of a slice whose load is scripted."""
    with patch.multiple(pairs, find_leader=AsyncMock(), statuses=AsyncMock(return_value={})):
        return asyncio.run(pairs.one_slice([], options, errors))


def test_nodes_run_the_commit_and_not_what_is_installed_or_changed_since(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both packages, also when started in a folder that has its own: else every change would give nothing."""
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

    with against.source_of(against.commit_of("HEAD")) as source:
        said = [
            subprocess.check_output(
                [sys.executable, "-c", "import raftlock, raftlock_wire"],
                cwd=tmp_path,
                env=os.environ | against.running(folder),
                text=True,
            ).split()
            for folder in (source, tmp_path)
        ]

    assert said == [["then", "then"], ["now", "now"]]


def test_another_python_runs_the_other_side_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else two interpreters would seem equally fast."""
    python = tmp_path / "python"
    python.write_text('#!/bin/sh\n[ "$1" = --version ] && echo Python 9 || echo "$3" >"$0.ran"\n')
    python.chmod(0o755)
    sides: dict[str, dict[str, str]] = {}
    monkeypatch.setattr(against, "source_of", lambda _: contextlib.nullcontext(tmp_path))
    monkeypatch.setattr(pairs, "report", lambda given, _: sides.update(given))

    against.run(argparse.Namespace(commit="then", python=str(python)))
    with pytest.raises(RuntimeError), own_cluster(sides["then on Python 9"]):
        pass

    assert ("PYTHON" in sides["here"], (tmp_path / "python.ran").read_text()) == (False, "dev\n")


def test_what_names_no_commit_is_refused_before_anything_starts(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """And is named."""
    with pytest.raises(SystemExit, match="2"):
        main(["against", "no-such-branch"])

    assert "no-such-branch names no commit" in capsys.readouterr().err


def test_the_source_is_not_measured_as_the_compiled_build(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The nodes would start all the same, and the build would seem to give nothing."""
    monkeypatch.setattr(compiled, "VENV", tmp_path)
    monkeypatch.setattr(pairs, "report", lambda *_: 0)

    code = main(["compiled"])

    assert (code, "`make compiled` makes it" in capsys.readouterr().err) == (2, True)


def test_an_open_loop_counts_without_its_warm_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its refusals are errors of the run."""

    async def load(
        _: str, *, rate: float, connections: int, seconds: float, tally: OpenTally, **__: object
    ) -> None:
        assert connections == 8
        tally.latencies.extend([1.0] * 10 + [0.002] * (round(rate * seconds) - 10))
        tally.refused("OVERLOADED")

    monkeypatch.setattr(pairs, "open_loop", load)
    options, errors = argparse.Namespace(workload="pipelined", rate=100, seconds=2), Counter[str]()

    seen = slice_without_cluster(options, errors)

    assert (seen["rate"], seen["p99_ms"], errors) == (100, 2, {"OVERLOADED": 1})


def test_a_waiter_that_was_overtaken_is_an_error_of_the_run(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A change that hands a lock over faster by breaking the order is no gain."""
    found = {"handovers_per_second": 7, "wait": {}, "errors": {}, "overtaken": 2, "token_errors": 0}
    monkeypatch.setattr("bench.contended.measure", AsyncMock(return_value=found))
    options, errors = argparse.Namespace(workload="contended", seconds=2), Counter[str]()

    seen = slice_without_cluster(options, errors)

    assert (seen["rate"], dict(errors)) == (7, {"overtaken": 2})


def test_one_lock_has_no_rate() -> None:
    """It would be printed below the table, and have no effect."""
    with pytest.raises(SystemExit, match="not for contended"):
        pairs.measure({}, argparse.Namespace(workload="contended", rate=5, rounds=0), Counter())


def test_held_counts_as_an_operation_and_a_wrong_read_as_an_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """HELD comes as a count, and the rest as a rate."""
    found = {"operations_per_second": 7, "held": 6, "by_kind": {"acquire": {}}}
    wrong = {"statuses": {"get NO_QUORUM": 1}, "wrong_reads": {"check": 2}}
    monkeypatch.setitem(pairs.MIXED, "skew", AsyncMock(return_value={"skew": found | wrong}))
    options, errors = argparse.Namespace(workload="skew", seconds=2), Counter[str]()

    seen = slice_without_cluster(options, errors)

    assert (seen["rate"], dict(errors)) == (10, {"get NO_QUORUM": 1, "check": 2})
