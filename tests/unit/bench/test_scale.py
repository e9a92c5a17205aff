"""`bench scale`: what it measures beside a twin, and what it keeps and draws."""

import argparse
import asyncio
import itertools
import json
import logging
import mmap
import os
from collections import Counter, defaultdict
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from matplotlib.figure import Figure

from bench import plot, plot_scale, process, scale
from bench.cluster import OwnCluster
from bench.hold import Held
from bench.leases import Renewals
from raftlock.client.load import Tally
from raftlock.telemetry.logs import JsonFormatter
from tests.unit.bench.test_soak import sample


def size(number: int, **changes: Any) -> dict[str, Any]:
    """Return what a size measured."""
    counted = {"locks": number, "waiters": 0, "sessions": 0}
    return {"size": number, "rss_bytes": number * 500, "rss_bytes_per_item": 500, "restart_s": 2.0, "of_twin": 1.0, "counted": counted, "terms_passed": 0, "errors": {}, **changes}  # fmt: skip


@pytest.mark.parametrize(
    "odd", [{}, {"terms_passed": 1}, {"errors": {"NO_QUORUM": 1}}, {"catch_up_s": None}]
)
def test_what_a_file_has_is_not_measured_again(
    odd: dict[str, Any], tmp_path: Path, capsys: Any, monkeypatch: Any
) -> None:
    """A size that is known costs nothing; what it says decides the exit code all the same."""
    file = tmp_path / "scale.json"
    file.write_text(json.dumps({"command": "scale", "results": {"locks": {"10": size(10, **odd)}}}))
    monkeypatch.setattr(scale, "show", lambda what, rows: f"{what} {len(rows)}")
    options = argparse.Namespace(command="scale", json=str(file), hold=["locks"], sizes=[10], snapshot_log_size=1, full=False, seconds=1.0, memory_left=0)  # fmt: skip

    code = scale.run(options)

    assert (code, capsys.readouterr().out.split("\n")[0]) == (1 if odd else 0, "locks 1")


def test_a_size_keeps_the_commit_and_the_machine_that_it_was_measured_on(
    tmp_path: Path, monkeypatch: Any
) -> None:
    """The head of the file is of the run that wrote it last."""
    file = tmp_path / "scale.json"
    monkeypatch.setattr(scale, "own_cluster", lambda _: nullcontext())
    monkeypatch.setattr(scale, "show", lambda what, rows: what)
    for sizes, when in ([10], "first"), ([10, 20], "second"):
        monkeypatch.setattr(scale, "commit", Mock(return_value=when))
        monkeypatch.setattr(scale, "machine", Mock(return_value={"cpu": when}))
        monkeypatch.setattr(scale, "measure_size", AsyncMock(return_value=size(sizes[-1])))
        scale.run(argparse.Namespace(command="scale", json=str(file), hold=["locks"], sizes=sizes, snapshot_log_size=1, seconds=1.0, memory_left=0, busy=False))  # fmt: skip

    rows = json.loads(file.read_text())["results"]["locks"].values()

    assert [(one["size"], one["commit"], one["machine"]["cpu"]) for one in rows] == [
        (10, "first", "first"),
        (20, "second", "second"),
    ]


@pytest.mark.parametrize("step", ["of_twin", "restart", "catch_up"])
def test_an_election_and_a_peak_of_memory_count_whichever_step_they_came_in(
    step: str, monkeypatch: Any
) -> None:
    """Also in the last ones, when the other figures have been taken."""
    node = Mock(term=3, locks=10, waiters=0, sessions=1)
    cluster = Mock(metrics=lambda _: defaultdict(float), said_of_leaders=lambda: ["elected"])

    async def election(*_: Any) -> None:
        node.term += 1

    for name in ("find_leader", "pipelined", "idle_share", "of_twin", "restart", "catch_up"):
        monkeypatch.setattr(scale, name, AsyncMock(return_value=defaultdict(dict)))
    for name in ("caught_up", "statuses"):
        monkeypatch.setattr(scale, name, AsyncMock(return_value={"node": node}))
    monkeypatch.setattr(scale, "rss", lambda _: 0)
    monkeypatch.setattr(scale, "peak_rss", lambda _: 100 * node.term)
    monkeypatch.setattr(scale, "HOLD", {"locks": AsyncMock(return_value=Held([]))})
    monkeypatch.setattr(scale, step, election)

    options = argparse.Namespace(seconds=1.0, cycle=False, busy=False)

    found = asyncio.run(scale.measure_size(cluster, Mock(), "locks", 10, options))

    assert (found["terms_passed"], found["said_of_leaders"]) == (1, ["elected"])
    assert found["peak_rss_bytes"] == 400


@pytest.mark.parametrize(
    ("what", "counted", "lost"),
    [
        ("locks", {"locks": 9, "waiters": 0, "sessions": 99}, 1),
        ("waiters-of-few", {"locks": 1, "waiters": 10, "sessions": 1}, 0),
        ("connections", {"locks": 0, "waiters": 0, "sessions": 7}, 3),
    ],
)
def test_what_the_nodes_do_not_count_was_not_held(
    what: str, counted: dict[str, int], lost: int
) -> None:
    """A figure for ten of something is one only when there were ten."""
    assert scale.missing(size(10, counted=counted), what) == lost


def test_the_peak_has_memory_that_was_given_back() -> None:
    """Half of it at least: the kernel counts lazily."""
    taken = 64 << 20

    mmap.mmap(-1, taken, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE).close()

    assert process.peak_rss(os.getpid()) - process.rss(os.getpid()) > taken / 2


def test_both_have_a_picture(tmp_path: Path) -> None:
    """From what they write, with a size whose follower did not come back in time."""
    about = {"cpu": "c", "cores": 2, "kernel": "k", "python": "3", "load_average": 0.1}
    locks = {"locks": {"10": size(10), "100": size(100, restart_s=None)}}
    minutes = {"rate": 10.0, "verdict": "flat", "samples": [sample(n) for n in range(4)]}

    files = [
        file.name
        for command, results in (("scale", locks), ("soak", minutes))
        for file in plot.draw(
            {"command": command, "results": results, "options": {}, "machine": about}, tmp_path
        )
    ]

    assert files == ["scale.svg", "scale.png", "soak.svg", "soak.png"]


def test_the_picture_has_the_cost_of_whole_cycles_as_a_speed() -> None:
    """Twice the processor time is half the speed, however well the short turns went."""
    figure = Figure()
    one = size(10, cycle={"us": 14.0, "twin_us": 7.0}, cycle_new_names={"us": 32.0, "twin_us": 8.0})

    plot_scale.draw_scale(figure, {"locks": {"10": one}}, {})

    *speeds, _ = figure.axes[1].get_lines()
    assert [line.get_ydata() for line in speeds] == [[1.0], [0.5], [0.25]]


def test_a_drifting_machine_leaves_the_ratio_to_the_twin_alone(monkeypatch: Any) -> None:
    """Half as fast is 0.5, though the machine gets three times as fast meanwhile; refusals of both count."""
    speeds = itertools.count(1_000, 100)
    errors: Counter[str] = Counter()

    async def load(endpoint: str, **_: Any) -> tuple[Tally, float]:
        return Tally(next(speeds), statuses={endpoint: 1}), 2.0 if endpoint == "full" else 1.0

    monkeypatch.setattr(scale, "run_load", load)

    assert asyncio.run(scale.of_twin("full", "empty", 1.0, errors)) == 0.5
    assert errors == {"full": scale.TURNS, "empty": scale.TURNS}


CYCLES = {
    "cycle": {"operations": 5_000, "us": 3_000.0, "twin_us": 500.0, "of_twin": 0.5},
    "cycle_new_names": {"operations": 5_000, "us": 4_000.0, "twin_us": 1_000.0, "of_twin": 0.5},
}


@pytest.mark.parametrize(
    ("first_saved", "found"),
    [(1, (CYCLES, {})), (4, (CYCLES, {})), (10_000, ({}, {"no snapshot in time": 1}))],
)
def test_a_cycle_has_one_snapshot_wherever_the_fill_left_the_nodes(
    first_saved: int, found: tuple[Any, Any], monkeypatch: Any
) -> None:
    """A turn is a thousand operations in a second, on new names in two; the twin does twice as many.

    Every fifth of the twin's, the other cluster spends ten on a snapshot.
    """
    errors: Counter[str] = Counter()
    spent, turns, saved = Counter[str](), Counter[str](), [0]

    async def load(endpoint: str, *, new_names: bool, **_: Any) -> tuple[Tally, float]:
        turns[endpoint] += 1
        spent[endpoint] += 2 if new_names else 1
        since = turns[endpoint] - first_saved
        if endpoint == "empty" and since >= 0 and since % 5 == 0:
            spent["full"] += 10
            saved[0] += 1
        return Tally(1_000 if endpoint == "full" else 2_000), 1.0

    def cluster(name: str) -> Mock:
        return Mock(endpoints=name, metrics=lambda _: {f"{scale.SNAPSHOT}_count": saved[0]})

    monkeypatch.setattr(scale, "run_load", load)
    monkeypatch.setattr(scale, "cpu_s", spent.__getitem__)
    monkeypatch.setattr(scale, "time", SimpleNamespace(monotonic=turns.total))
    monkeypatch.setattr(scale, "find_leader", AsyncMock(side_effect=str))
    monkeypatch.setattr(scale, "statuses", AsyncMock(side_effect=lambda n: {n: Mock(pid=n)}))

    cycles = asyncio.run(scale.over_cycles((cluster("full"), cluster("empty")), 1.0, errors))

    assert (cycles, errors) == found


def test_renewals_are_paused_in_the_turns_of_one_side(monkeypatch: Any) -> None:
    """A load that is a fifth slower beside them says so, and what was put off is not made up for in its own turns."""
    now = [0.0]
    monkeypatch.setattr("bench.leases.time", SimpleNamespace(perf_counter=lambda: now[0]))
    renewals = Renewals(batch=1, ttl_s=3.0)
    renewals._due.append((1.0, None, 0))  # type: ignore[arg-type]

    async def load(*_: Any, **__: Any) -> tuple[Tally, float]:
        now[0] += 1.0
        return Tally(100 if renewals._paused else 80), 1.0

    monkeypatch.setattr(scale, "run_load", load)
    turns = scale.in_turns(
        ("a", "a"), turns=3, seconds=1.0, errors=Counter(), beside_second=renewals.paused
    )
    rates = asyncio.run(turns)

    assert (rates, renewals._due[0][0]) == (([80] * 3, [100] * 3), 4.0)


def test_dead_timer_entries_are_the_leaders_and_have_no_default(monkeypatch: Any) -> None:
    """A node without that metric must not pass for one without dead entries."""
    metrics = {"leader": {scale.DEAD: 7.0}, "follower": {scale.DEAD: 0.0}}
    cluster = Mock(metrics=metrics.__getitem__)
    monkeypatch.setattr(scale, "find_leader", AsyncMock(return_value="leader"))

    assert asyncio.run(scale.dead_entries(cluster)) == 7
    metrics["leader"].clear()
    with pytest.raises(KeyError):
        asyncio.run(scale.dead_entries(cluster))


def test_what_nodes_said_of_an_election_is_kept_in_its_order(tmp_path: Path) -> None:
    """From lines as nodes write them, beside a traceback and a line that is not whole yet."""
    for node, events in {1: [(3, "stepped_down"), (1, "handing_over")], 2: [(2, "elected"), (4, "snapshot_saved")]}.items():  # fmt: skip
        records = [
            {"created": at, "msecs": 0, "event": event, "fields": {}} for at, event in events
        ]
        lines = [JsonFormatter(node).format(logging.makeLogRecord(one)) for one in records]
        (tmp_path / f"node-{node}.log").write_text("\n".join(["Traceback", *lines, "{"]))

    said = [one["event"] for one in OwnCluster(0, tmp_path).said_of_leaders()]

    assert said == ["handing_over", "elected", "stepped_down"]


def test_the_largest_snapshot_is_of_any_node_and_any_time(tmp_path: Path) -> None:
    """An increment counts by what it wrote, as it does for the length of the log."""
    cluster = OwnCluster(0, tmp_path)
    assert cluster.largest_snapshot() == 0

    for node, written in (1, 5), (2, 8), (2, 3):
        record = {"event": "snapshot_saved", "fields": {"size": 20, "written": written}}
        with (tmp_path / f"node-{node}.log").open("a") as log:
            print(JsonFormatter(node).format(logging.makeLogRecord(record)), file=log)

    assert cluster.largest_snapshot() == 8


@pytest.mark.parametrize(
    ("applied", "leader", "kept_up"),
    [(999, 1_000, False), (1_000, 1_000, True), (2_000, 2_064, True), (2_000, 2_065, False)],
)
def test_a_node_keeps_up_when_it_has_what_there_was_and_is_near_the_leader(
    applied: int, leader: int, kept_up: bool, monkeypatch: Any
) -> None:
    """Under load it is not enough to reach where the leader was, at 1,000."""
    monkeypatch.setattr(scale, "leaders_index", AsyncMock(return_value=leader))

    assert asyncio.run(scale.keeps_up(Mock(), Mock(applied_index=applied), 1_000)) == kept_up


def test_the_cost_of_keeping_is_printed_with_its_intervals(monkeypatch: Any) -> None:
    """The turns lose 1 to 30 % of the rate, and take a tenth of that of two idle cores."""
    percents = range(1, 31)
    idle = [cores for percent in percents for cores in (0.1 + percent / 500, 0.1)]
    rates = [100 - percent for percent in percents], [100] * 30
    for name in ("caught_up", "find_leader"):
        monkeypatch.setattr(scale, name, AsyncMock())
    monkeypatch.setattr(scale, "idle_share", AsyncMock(side_effect=idle))
    monkeypatch.setattr(scale, "in_turns", AsyncMock(return_value=rates))
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1})

    keeping = asyncio.run(scale.keeping_cost(Mock(), Held([], paused=nullcontext), 1.0))

    shown = scale.show("renewed", [size(10, keeping=keeping)])
    assert "15.5% (10.0% to 21.0%) of the op/s" in shown
    assert "(1.0% to 2.1%) of the processors" in shown
