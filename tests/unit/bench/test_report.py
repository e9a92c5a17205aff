"""What a run says: the table, the JSON, the ratios, the bounds of the options."""

import argparse
import contextlib
import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from bench import cluster, pairs
from bench.__main__ import COMMANDS, main
from bench.ratios import ratios
from bench.report import Ticks, commit, count, positive, table, write
from bench.throughput import summary


def test_table_aligns_numbers_to_the_right() -> None:
    """Text is to the left, numbers to the right, with thousands apart; no value is a dash, no errors are none."""
    lines = table(
        ("name", "op/s", "x", "errors"),
        [("a", 1_234_567, None, {}), ("bcdef", 9, 1.5, {"HELD": 2})],
    )

    assert lines.splitlines() == [
        "name        op/s    x  errors",
        "a      1,234,567    -  none",
        "bcdef          9  1.5  HELD 2",
    ]  # fmt: skip


def test_json_holds_command_options_machine_and_results(tmp_path: Path) -> None:
    """A run's JSON says what was run, on what, and what came out; the options of the program itself are left out."""
    file = tmp_path / "out.json"
    write(argparse.Namespace(command="mix", json=str(file), seconds=2.0), {"x": [1]})

    read = json.loads(file.read_text())

    machine = read.pop("machine")
    assert read.pop("commit") == commit()
    assert read == {"command": "mix", "options": {"seconds": 2.0}, "results": {"x": [1]}}
    assert {"cpu", "cores", "python", "uvloop", "msgpack", "load_average"} <= set(machine)
    assert machine["yardstick_ms"] > 0


def test_steal_is_a_share_of_all_time_between_two_looks() -> None:
    """Guests' time, the last two columns, is in user time already."""
    before = Ticks.parse("cpu  100 0 50 700 0 0 0 150 40 0\ncpu0 1 1 1 1 1 1 1 1 1 1")
    after = Ticks.parse("cpu  220 0 80 720 0 0 0 180 90 0\ncpu0 1 1 1 1 1 1 1 1 1 1")

    assert (after.steal_since(before), before.steal_since(before)) == (0.15, 0)


@pytest.mark.parametrize(("events", "lines"), [(["elected"], 0), (["elected", "stepped_down"], 3)])
def test_a_leader_that_is_lost_without_a_fault_is_told_of(
    events: list[str],
    lines: int,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The logs go with the cluster, also when the loss ends the run."""
    own = Mock(said_of_leaders=lambda: [{"event": event} for event in events])
    monkeypatch.setattr(cluster, "own_cluster", lambda: contextlib.nullcontext(own))

    with pytest.raises(TimeoutError), cluster.own_or(None):
        raise TimeoutError

    assert len(capsys.readouterr().err.splitlines()) == lines


def test_ratio_is_above_one_where_raftlock_is_better() -> None:
    """More operations, or fewer milliseconds; a peer without a figure has no ratio."""
    rates = ratios({"raftlock": 300.0, "etcd": 100.0, "redis": 600.0, "broken": 0.0})
    gaps = ratios({"raftlock": 50.0, "etcd": 1_500.0}, higher_is_better=False)

    assert (rates, gaps) == ({"etcd": 3.0, "redis": 0.5}, {"etcd": 30.0})


def test_summary_takes_medians_and_keeps_every_error() -> None:
    """A round that went badly does not move the median, but its errors stay."""
    rounds = [
        {"operations_per_second": rate, "p50_ms": 1.0, "p99_ms": p99, "max_ms": 9.0, "errors": errors, "token_errors": wrong}
        for rate, p99, errors, wrong in ((100, 2.0, {}, 0), (1, 900.0, {"UNKNOWN": 3}, 1), (120, 3.0, {"UNKNOWN": 1}, 0))
    ]  # fmt: skip

    assert summary(rounds) == {
        "operations_per_second": 100,
        "p50_ms": 1.0,
        "p99_ms": 3.0,
        "max_ms": 9.0,
        "errors": {"UNKNOWN": 4},
        "token_errors": 1,
    }


@pytest.mark.parametrize("text", ["0", "-1", "nan", "inf", "1e9"])
def test_positive_refuses_what_would_never_end(text: str) -> None:
    """A time or rate of nothing, or without an end, is refused by name."""
    with pytest.raises(argparse.ArgumentTypeError, match="is not a number above 0"):
        positive(text)


@pytest.mark.parametrize("text", ["0", "-3", "1.5", "x", "1e999"])
def test_count_refuses_what_is_no_count(text: str) -> None:
    """A count of less than one, or that is no whole number, is refused by name."""
    with pytest.raises(argparse.ArgumentTypeError, match="is not a whole number"):
        count(text)


def test_count_reads_powers_of_ten() -> None:
    """Sizes may be written as 1e6 and 1_000."""
    assert [count("1e6"), count("1_000"), count("7")] == [1_000_000, 1_000, 7]


@pytest.mark.parametrize("command", list(COMMANDS))
def test_every_command_has_help(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    """--help says what the command measures, and that it can write JSON (or draws it)."""
    with pytest.raises(SystemExit) as ended:
        main([command, "--help"])

    said = capsys.readouterr().out
    assert (ended.value.code, ("--json FILE" in said or command == "plot")) == (0, True)
    assert "%%" not in said


@pytest.mark.parametrize(
    ("option", "value", "problem"),
    [
        ("--json", "no/such/folder/x.json", "no/such/folder/x.json cannot be written"),
        ("--json", ".", ". cannot be written"),
        ("--endpoints", "localhost", "'localhost' is not host:port"),
        ("--seconds", "ten", "ten is not a number above 0"),
    ],
)
def test_a_wrong_value_ends_the_run_before_it_begins(
    option: str, value: str, problem: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """It says what is wrong; nothing is measured for minutes and then lost."""
    with pytest.raises(SystemExit) as ended:
        main(["throughput", option, value])

    assert (ended.value.code, problem in capsys.readouterr().err) == (2, True)


@pytest.mark.parametrize("command", ["throughput", "compare"])
def test_unknown_workload_names_what_is_allowed(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """A workload that does not exist ends the run before anything is started."""
    code = main([command, "--workloads", "pipelined,fast"])

    said = capsys.readouterr().err
    assert (code, "'fast' is none of pipelined, closed_1000" in said) == (2, True)


def test_a_cluster_is_compared_with_the_other_of_its_own_round() -> None:
    """Noise that hits a whole round cancels out. Ratios of 1/2, 1 and 2 give 2 ** (4.303 / sqrt(3)) either way."""
    rounds = [
        {"on": dict.fromkeys(pairs.FIGURES, on), "off": dict.fromkeys(pairs.FIGURES, off)}
        for on, off in [(100.0, 200.0), (7.0, 7.0), (600.0, 300.0)]
    ]

    found = [pairs.compare(some)["operations_per_second"] for some in (rounds, rounds[:1])]

    assert found == [
        {"on": 100, "off": 200, "ratio": 1.0, "low": 0.179, "high": 5.596},
        {"on": 100, "off": 200, "ratio": 0.5, "low": None, "high": None},
    ]
