"""The figures of docs/capacity.md, from the planner and the result files in bench/results."""

import json
from dataclasses import replace
from typing import Any

from bench.commands import capacity, share
from docs.generate import table
from raftlock.cli.plan.report import flags_of, percent, summary
from raftlock.cli.plan.text import dollars
from raftlock.planning.audit import Retention
from raftlock.planning.clients import Way, ways_to_connect
from raftlock.planning.files import read_basis
from raftlock.planning.plan import Plan, make_plan

SHORT = "**These figures are of a shortened run, and mean little.**\n\n"
LEAN: dict[str, Any] = {"zones": 1, "retention": Retention(node_days=1)}
VARIANTS: dict[str, dict[str, Any]] = {
    "none": {},
    "`--zones 1 --retention nodes=1d`": LEAN,
    "`--clients 2`, which batch their requests": {"clients": 2},
    "All three of those": LEAN | {"clients": 2},
    "`--regions 3`": {"regions": 3},
    "`--regions 3 --layout global`": {"regions": 3, "is_global": True},
    "`--ttl 30s`": {"ttl_s": 30},
}


def _document(name: str) -> dict[str, Any]:
    path = capacity.RESULTS / f"{name}.json"
    document: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
    return document


def _machine(document: dict[str, Any]) -> str:
    about = document["machine"]
    return f"The nodes and the load generator share {about['cores']} vCPUs ({about['cpu']})."


def _cells(way: Way) -> list[str]:
    plan = way.outcome
    if not isinstance(plan, Plan):
        return ["does not fit", *[""] * 6]
    bill = plan.bill
    parts = (bill.machines + bill.disks, bill.audit, bill.client_traffic + bill.replication_traffic)
    cores = plan.machines.count * plan.machines.cores
    return [
        str(plan.shards),
        f"{plan.machines.count} ({cores})",
        *map(dollars, (*parts, bill.total)),
        percent(plan.availability.share),
    ]


def sections() -> dict[str, str]:
    """Return the example and the tables by section name."""
    basis, load = read_basis(), share.LARGE_LOAD
    plan = make_plan(load, basis)
    heads = ("Shards", "Machines (cores)", "Machines and disks", "Audit log", "Traffic", "Total", "Availability")  # fmt: skip
    variants = [
        [label, *_cells(ways_to_connect(replace(load, **changes), basis)[0])]
        for label, changes in VARIANTS.items()
    ]
    ways = [
        [f"`{flags_of(way)}`" if way.changes else "none", *_cells(way)]
        for way in ways_to_connect(replace(load, clients=2_000_000, regions=3), basis)
    ]
    checked, shared = _document("capacity"), _document("share")
    checks, one_shard = checked["results"]["checks"], shared["results"]
    return {
        "plan-example": f"```text\n{summary(plan)}\n```",
        "plan-variants": table(("Further options", *heads), variants),
        "plan-clients": table(("Further options", *heads), ways),
        "plan-accuracy": SHORT * (checked["options"]["scale"] != 1)
        + f"{table(*capacity.rows_of(checks))}\n\n{capacity.summary(checks)} {_machine(checked)}",
        "plan-share": SHORT * (not share.is_full(shared["options"]))
        + f"{table(share.HEADS, share.rows_of(one_shard))}\n\n{share.summary(one_shard)} {_machine(shared)}",
    }
