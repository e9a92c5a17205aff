"""`bench interfaces` judges its rows fairly, survives a bad one, and times no wrong answer."""

import asyncio
import contextlib
import itertools
import json
import os
import sys
import time
from functools import partial
from types import SimpleNamespace

import pytest

from bench.__main__ import main
from bench.commands import interfaces
from bench.interfaces import loops, processes, ways
from bench.interfaces.calls import Call, median_ms
from bench.interfaces.runner import Row
from bench.report.results import BenchError


def giving(figure, *values):
    """Return a side whose samples are these values in turn."""
    samples = itertools.cycle(values)
    return lambda stage: lambda seconds: {figure: next(samples)}


@pytest.fixture
def run(monkeypatch, tmp_path):
    def run(rows, *arguments):
        monkeypatch.setattr(interfaces, "groups", lambda sizes: {"all": rows})
        code = main(["interfaces", "--json", str(tmp_path / "result.json"), *arguments])
        return code, json.loads((tmp_path / "result.json").read_text())["results"]["rows"]

    return run


@pytest.mark.parametrize(
    ("figure", "target", "verdict"),
    [
        ("per_second", 2, "met"),
        ("per_second", 2.1, "missed"),
        ("ms", 2, "met"),
        ("ms", 1.9, "missed"),
        ("ms", 2.1, "met"),
    ],
)
def test_a_rate_must_reach_its_target_and_a_time_stay_within_it(run, figure, target, verdict):
    sides = {"ours": giving(figure, 900, 6, 1), "theirs": giving(figure, 3)}

    code, (row,) = run([Row("r", "R", figure, sides, target=target)], "--rounds", "3")

    assert (code, row["ratio"], row["verdict"]) == (0, 2, verdict)


def test_the_sides_take_turns_at_going_first(run):
    order = []
    sides = {name: lambda _, name=name: lambda _: order.append(name) or {"s": 1} for name in "ab"}

    run([Row("r", "R", "s", sides, target=1)], "--rounds", "3")

    assert "".join(order) == "abbaab"


def test_rows_that_fail_or_hang_lose_their_servers_but_no_other_result(run):
    events = []

    def server(stage):
        events.append("start")
        yield
        events.append("stop")

    def row(name, measure):
        sides = {"ours": lambda stage: stage.get(server) or measure}
        return Row(name, name, "s", sides, compared=False, target=3)

    async def spin():
        # An ordinary exception in a callback would only be logged.
        asyncio.get_running_loop().call_soon(time.sleep, 60)
        await asyncio.sleep(60)

    rows = [
        row("before", lambda _: {"s": 2}),
        row("wrong", lambda _: 1 / 0),
        row("hangs", lambda _: asyncio.run(spin())),
        row("after", lambda _: {"s": 4}),
    ]
    code, results = run(rows, "--limit", "0.5")

    assert (code, [one["verdict"] for one in results]) == (1, ["met", "failed", "failed", "missed"])
    assert results[2]["error"] == "OverTime: not finished within 0.5 s (measuring ours)"
    assert events == ["start", "stop"] * 3


def test_rows_are_selected_by_name_group_or_pattern(capsys):
    assert main(["interfaces", "--list", "--rows", "csv-*,http,go"]) == 0

    names = [line.split()[1] for line in capsys.readouterr().out.splitlines()[1:]]
    assert names == ["http", "csv-disk", "csv-nodes", "mutex-1", "mutex-64"]


@pytest.mark.parametrize("way", [ways.Threads, ways.Tasks])
def test_a_call_is_timed_only_if_its_answer_is_right(lock_service, way):
    connect = partial(way, SimpleNamespace(client_options={"endpoints": lock_service.endpoint}))
    right = [
        Call("lock", (["a", "b"], {"limit": 2})),
        Call("elect", ("e", "value"), "value"),
        Call("holders", ("p/held",), 1),
        Call("locks", ("p/",), 1),
        Call("watch", ("p/", ["p/1", "p/2"]), 3),
    ]

    with lock_service.client().lock("p/held", shared=True):
        assert all(median_ms(call, connect, 0)["ms"] > 0 for call in right)
        with pytest.raises(BenchError, match="expected 2, found 1"):
            median_ms(Call("holders", ("p/held",), 2), connect, 0)


def test_a_repeated_token_is_not_timed():
    connect = partial(contextlib.nullcontext, SimpleNamespace(lock=lambda: 7))

    with pytest.raises(BenchError, match="token 7 after 7"):
        median_ms(Call("lock", ()), connect, 60)


def test_contenders_notice_a_lock_that_excludes_nobody(lock_service, monkeypatch):
    target = SimpleNamespace(client_options={"endpoints": lock_service.endpoint})
    measure = loops.contenders(3)(SimpleNamespace(get=lambda _: target))
    assert measure(0.02)["per_second"] > 0
    monkeypatch.setattr(loops.AsyncClient, "lock", lambda *_, **__: contextlib.nullcontext())

    with pytest.RaisesGroup(*[pytest.RaisesExc(BenchError, match="two holders")] * 2):
        measure(0.02)


def test_the_peak_memory_of_a_command_is_its_own():
    ballast = b"x" * 100_000_000
    program = "import time; kept = b'x' * 30_000_000; time.sleep(0.3)"

    sample = processes.run([sys.executable, "-c", program], os.environ, None)

    assert 30 < sample["peak_mb"] < len(ballast) / 1e6


def test_a_command_that_fails_is_not_timed():
    with pytest.raises(BenchError, match="exited with 1: refused"):
        processes.run([sys.executable, "-c", "exit('refused')"], os.environ, None)
