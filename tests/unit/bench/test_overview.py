"""A whole comparison in one table: which round a figure is of, and what stands where there is none."""

import re
from pathlib import Path
from typing import Any

import pytest

from bench import overview
from bench.__main__ import main
from bench.singles_on_peers import NO_LEASES


def rows_of(**results: Any) -> list[list[str]]:
    """Return the cells of a comparison of three systems, without the heads."""
    shown = overview.show({"systems": ["raftlock", "etcd", "zookeeper"], **results})
    return [re.split(r"\s{2,}", line) for line in shown.splitlines()[1:]]


def expired(late_ms: float | None, p99_ms: float) -> dict[str, Any]:
    """Return a round of `expiry`."""
    others = {"p50_ms": 1.0, "p99_ms": p99_ms}
    return {"leases": 9, "last_late_ms": late_ms, "others_meanwhile": others, "errors": {}}


def test_a_system_that_failed_is_told_from_one_without_the_workload() -> None:
    """A round that failed is the worst, and each time has a median of its own."""
    rounds = {
        "raftlock": [expired(30.0, 3.0), {"left_out": "its command failed"}, expired(10.0, 5.0)],
        "etcd": [expired(None, 7.0)] * 3,
        "zookeeper": [{"left_out": NO_LEASES}] * 3,
    }

    assert rows_of(expiry={}, expiry_rounds=rounds) == [
        ["mass expiry, the last is late by ms", "30 (100%, 1 of 3 without a figure)", "failed", "-"],
        ["of so many leases", "9", "9", "-"],
        ["others' p99 ms meanwhile", "5 (50%, 1 of 3 without a figure)", "7 (0%)", "-"],
    ]  # fmt: skip


def test_of_two_rounds_of_one_lock_the_worse_is_shown() -> None:
    """That is fewer handovers, and the longer wait."""
    rounds = [
        {"handovers_per_second": rate, "jain": jain, "after_release": {"p50_ms": wait}}
        for rate, jain, wait in ((300.0, 0.9, 6.0), (100.0, 0.8, 2.0))
    ]

    rows = rows_of(contended={}, after_release_ms={}, one_lock={"rounds": {"etcd": rounds}})

    assert [row[2] for row in rows] == ["100 (100%)", "0.8", "6 (100%)"]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (None, ": No such file or directory"),
        ("", " is no JSON: Expecting value: line 1 column 1 (char 0)"),
        ("[]", " is not a result of this bench: those are written by --json FILE"),
        ('{"command": "soak", "results": {}}', " is a result of soak, not of compare, scale"),
        ('{"command": "compare", "results": {}}', " lacks 'systems': it may be of another version"),
    ],
)
def test_what_is_wrong_with_a_file_is_said(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str | None, said: str
) -> None:
    """In words, without a traceback."""
    file = tmp_path / "result.json"
    if text is not None:
        file.write_text(text)

    assert main(["overview", str(file)]) == 1
    assert capsys.readouterr().err == f"overview: {file}{said}\n"
