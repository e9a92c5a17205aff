"""The goals: each reads its figure from results as the commands write them, and says honestly how it stands."""

import json
import re
from functools import reduce
from operator import getitem
from pathlib import Path
from typing import Any

import pytest

from bench import goals, latency
from bench.__main__ import main
from bench.open_loop import OpenTally
from bench.ratios import figure
from bench.singles import SINGLES

RESULTS = Path(__file__).parents[3] / "bench/results"
COMPARE: dict[str, Any] = {
    "pipelined": figure("pipelined", {"raftlock": 210_000.0, "etcd": 5_000.0, "redis": 400_000.0}),
    "contended": figure("contended", {"raftlock": 900.0, "etcd": 100.0}),
    "latency": {"pipelined": {"raftlock": {"p50_ms": 11.0}}},
    "native": {"redis": {"operations_per_second": 420_000}},
    "failover": {"systems": {"raftlock": {"kill": {"gap_median_ms": 90.0, "gap_max_ms": 600.0}}}},
}
FAILOVER: dict[str, Any] = {
    "systems": {
        "raftlock": {"kill": {"gap_median_ms": 120.0, "gap_max_ms": 200.0}},
        "etcd": {"kill": {"gap_median_ms": 1_500.0, "gap_max_ms": 1_800.0}},
    }
}


def verdicts(*documents: dict[str, Any]) -> dict[tuple[str, str], tuple[float | None, str]]:
    """Return figure and verdict of each goal."""
    return {(g.workload, g.text): (value, said) for g, value, said in goals.judged(documents)}


def test_nothing_is_met_without_a_measurement() -> None:
    """A goal that nobody measured is said to be that."""
    assert set(verdicts().values()) == {(None, "not measured")}


def test_each_goal_is_held_against_what_was_measured() -> None:
    """Rates and ratios are to be reached, times not to be exceeded."""
    found = verdicts({"command": "compare", "results": COMPARE})

    assert {key: one for key, one in found.items() if one[1] != "not measured"} == {
        ("pipelined", "op/s, 8 x 256"): (210_000.0, "met"),
        ("pipelined", "p50 ms"): (11.0, "not met"),
        ("pipelined", "x Redis AOF-always, redis-benchmark -P 32"): (0.5, "not met"),
        ("pipelined", "x Redis AOF-always, 8 x 256"): (0.525, "not met"),
        ("pipelined", "x etcd"): (42.0, "met"),
        ("failover, kill -9", "median ms"): (90.0, "met"),
        ("failover, kill -9", "max ms"): (600.0, "not met"),
        ("one contended lock", "handovers, x etcd's"): (9.0, "met"),
    }


def test_failover_of_its_own_stands_over_that_of_a_comparison() -> None:
    """Twenty kills say more than a few."""
    documents = [
        {"command": "compare", "results": COMPARE},
        {"command": "failover", "results": FAILOVER},
    ]

    found = verdicts(*documents)

    assert [one for key, one in found.items() if key[0] == "failover, kill -9"] == [
        (120.0, "not met"),
        (200.0, "met"),
        (0.08, "met"),
    ]


@pytest.mark.parametrize(
    ("rate", "most", "verdict"),
    [(67_000.0, 0, "met"), (67_000.0, 670, "not met"), (1_000.0, 0, goals.NOT_MEASURED)],
)
def test_backlog_is_seen(rate: float, most: int, verdict: str) -> None:
    """Also one that was worked off by the end; another rate says nothing of this one."""
    tally = OpenTally(backlog_max=most)
    loop = latency.figures(tally, rate=rate, connections=1, seconds=1.0)

    judged = goals.judged([{"command": "latency", "results": [loop]}])

    assert [said for goal, _, said in judged if "backlog" in goal.text] == [verdict]


def test_a_run_that_failed_misses_its_goal_without_a_figure() -> None:
    """An open loop that gave up, and leases whose end was not seen, are neither measured nor left open."""
    loop = {"rate": 67_000.0, "errors": {}, "overflowed": True, "p50_ms": 1.0, "p99_ms": 2.0}
    documents = [
        {"command": "latency", "results": [loop]},
        {"command": "expiry", "results": {"leases": 1_000_000, "last_late_ms": None}},
    ]

    found = [row[1:] for row in goals.judged(documents) if row[2] != goals.NOT_MEASURED]

    assert (
        found == [(None, "not met: the loop gave up")] * 3 + [(None, "not met: not all ended")] * 3
    )


def test_scale_and_expiry_are_read_as_their_commands_write_them() -> None:
    """The row of ten million locks counts, and no other."""
    rows = {
        "1000000": {"peak_rss_bytes": 3e8, "longest_stall_ms": 20.0, "restart_s": 5.0},
        "10000000": {
            "rss_bytes": 2.2e9,
            "peak_rss_bytes": 2.4e9,
            "longest_stall_ms": 80.0,
            "restart_s": None,
            "of_twin": 0.5,
            "cycle": {"us": 3.8, "twin_us": 3.8},
            "cycle_new_names": {"us": 4.0, "twin_us": 3.8},
        },
    }
    late = {
        "leases": 1_000_000,
        "terms_passed": 0,
        "last_late_ms": 4_000.0,
        "out_of_order": 1,
        "others_meanwhile": {"p99_ms": 51.0},
    }

    found = verdicts(
        {"command": "scale", "results": {"locks": rows}}, {"command": "expiry", "results": late}
    )

    assert {key: one for key, one in found.items() if key[0].startswith(("10 M", "1 M"))} == {
        ("10 M locks", "operations a processor second, x the empty table's"): (0.95, "met"),
        ("10 M locks", "memory of a node, GB"): (2.4, "met"),
        ("10 M locks", "longest stall ms"): (80.0, "not met"),
        ("10 M locks", "restart s"): (None, "not measured"),
        ("1 M leases expire together", "the last late by ms"): (4_000.0, "met"),
        ("1 M leases expire together", "out of order, of 1,000"): (1.0, "not met"),
        ("1 M leases expire together", "others p99 ms"): (51.0, "not met"),
        ("1 M leases of 10 s, renewed", "share of the throughput"): (None, "not measured"),
        ("1 M leases of 10 s, renewed", "dead entries of the timers"): (None, "not measured"),
        ("1 M locks in 1,000 sessions", "share of the processors"): (None, "not measured"),
    }


@pytest.mark.parametrize(("same", "new"), [(5.0, 4.1), (4.1, 5.0)])
def test_the_speed_beside_ten_million_is_that_of_the_slower_names(same: float, new: float) -> None:
    """Which those are differs from run to run."""
    row = {"cycle": {"us": same, "twin_us": 4.0}, "cycle_new_names": {"us": new, "twin_us": 4.0}}

    found = verdicts({"command": "scale", "results": {"locks": {"10000000": row}}})

    speed = found["10 M locks", "operations a processor second, x the empty table's"]
    assert speed == (0.8, "not met")


@pytest.mark.parametrize("odd", [{"leases": 100_000}, {"terms_passed": 1}])
def test_expiry_of_fewer_leases_or_with_an_election_is_no_measurement(odd: dict[str, Any]) -> None:
    """It is neither met nor missed by it."""
    one = {"leases": 1_000_000, "terms_passed": 0, "last_late_ms": 1.0, **odd}

    found = verdicts({"command": "expiry", "results": one})

    assert found["1 M leases expire together", "the last late by ms"] == (None, "not measured")


def test_command_prints_the_goals_of_files_and_of_what_is_in_them(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A comparison holds the results of single commands; --strict makes an exit code of a goal that is not met."""
    inner = {"command": "latency", "results": [{"rate": 67_000.0, "errors": {}, "overflowed": False, "p50_ms": 2.5, "p99_ms": 40.0}]}  # fmt: skip
    file = tmp_path / "compare.json"
    file.write_text(json.dumps({"command": "compare", "results": {"open_67000": inner}}))

    codes = (main(["goals", str(file)]), main(["goals", "--strict", str(file)]))

    lines = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert codes == (0, 1)
    assert ["open", "loop", "67,000/s", "p99", "ms", "40", "<=", "15", "not", "met"] in lines


def test_each_file_is_judged_by_itself_if_asked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A good run hides neither a bad one before it, nor one that failed."""
    loop = {"rate": 67_000.0, "p50_ms": 2.5}
    runs = {
        "monday/open.json": loop | {"p99_ms": 40.0},
        "broken.json": loop | {"overflowed": True},
        "open.json": loop | {"p99_ms": 9.0},
    }
    (tmp_path / "monday").mkdir()
    for name, one in runs.items():
        (tmp_path / name).write_text(json.dumps({"command": "latency", "results": [one]}))

    code = main(["goals", "--each", "--strict", *(str(tmp_path / name) for name in runs)])

    lines = capsys.readouterr().out.splitlines()[len(runs) :]
    assert (code, [re.split(r"\s{2,}", line.strip())[1:] for line in lines]) == (1, [
        ["figure", "goal", "monday/open", "broken", "open"],
        ["largest backlog, operations", "<= 0", "-", "failed *", "-"],
        ["p50 ms", "<= 3", "2.5", "failed *", "2.5"],
        ["p99 ms", "<= 15", "40 *", "failed *", "9"],
        ["met", "-", "1 of 2", "0 of 3", "2 of 2"],
    ])  # fmt: skip


def test_command_refuses_what_is_no_result(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A file that another program wrote is named."""
    file = tmp_path / "x.json"
    file.write_text("[]")

    assert (main(["goals", str(file)]), "not a result" in capsys.readouterr().err) == (1, True)


def test_a_later_run_of_one_system_leaves_the_figures_of_the_others() -> None:
    """Who measures only raftlock's kills again still has etcd's beside them."""
    again = {"systems": {"raftlock": {"kill": {"gap_median_ms": 75.0}}}}

    found = verdicts(*({"command": "failover", "results": one} for one in (FAILOVER, again)))

    assert found["failover, kill -9", "x etcd's"] == (0.05, "met")


def test_an_open_loop_with_errors_meets_no_goal() -> None:
    """Its percentiles are only of what was granted."""
    tally = OpenTally(statuses={"not answered": 1})
    loop = latency.figures(tally, rate=goals.OPEN_RATE, connections=1, seconds=1.0)

    verdicts = [row[2] for row in goals.judged([{"command": "latency", "results": [loop]}])]

    assert verdicts.count("not met: the loop had errors") == 3


@pytest.mark.parametrize(
    ("odd", "why"),
    [({"early": 1}, "some ended early"), ({"errors": {"BUSY": 1}}, "the run had errors")],
)
def test_an_expiry_that_went_wrong_meets_no_goal(odd: dict[str, Any], why: str) -> None:
    """Leases that end early are not late, and others who are refused do not wait."""
    one = {"leases": goals.LEASES, "last_late_ms": 1.0, **odd}

    found = list(verdicts({"command": "expiry", "results": one}).values())

    assert found.count((None, f"not met: {why}")) == 3


@pytest.mark.parametrize(("shown", "judged"), [(1, (79.0, "not met")), (3, (9.0, "met"))])
def test_a_tail_is_the_median_of_all_rounds(shown: int, judged: tuple[float, str]) -> None:
    """The round with the middle p50 had the best p99. A later run, which is none of the three, stands by itself."""
    loops = [
        {"rate": goals.OPEN_RATE, "p50_ms": p50_ms, "p99_ms": p99_ms}
        for p50_ms, p99_ms in ((1.0, 79.0), (2.0, 12.0), (3.0, 250.0), (2.0, 9.0))
    ]

    found = verdicts(
        {"command": "compare", "results": {"open_67000_rounds": {"raftlock": loops[:3]}}},
        {"command": "latency", "results": [loops[shown]]},
    )

    assert found["open loop 67,000/s", "p99 ms"] == judged


def test_a_backlog_in_one_round_is_not_outvoted() -> None:
    """The goal is that there is none, so it is the largest of all rounds."""
    loops = [{"rate": goals.OPEN_RATE, "backlog_max": most} for most in (0, 11_730, 0)]

    found = verdicts(
        {"command": "compare", "results": {"open_67000_rounds": {"raftlock": loops}}},
        {"command": "latency", "results": [loops[0]]},
    )

    assert found["open loop 67,000/s", "largest backlog, operations"] == (11_730.0, "not met")


@pytest.mark.parametrize(
    ("command", "path", "fault", "workloads"),
    [
        ("compare", "parts closed failed", True, {"pipelined", "closed_1000", "closed_64", "closed_1"}),
        ("compare", "parts native failed", True, {"pipelined"}),
        ("compare", "parts one_lock failed", True, {"one contended lock"}),
        ("compare", "parts failover failed", True, {"failover, kill -9"}),
        ("compare", "parts open_67000 failed", True, {"open loop 67,000/s"}),
        ("compare", "parts expiry failed", True, {"1 M leases expire together"}),
        ("failover", "violations", ["a lock was lost"], {"failover, kill -9", "failover, SIGSTOP", "failover, cut network"}),
        ("scale", "locks 10000000 errors", {"BUSY": 1}, {"10 M locks"}),
        ("soak-full", "errors", {"BUSY": 1}, {"half an hour of full load"}),
    ],
)  # fmt: skip
def test_a_fault_in_a_run_takes_its_figures_away(
    command: str, path: str, fault: object, workloads: set[str]
) -> None:
    """And no others. It is planted in a result that is kept, so its place is one that the command writes."""
    document = json.loads((RESULTS / f"{command}.json").read_text())
    results = document["results"]
    documents = [document, *(results[name] for name in SINGLES if name in results)]
    before = verdicts(*documents)
    *steps, last = path.split()
    place = reduce(getitem, steps, results)
    assert not place[last]

    place[last] = fault

    changed = {key: one for key, one in verdicts(*documents).items() if one != before[key]}
    assert {workload for workload, _ in changed} == workloads
    assert all(value is None and said.startswith("not met: ") for value, said in changed.values())


def test_lost_leases_meet_no_goal_of_renewal() -> None:
    """They leave no dead entries in the timers either."""
    document = json.loads((RESULTS / "scale-renewed.json").read_text())
    document["results"]["renewed"][str(goals.LEASES)]["counted"]["locks"] = 0

    found = [said for _, said in verdicts(document).values() if said != goals.NOT_MEASURED]

    assert found == ["not met: not all were kept"] * 2
