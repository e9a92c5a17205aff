"""The figures of docs/capacity.md, from the planner and the result files in bench/results."""

from dataclasses import replace
from typing import Any

from bench.commands import share
from docs.generate import table
from docs.generate._results import SHORT, figure, machine, read_result
from raftlock.cli.plan.report import summary
from raftlock.cli.plan.text import dollars
from raftlock.planning.audit import Retention
from raftlock.planning.clients import Way, ways_to_connect
from raftlock.planning.files import read_basis
from raftlock.planning.plan import Plan, make_plan

MANY: dict[str, Any] = {"clients": 2_000_000, "regions": 3}
VARIANTS: dict[str, dict[str, Any]] = {
    "`--zones 1 --retention nodes=1d`": {"zones": 1, "retention": Retention(node_days=1)},
    "`--clients 2`, which batch their requests": {"clients": 2},
    "`--ttl 30s`, instead of sessions": {"ttl_s": 30},
    "`--clients 2M --regions 3 --shards-per-client 1 --session-ttl 60`": MANY
    | {"shards_per_client": 1, "session_ttl_s": 60},
}


def _cells(way: Way) -> list[str]:
    plan = way.outcome
    if not isinstance(plan, Plan):
        return ["does not fit", ""]
    return [str(plan.shards), dollars(plan.bill.total)]


def _accuracy() -> str:
    checked, shared = read_result("capacity"), read_result("share")
    pairs = [pair for one in checked["results"]["checks"] for pair in one["figures"].values()]
    error = max(abs(planned / measured - 1) for planned, measured in pairs)
    one_shard = shared["results"]
    steady, burst = (figure(one["p99_ms"]) for one in one_shard["periods"].values())
    planned, measured = one_shard["leader_cpu_ms"]
    is_full = checked["options"]["scale"] == 1 and share.is_full(shared["options"])
    return SHORT * (not is_full) + (
        "`python -m bench capacity --write` fits the costs, and then predicts CPU time, memory and bytes for three other loads. "
        f"Its largest error was {error:.0%}. `python -m bench share` runs one shard of the plan above, with bursts to its peak. "
        f"The p99 was {steady} ms, or {burst} ms in bursts, and the leader used {measured / planned:.2f} times the planned CPU time. "
        f"The nodes and the load shared {machine(checked)}."
    )


def sections() -> dict[str, str]:
    """Return the example and the figures by section name."""
    basis, load = read_basis(), share.LARGE_LOAD
    variants = [
        [label, *_cells(ways_to_connect(replace(load, **changes), basis)[0])]
        for label, changes in VARIANTS.items()
    ]
    return {
        "plan-example": f"```text\n{summary(make_plan(load, basis))}\n```",
        "plan-variants": table(("Further options", "Shards", "Monthly cost"), variants),
        "plan-accuracy": _accuracy(),
    }
