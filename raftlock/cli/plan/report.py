"""A plan as text and as JSON."""

import math
import textwrap
from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

from raftlock.cli.output import counted, printable
from raftlock.cli.plan.text import aligned, dollars, size
from raftlock.planning.assumptions import assumptions, beyond_measurements
from raftlock.planning.plan import Basis, Plan
from raftlock.planning.prices import GIB
from raftlock.planning.sizing import Machines
from raftlock.planning.workload import Workload, figure

WIDTH = 100
_BILL = {
    "machines": "nodes' machines",
    "disks": "nodes' disks",
    "audit": "audit log",
    "client_traffic": "traffic to nodes",
    "replication_traffic": "replication",
}


def as_values(plans: Sequence[Plan], basis: Basis, notes: Sequence[str]) -> dict[str, Any]:
    """Return the JSON object of the first reading. Totals are over all regions."""
    plan, machines, (steady, peak) = plans[0], plans[0].machines, _traffic(plans[0])
    return {
        "shards": plan.shards,
        "machines": machines.count,
        "dollars_per_month": round(plan.bill.total, 2),
        "sets": plan.workload.sets,
        "shards_per_set": plan.shards_per_set,
        "nodes": plan.nodes,
        "cores": machines.count * machines.cores,
        "memory_bytes": machines.count * machines.memory_gib * GIB,
        "disk_bytes": plan.nodes * plan.node.disk_bytes,
        "connections": round(plan.peak.clients * plan.shards),
        "bandwidth_bytes_per_second": {"steady": steady, "peak": peak},
        "machine": {"cores": machines.cores, "memory_gib": machines.memory_gib},
        "node": asdict(plan.node),
        "http": plan.http and asdict(plan.http),
        "median_ms": dict(zip(("steady", "peak"), _medians_ms(plan), strict=True)),
        "shard": {
            "steady": asdict(plan.steady) | asdict(plan.steady_usage),
            "peak": asdict(plan.peak) | asdict(plan.peak_usage),
        },
        "audit": asdict(plan.audit),
        "dollars": {name: round(value, 2) for name, value in asdict(plan.bill).items()},
        "availability": asdict(plan.availability),
        "limited_by": plan.limits[0].name,
        "limits": list(map(asdict, plan.limits)),
        "extrapolated": beyond_measurements(plan, basis),
        "notes": list(notes),
        "other_reading": as_values(plans[1:], basis, notes) if plans[1:] else None,
        "assumptions": assumptions(plan, basis),
        "workload": asdict(plan.workload),
        "prices": asdict(basis.prices),
        "constants": asdict(basis.constants),
    }


def as_text(plans: Sequence[Plan], basis: Basis, notes: Sequence[str]) -> str:
    """Return the whole report."""
    listed = [_wrapped(one, "  - ") for one in assumptions(plans[0], basis)]
    remarks = [_wrapped(f"Note: {note}", "") for note in notes]
    return "\n\n".join([summary(plans, basis), *remarks, "\n".join(["Assumptions", *listed])])


def summary(plans: Sequence[Plan], basis: Basis) -> str:
    """Return the headlines, and the table of resources and costs with a column for each reading."""
    columns = [_resources(plan, basis) | _bill(plan) for plan in plans]
    rows = [(label, *(column[label] for column in columns)) for label in columns[0]]
    headlines = [
        f"{counted(plan.shards, 'shard')} on {plan.machines.count} machines, {dollars(plan.bill.total)} a month "
        f"(computed, not measured){f', {reading_of(plan.workload)}' * (len(plans) > 1)}"
        for plan in plans
    ]
    if len(plans) > 1:
        rows.insert(0, ("", *(reading_of(plan.workload) for plan in plans)))
    return "\n".join([*headlines, "", *aligned(rows)])


def reading_of(load: Workload) -> str:
    """Return which of --hold and --locks a workload follows."""
    if load.hold_s is None:
        return f"if {load.locks:,.0f} locks are held"
    return f"if locks are held for {load.hold_s:,g} s"


def _resources(plan: Plan, basis: Basis) -> dict[str, str]:
    load, node, http, up = plan.workload, plan.node, plan.http, plan.availability
    to_nodes, replication = (
        "{}/s, {}/s at the peak".format(*(size(one[kind]) for one in _traffic(plan)))
        for kind in ("clients", "replication")
    )
    regions = f" ({plan.shards_per_set} a region)" * (load.sets > 1)
    renewals, batches, _ = load.renewals(load.rate, plan.shards_per_set)
    tiers = {} if http is None else {
        "gateways": f"{http.gateways_min} to {http.gateways_max} of 1 core, {figure(http.gateways_paid)} paid for",
        "balancers": _machines(http.balancers),
    }  # fmt: skip
    return {
        "locks": f"{load.held(load.rate):,.0f}, with room for {load.locks:,.0f}",
        "renewals": f"{figure(renewals)}/s" + f" in {figure(batches)} requests/s" * bool(batches),
        "median": "{:.1f} ms, {:.1f} at the peak".format(*_medians_ms(plan)),
        "shards": f"{plan.shards}{regions} of {load.nodes} nodes",
        "  each": f"{figure(plan.steady.rate)} ops/s, {figure(plan.peak.rate)} at the peak",
        "  connections": f"{plan.peak.clients:,.0f} on each leader",
        "  limited by": plan.limits[0].name,
        "  extrapolated": ", ".join(beyond_measurements(plan, basis)) or "nothing",
        "machines": _machines(plan.machines),
        "  each node": f"{node.cores:g} cores, {node.memory_bytes / GIB:g} GiB, {node.disk_bytes // GIB:,} GiB of SSD",
        **tiers,
        "traffic to nodes": to_nodes,
        "replication": replication,
        "audit on nodes": f"{size(plan.audit.tiers[0].size)}, at {plan.audit.tiers[0].bytes_an_operation:.0f} B an operation",
        "  shipped": "{} warm, {} cold".format(*(size(one.size) for one in plan.audit.tiers[1:])),
        "availability": f"{percent(up.share)}, with {up.failovers:g} gaps of {figure(up.failover_s)} s a year",
    }  # fmt: skip


def _bill(plan: Plan) -> dict[str, str]:
    items = asdict(plan.bill).items()
    return {"per month": dollars(plan.bill.total)} | {
        f"  {_BILL.get(name, name)}": dollars(value)
        for name, value in items
        if plan.http or name in _BILL
    }


def _traffic(plan: Plan) -> list[dict[str, float]]:
    both, n = (plan.steady_usage, plan.peak_usage), plan.shards
    return [{"clients": n * u.client_bytes, "replication": n * u.replication_bytes} for u in both]


def _medians_ms(plan: Plan) -> list[float]:
    delay_s = plan.http.delay_s if plan.http else 0
    return [(one.median_s + delay_s) * 1e3 for one in (plan.steady_usage, plan.peak_usage)]


def _machines(machines: Machines) -> str:
    return f"{machines.count} of {machines.cores} cores and {machines.memory_gib} GiB"


def _wrapped(text: str, indent: str) -> str:
    return textwrap.fill(
        printable(text),
        WIDTH,
        initial_indent=indent,
        subsequent_indent=" " * len(indent),
        break_on_hyphens=False,
    )


def percent(share: float) -> str:
    """Round down, so that no availability looks perfect."""
    return f"{math.floor(share * 1e6) / 1e4:.4f}%"
