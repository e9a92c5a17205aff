"""A plan as text and as JSON."""

import math
import textwrap
from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

from raftlock.cli.output import counted, printable
from raftlock.cli.plan.text import aligned, dollars, size, tier_table
from raftlock.planning.assumptions import assumptions, beyond_measurements
from raftlock.planning.clients import Way
from raftlock.planning.plan import Basis, Plan, Traffic
from raftlock.planning.prices import GIB
from raftlock.planning.workload import figure

WIDTH = 100
FLAGS = {
    "shards_per_client": "--shards-per-client",
    "session_ttl_s": "--session-ttl",
    "clients": "--clients",
}
"""The options that set the fields which a `Way` changes."""
_BILL = {
    "machines": "machines",
    "disks": "disks, without the audit log",
    "audit": "audit log, with its requests",
    "client_traffic": "traffic with clients",
    "replication_traffic": "traffic between nodes",
}
_WAYS_NOTE = (
    "A placement key, as in {tenant-7}:order:1, keeps a client's names on one shard. A longer session delays the "
    "release of a dead client's locks. HTTP callers need no session, but each request costs several times the CPU time."
)


def as_values(
    plan: Plan, basis: Basis, notes: Sequence[str], ways: Sequence[Way]
) -> dict[str, Any]:
    """Return the JSON object. Totals are over all regions."""
    machines = plan.machines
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
        "bandwidth_bytes_per_second": {
            "steady": asdict(plan.steady_traffic),
            "peak": asdict(plan.peak_traffic),
        },
        "machine": {"cores": machines.cores, "memory_gib": machines.memory_gib},
        "node": asdict(plan.node),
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
        "ways_to_connect": ways_as_values(ways),
        "assumptions": assumptions(plan, basis),
        "workload": asdict(plan.workload),
        "prices": asdict(basis.prices),
        "constants": asdict(basis.constants),
    }


def ways_as_values(ways: Sequence[Way]) -> list[dict[str, Any]]:
    """Return each way with its flags, and its plan's totals or why it has none."""
    return [
        {"description": way.description, "flags": flags_of(way)}
        | (
            {
                "shards": way.outcome.shards,
                "machines": way.outcome.machines.count,
                "dollars_per_month": round(way.outcome.bill.total, 2),
            }
            if isinstance(way.outcome, Plan)
            else {"error": str(way.outcome)}
        )
        for way in ways
    ]


def flags_of(way: Way) -> str:
    """Return the flags that ask for this way."""
    return " ".join(f"{FLAGS[name]} {value}" for name, value in way.changes.items())


def as_text(plan: Plan, basis: Basis, notes: Sequence[str], ways: Sequence[Way]) -> str:
    """Return the whole report."""
    bill = [(_BILL[name], dollars(value)) for name, value in asdict(plan.bill).items()]
    sections = [
        summary(plan),
        *(_wrapped(f"Note: {note}", "") for note in notes),
        _titled("Audit log", tier_table(plan.audit.tiers)),
        _titled("Per month", aligned([*bill, ("total", dollars(plan.bill.total))])),
        ways_as_text(ways),
        "\n".join(["Assumptions", *(_wrapped(one, "  - ") for one in assumptions(plan, basis))]),
    ]
    return "\n\n".join(filter(None, sections))


def summary(plan: Plan) -> str:
    """Return the headline and the table of resources."""
    load, node, machines, up = plan.workload, plan.node, plan.machines, plan.availability
    regions = f", {plan.shards_per_set} in each of {load.sets} regions" if load.sets > 1 else ""
    rows = [
        ("shards", f"{plan.shards}{regions}, with {load.nodes} nodes each"),
        ("each shard", f"{figure(plan.steady.rate)} ops/s, {figure(plan.peak.rate)} at the peak, {plan.peak.locks:,.0f} locks"),
        ("limited by", str(plan.limits[0])),
        ("machines", f"{machines.count}, with {machines.cores} cores and {machines.memory_gib} GiB each"),
        ("cores", f"{machines.count * machines.cores:,}; {node.cores:g} for each node"),
        ("memory", f"{machines.count * machines.memory_gib:,} GiB; {node.memory_bytes / GIB:g} GiB for each node"),
        ("disk", f"{size(plan.nodes * node.disk_bytes)} of SSD; {node.disk_bytes // GIB:,} GiB for each node"),
        ("bandwidth", _bandwidth(plan.steady_traffic)),
        ("  at the peak", _bandwidth(plan.peak_traffic)),
        ("connections", f"{plan.peak.clients * plan.shards:,.0f}; {plan.peak.clients:,.0f} on each leader, with {plan.peak.keep_alives:,.0f} keep-alives a second"),
        ("availability", f"{percent(up.share)}: {up.failovers:g} failovers of {figure(up.failover_s)} s a year, and {up.without_quorum_s:,.0f} s without a quorum"),
    ]  # fmt: skip
    headline = (
        f"{counted(plan.shards, 'shard')} on {machines.count} machines, {dollars(plan.bill.total)} a month "
        "(computed, not measured)"
    )
    return "\n".join([headline, "", *aligned(rows)])


def ways_as_text(ways: Sequence[Way]) -> str:
    """Return the table of ways to connect, or "" if there is only one."""
    if len(ways) == 1:
        return ""
    rows = [("way", "shards", "machines", "per month")]
    for way in ways:
        if isinstance(found := way.outcome, Plan):
            totals = (str(found.shards), str(found.machines.count), dollars(found.bill.total))
        else:
            totals = ("-", "-", "does not fit")
        rows.append((way.description, *totals))
    return _titled("Ways to connect the clients", aligned(rows)) + "\n" + _wrapped(_WAYS_NOTE, "  ")


def _titled(title: str, lines: Sequence[str]) -> str:
    return "\n  ".join([title, *lines])


def _wrapped(text: str, indent: str) -> str:
    return textwrap.fill(
        printable(text),
        WIDTH,
        initial_indent=indent,
        subsequent_indent=" " * len(indent),
        break_on_hyphens=False,
    )


def _bandwidth(traffic: Traffic) -> str:
    return f"{size(traffic.clients)}/s with clients, {size(traffic.replication)}/s between nodes"


def percent(share: float) -> str:
    """Round down, so that no availability looks perfect."""
    return f"{math.floor(share * 1e6) / 1e4:.4f}%"
