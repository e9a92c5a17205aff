"""`bench soak`: what counts as flat, and what a run that goes on takes from its file."""

import argparse
import asyncio
import itertools
import json
import mmap
import os
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from matplotlib.figure import Figure

from bench import heap, plot_scale, soak
from bench.__main__ import main
from bench.arithmetic import slope
from bench.open_loop import OpenTally
from bench.report import NoResult
from raftlock.client.load import LEASE_TTL_MS


def sample(number: int, *, run: int = 1, **changes: Any) -> dict[str, Any]:
    """Return a minute of a soak in which nothing changes."""
    memory = {"rss_bytes": 100 << 20, "smallest_rss_bytes": 60 << 20}
    flat = {**memory, "descriptors": 30, "p50_ms": 2.0, "p99_ms": 9.0, "rate": 30_000.0}
    return {"minute": number, "run": run, "minute_of_run": number, "seconds": 60.0, **flat, **changes}  # fmt: skip


def line_of(number: int, **other: Any) -> str:
    """Return a minute as a soak without options writes it here, but for the conditions in `other`."""
    parser = argparse.ArgumentParser()
    soak.add_options(parser)
    under = soak.conditions(parser.parse_args([])) | other
    return json.dumps(sample(number, errors={}, under=under))


def test_slope_of_a_line() -> None:
    """Of points on a line it is the line's; of one place there is none."""
    assert (slope([0, 1, 2], [5, 8, 11]), slope([1, 1], [2, 3])) == (3.0, 0.0)


def test_a_soak_in_which_nothing_changes_is_flat() -> None:
    """And one that is too short says so, instead of calling itself flat."""
    said = [soak.verdict(soak.judge([sample(n) for n in range(count)])) for count in (30, 5)]

    assert said == ["flat", "too short to judge: a run needs more than 5 minutes"]


def test_a_short_soak_says_neither_yes_nor_no(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Its minutes are in the file already, so no cluster starts."""
    file = tmp_path / "soak.jsonl"
    file.write_text(line_of(0) + "\n")

    code = main(["soak", "--minutes", "1", "--samples", str(file)])

    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert code == 2
    assert rows[0][:4] == ["1", "minutes", "are", "taken"]
    assert ["descriptors", "30", "30", "-", "-"] in rows


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ({"rate": 50_000.0}, "was measured with rate 50000.0, not half"),
        ({"long_leases": True}, "was measured with long_leases True, not False"),
        ({"connections": 5}, "was measured with connections 5, not 50"),
        ({"commit": "0000000"}, "was measured with commit 0000000, not"),
        ({"cpu": "Z80"}, "was measured with cpu Z80, not"),
        ('{"rate": 30000}', "is no minute of this version's soak"),
        ("[]", "is no minute of this version's soak"),
        ("{", "is no minute of this version's soak"),
    ],
)  # fmt: skip
def test_a_soak_goes_on_only_from_minutes_of_its_own_conditions(
    line: str | dict[str, Any], said: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """`soak --full` after `soak` found thirty minutes in the file, measured nothing, and called them full load."""
    file = tmp_path / "soak.jsonl"
    second = line if isinstance(line, str) else line_of(1, **line)
    file.write_text(f"{line_of(0)}\n{second}\n")

    code = main(["soak", "--minutes", "2", "--samples", str(file)])

    assert code == 1
    assert f"{file}:2 {said}" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "said"),
    [([], "with rate half, not full"), (["--long-leases"], "does not go with --full")],
)
def test_a_soak_at_full_load_says_what_does_not_go_with_it(
    options: list[str], said: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """It called its load "rate None"."""
    file = tmp_path / "soak.jsonl"
    file.write_text(line_of(0) + "\n")

    code = main(["soak", "--full", "--samples", str(file), *options])

    assert code == 1
    assert said in capsys.readouterr().err


@pytest.mark.parametrize(
    "key", ["rss_bytes", "smallest_rss_bytes", "descriptors", "p50_ms", "p99_ms"]
)
def test_a_soak_that_grows_is_not_flat(key: str) -> None:
    """By a third in half an hour, whichever it is, and it is named."""
    grown = [sample(n, **{key: sample(0)[key] * (1 + n / 90)}) for n in range(30)]

    assert soak.verdict(soak.judge(grown)) == f"grows: {key}"


@pytest.mark.parametrize("name", [".", "missing/soak.jsonl", "soak.png"])
def test_a_soak_names_a_file_that_it_cannot_use(
    name: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Each ended in a traceback."""
    (tmp_path / "soak.png").write_bytes(b"\x89PNG\r\n")

    code = main(["soak", "--samples", str(tmp_path / name)])

    assert code == 1
    assert capsys.readouterr().err.startswith(f"soak: {tmp_path / name}:")


@pytest.mark.parametrize("most", [10_000, 45_000, 250_000])
@pytest.mark.parametrize("stands_still_at", [0, 3])
def test_half_load_is_half_of_what_is_carried(most: int, stands_still_at: int) -> None:
    """To within a step, and never more. One step that fails by chance changes nothing."""
    steps = itertools.count()

    half = soak.half_load(lambda rate: next(steps) != stands_still_at and rate <= most)

    assert most / soak.RAMP_FACTOR < 2 * half <= most


def test_a_cluster_that_carries_nothing_has_no_half_load() -> None:
    """The error says what to do."""
    with pytest.raises(NoResult, match="10,000 op/s: name a lower --rate"):
        soak.half_load(lambda _: False)


@pytest.mark.parametrize(
    ("tally", "carried"),
    [
        (OpenTally(), True),
        (OpenTally(backlog_max=1), False),
        (OpenTally(statuses={"OVERLOADED": 1}), False),
    ],
)
def test_a_rate_is_carried_without_a_backlog_or_an_error(
    tally: OpenTally, carried: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The step is offered at its own rate, and the soak's options stay as they are."""
    load, options = AsyncMock(return_value=tally), argparse.Namespace(rate=soak.HALF)
    monkeypatch.setattr(soak, "find_leader", AsyncMock())
    monkeypatch.setattr(soak, "load", load)

    found = soak.carries(Mock(), options, 12_000)

    assert (found, load.call_args.args[1].rate, options.rate) == (carried, 12_000, soak.HALF)


def test_half_load_is_measured_once_for_a_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A run that goes on keeps the rate, however fast the machine is by then."""

    def add(_: object, file: Path, options: argparse.Namespace, under: dict[str, Any]) -> None:
        soak.append(file, sample(options.minutes - 1, rate=options.rate, errors={}, under=under))

    monkeypatch.setattr(soak, "soaked_cluster", lambda _: nullcontext())
    monkeypatch.setattr(soak, "half_load", Mock(side_effect=[21_000, 50_000]))
    monkeypatch.setattr(soak, "add", add)
    file = tmp_path / "soak.jsonl"

    for minutes in "1", "2":
        main(["soak", "--minutes", minutes, "--samples", str(file)])

    assert [one["rate"] for one in soak.recorded(file, {})] == [21_000, 21_000]


def test_a_new_run_begins_with_empty_nodes() -> None:
    """A first minute's growth, and the step between two runs, are no leak."""
    first = [sample(n, rss_bytes=(50 if n < 3 else 200) << 20) for n in range(20)]
    second = [{**sample(n + 20, run=2), "minute_of_run": n} for n in range(20)]

    assert soak.verdict(soak.judge(first + second)) == "flat"


@pytest.mark.parametrize(("older", "found"), [(1.0, [1.0, 1.0]), (1.5, [1.0, 1.5])])
def test_a_new_cluster_tells_ageing_from_a_slower_machine(
    older: float, found: list[float], monkeypatch: Any
) -> None:
    """The machine becomes slower with every turn. Only a cluster that does so itself, from its fifteenth minute on, shows."""
    slowness, age = itertools.count(100), 0
    errors: Counter[str] = Counter()

    async def turn(cluster: str, _: Any, errors: Counter[str]) -> dict[str, float]:
        errors[cluster] += 1
        own = older if cluster == "old" and age >= 15 else 1.0
        return dict.fromkeys(soak.OF_TWIN, next(slowness) * own)

    monkeypatch.setattr(soak, "turn", turn)
    monkeypatch.setattr(soak, "soaked_cluster", lambda _: nullcontext("new"))
    samples = []
    for age in range(2, 30, 3):
        samples.append(sample(age, twins=soak.beside_new("old", Mock(), errors)))  # type: ignore[arg-type]

    rows = [row for row in soak.ageing(samples) if row["what"] == "p50_ms"]

    assert [row["ratio"] for row in rows] == found
    assert [row["minutes"] for row in rows] == ["3 to 15", "18 to 30"]
    assert errors == {"old": 100, "new": 100}


def test_a_new_cluster_counts_when_its_locks_expire_too(monkeypatch: pytest.MonkeyPatch) -> None:
    """Until its first leases are over it has less to do than the old one, which would look aged beside it."""
    clock = itertools.count(0.0, 60 / soak.TURNS_A_MINUTE)

    async def turn(cluster: str, *_: Any) -> dict[str, float]:
        expires = next(clock) * 1e3 > LEASE_TTL_MS or cluster == "old"
        return dict.fromkeys(soak.OF_TWIN, 8.0 if expires else 5.0)

    monkeypatch.setattr(soak, "turn", turn)
    monkeypatch.setattr(soak, "soaked_cluster", lambda _: nullcontext("new"))

    twins = soak.beside_new("old", Mock(), Counter())  # type: ignore[arg-type]

    assert twins["new"] == twins["old"]


@pytest.mark.parametrize("leaked", [0, 1])
def test_a_minute_counts_what_stays_and_not_what_comes_and_goes(
    leaked: int, monkeypatch: Any
) -> None:
    """At each look one of two nodes has a snapshot's file open, and once one is between two segments of its audit.

    The one that leaks is not the one with the clients.
    """
    opened = {
        1: itertools.chain([79], itertools.cycle([81, 80])),
        2: itertools.cycle([31 + leaked, 30 + leaked]),
    }
    memory = {1: itertools.cycle([190, 200, 250]), 2: itertools.repeat(150 + leaked)}
    monkeypatch.setattr(soak, "descriptors", lambda pid: next(opened[pid]))
    monkeypatch.setattr(soak, "anonymous", lambda pid: next(memory[pid]))

    taken = asyncio.run(soak.footprint([1, 2], 0))

    assert taken == {
        "rss_bytes": 200,
        "smallest_rss_bytes": 150 + leaked,
        "descriptors": 110 + leaked,
    }


def test_pages_of_files_are_not_a_nodes_memory(tmp_path: Path) -> None:
    """A kernel dropped 9 MiB of each node's idle code in a soak, and so hid as much growth."""
    size, file = 128 << 20, tmp_path / "code"
    file.write_bytes(bytes(size))

    def memory() -> int:
        return asyncio.run(soak.footprint([os.getpid()], 0))["rss_bytes"]

    with file.open("rb") as code, mmap.mmap(code.fileno(), 0, prot=mmap.PROT_READ) as mapped:
        before = memory()
        mapped.find(b"x")
        read = memory()
        copy = mapped[:]

        assert (read - before, memory() - read) == pytest.approx((0, len(copy)), abs=size / 2)


def test_a_minutes_yardstick_has_its_slow_seconds(monkeypatch: pytest.MonkeyPatch) -> None:
    """One look at its end called the machine fast in minutes with a p99 of seconds."""
    third = soak.LOOKS_A_MINUTE // 3
    times = [4.0] * third + [13.0] * third + [4.0] * third
    monkeypatch.setattr(soak, "yardstick_ms", Mock(side_effect=times))

    assert asyncio.run(soak.mean_yardstick_ms(0)) == 7.0


def test_heaps_are_compared_within_the_last_run() -> None:
    """One follower gains a block a minute. The first minutes do not count."""
    samples = [
        sample(n, run=run, heaps=[dict.fromkeys(heap.FIGURES, size) for size in (run, 7, n)])
        for run in (1, 2)
        for n in range(15)
    ]

    assert soak.heap_rows(samples)[:3] == [
        ("python_blocks", "leader", 2, 2, 2, 2),
        ("python_blocks", "follower", 7, 7, 7, 7),
        ("python_blocks", "follower", 4, 7, 10, 13),
    ]
    assert soak.heap_rows(samples[:6]) == []


def test_the_syncs_of_a_minute_leave_out_those_before() -> None:
    """A disk that becomes slow late in a run would else hardly show."""
    before = {f"{soak.SYNC}_sum": 1.0, f"{soak.SYNC}_count": 1_000.0}
    after = {f"{soak.SYNC}_sum": 1.5, f"{soak.SYNC}_count": 1_010.0}

    assert (soak.mean_sync_ms(before, after), soak.mean_sync_ms(after, after)) == (50, None)


def test_one_descriptor_an_hour_is_a_leak() -> None:
    """It must not hide among those of the other nodes and of the load."""
    samples = [sample(n, descriptors=134 + n // 60) for n in range(240)]

    assert soak.verdict(soak.judge(samples)) == "grows: descriptors"


def test_a_line_that_was_cut_off_is_no_minute(tmp_path: Path) -> None:
    """A soak that was killed while it wrote goes on behind the last whole line."""
    file = tmp_path / "soak.jsonl"
    file.write_text(line_of(0) + "\n" + line_of(1)[:20])

    assert soak.recorded(file, {}) == [json.loads(line_of(0))]


def test_the_picture_of_a_soak_has_all_that_is_judged() -> None:
    """Its title may name any of them as growing."""
    figure = Figure()

    plot_scale.draw_soak(figure, {"rate": 10.0, "verdict": "flat", "samples": [sample(0)]}, {})

    drawn = [[line.get_ydata() for line in axes.get_lines()[:2]] for axes in figure.axes]
    assert drawn == [[[100], [60]], [[30]], [[2.0], [9.0]]]


@pytest.fixture(params=["reaped", "not yet"])
def ended_pid(request: pytest.FixtureRequest) -> Iterator[int]:
    """Give a process that has ended."""
    with subprocess.Popen(["true"]) as process:
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        if request.param == "reaped":
            process.wait()
        yield process.pid


@pytest.mark.parametrize("outcome", [sample(0, term=1, errors={}), OSError("no such process")])
def test_a_node_that_ends_fails_the_soak(
    outcome: object, ended_pid: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whether the minute met its end or not. What the node said last is told, also by a run that would go on from there."""
    nodes = {pid: Mock(term=1, pid=pid) for pid in (os.getpid(), ended_pid)}
    monkeypatch.setattr(soak, "statuses", AsyncMock(return_value=nodes))
    monkeypatch.setattr(soak, "minute", AsyncMock(side_effect=[outcome]))
    (tmp_path / "node-2.log").write_text('{"time": "0", "event": "failed", "error": "a bug"}\n')
    file, options = tmp_path / "soak.jsonl", argparse.Namespace(minutes=1, twin=False)

    with pytest.raises(NoResult, match=rf"(?s)process {ended_pid}.*a bug"):
        soak.add(Mock(folder=tmp_path), file, options, {})

    with pytest.raises(NoResult, match=rf"(?s)soak.jsonl:1.*process {ended_pid}.*a bug"):
        soak.recorded(file, {})
