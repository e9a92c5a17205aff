"""The comparison of the planner with a stored run. No test depends on how close they are."""

import json

import pytest

from bench.__main__ import main
from bench.commands.accuracy import compared, summary
from bench.commands.capacity import RESULTS


def stored():
    return json.loads((RESULTS / "http-load.json").read_text())


def planned(run):
    return {name: pair[0] for name, pair in compared(run).items()}


def test_the_prediction_ignores_what_it_is_compared_with():
    run = stored()
    steady = run["results"]["phases"]["steady"]
    steady["cpu_us"] |= dict.fromkeys(("balancer", "gateways", "leaders", "followers"), 1.0)
    steady["memory_mb"] = dict.fromkeys(steady["memory_mb"], 1.0)
    steady["latency"]["p50_ms"] *= 2

    assert planned(run) == planned(stored())


def test_a_slower_host_scales_cpu_time_but_not_memory():
    run = stored()
    run["results"]["phases"]["steady"]["yardstick_ms"] *= 2

    slow, usual = planned(run), planned(stored())

    assert slow["CPU time of the gateways"] == pytest.approx(2 * usual["CPU time of the gateways"])
    assert slow["memory of the gateways"] == usual["memory of the gateways"]


def test_the_summary_names_the_worst_figure():
    found = summary({"a": (1.2, 1), "b": (1, 2)})

    assert found == "1 of 2 figures were within 25%; the worst was b (-50%)."


def test_another_commands_result_is_refused(capsys):
    assert main(["accuracy", str(RESULTS / "capacity.json")]) == 1
    assert "is not the --json output of http-load" in capsys.readouterr().err
