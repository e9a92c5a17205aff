"""A plan as values for the Helm chart."""

import math
import textwrap
from collections.abc import Sequence

from raftlock.planning.availability import GLOBAL_ELECTION_MS
from raftlock.planning.http import BUSY_MAX
from raftlock.planning.plan import Plan
from raftlock.planning.prices import GIB
from raftlock.planning.workload import figure

GLOBAL_HEARTBEAT_MS = 50
GATEWAY_CONNECTIONS_SIZE = 512 << 20


def chart_values(plan: Plan, notes: Sequence[str]) -> str:
    """Return the YAML for one set. It contains only numbers and fixed words, so nothing needs quoting."""
    load, node, machines = plan.workload, plan.node, plan.machines
    memory = f"{node.memory_bytes >> 20}Mi"
    config = {
        "audit_size": node.audit_bytes,
        "audit_hours": max(1, math.ceil(load.retention.node_days * 24)),
    }
    if load.is_global:
        config["heartbeat_ms"] = GLOBAL_HEARTBEAT_MS
        config["election_min_ms"], config["election_max_ms"] = GLOBAL_ELECTION_MS
    if node.connections_max:
        config["connections_max"] = node.connections_max
    zones = "none" if load.zones == 1 else "required"
    settings = "".join(f"  {name}: {value}\n" for name, value in config.items())
    remarks = "".join(f"# {line}\n" for note in notes for line in textwrap.wrap(note, 116))
    where = f" in each of the {load.sets} regions" if load.sets > 1 else ""
    return f"""\
# Values for the raftlock chart, for {figure(load.rate)} ops/s, a peak of {figure(load.peak)} and {load.locks:,.0f} locks.
# Install it{where} on {machines.count // load.sets} machines with {machines.cores} cores and {machines.memory_gib} GiB each.
# Add image.repository, and audit.store for the warm and cold audit tiers, in another file.
{remarks}shards: {plan.shards_per_set}
replicas: {load.nodes}
resources:
  requests: {{cpu: {round(node.cores * 1_000)}m, memory: {memory}}}
  limits: {{memory: {memory}}}
persistence:
  size: {node.disk_bytes // GIB}Gi
spread:
  zones: {zones}
  hosts: required
config:
{settings}{_gateways(plan)}"""


def _gateways(plan: Plan) -> str:
    if (http := plan.http) is None:
        return ""
    regions, balancers = plan.workload.regions, http.balancers
    memory = f"{(http.gateway_memory_bytes + GATEWAY_CONNECTIONS_SIZE) >> 20}Mi"
    return f"""\
# Each region also needs HAProxy on {balancers.count // regions} machines with {balancers.cores} cores and {balancers.memory_gib} GiB each.
gateway:
  enabled: true
  resources:
    requests: {{cpu: 1000m, memory: {memory}}}
    limits: {{memory: {memory}}}
  autoscaling:
    minReplicas: {http.gateways_min // regions}
    maxReplicas: {http.gateways_max // regions}
    cpu: {BUSY_MAX * 1_000:.0f}m
"""
