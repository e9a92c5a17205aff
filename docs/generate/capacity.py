"""The figures of docs/capacity.md, from the planner and the result files in bench/results."""

from dataclasses import replace
from typing import Any

from bench.commands import accuracy
from docs.generate import table
from docs.generate._results import SHORT, figure, machine, read_result
from raftlock.cli.plan.command import plans_for
from raftlock.cli.plan.report import summary
from raftlock.cli.plan.text import dollars
from raftlock.planning.files import read_basis
from raftlock.planning.plan import Basis, make_plan
from raftlock.planning.sizing import TooLarge
from raftlock.planning.workload import Workload, readings

EXAMPLE = Workload(rate=66_667, peak=200_000, locks=10e6, hold_s=30, ttl_s=30, clients=2_000_000, regions=3, via_http=True)  # fmt: skip
VARIANTS: dict[str, dict[str, Any]] = {
    "Twice the rates, locks and clients": {"rate": 133_334, "peak": 400_000, "locks": 20e6, "clients": 4_000_000},
    "`--shards-per-client 1`": {"shards_per_client": 1},
    "`--via native --clients 1000`": {"via_http": False, "ttl_s": None, "clients": 1_000},
}  # fmt: skip
ROUNDS_MIN, SECONDS_MIN = 6, 300
"""Of a full calibration, and of a full run to compare with."""


def _cost(load: Workload, basis: Basis) -> str:
    try:
        return dollars(make_plan(load, basis).bill.total)
    except TooLarge:
        return "does not fit"


def _accuracy() -> str:
    calibration, run = read_result("capacity"), read_result("http-load")
    is_full = (
        calibration["options"]["rounds"] >= ROUNDS_MIN and run["options"]["seconds"] >= SECONDS_MIN
    )
    return SHORT * (not is_full) + (
        f"At {figure(run['options']['rate'])} ops/s on {machine(run)}, {accuracy.summary(accuracy.compared(run))}"
    )


def sections() -> dict[str, str]:
    """Return the example and the figures by section name."""
    basis = read_basis()
    plans, _ = plans_for(EXAMPLE, basis)
    variants = [
        [label, *(_cost(load, basis) for load in readings(replace(EXAMPLE, **changes)))]
        for label, changes in VARIANTS.items()
    ]
    return {
        "plan-example": f"```text\n{summary(plans, basis)}\n```",
        "plan-variants": table(("Change", "Held for 30 s", "All held"), variants),
        "plan-accuracy": _accuracy(),
    }
