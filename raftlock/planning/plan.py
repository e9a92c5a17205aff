"""A whole plan: shards, machines, traffic, the audit log and what they cost."""

from collections.abc import Sequence
from dataclasses import astuple, dataclass, replace

from raftlock.planning.audit import Estimate, Measured, batch_at, estimate
from raftlock.planning.availability import Availability, availability
from raftlock.planning.constants import Constants
from raftlock.planning.prices import Prices, gb_a_month
from raftlock.planning.sizing import (
    Limit,
    Machines,
    Node,
    limits_of,
    machines_for,
    node_for,
    shards_needed,
)
from raftlock.planning.usage import ShardLoad, Usage, usage
from raftlock.planning.workload import Workload

PACKET_OVERHEAD = 78
"""What a frame's length, a TLS record, TCP and IP add to it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Basis:
    """Everything but the load that a plan is computed from."""

    constants: Constants
    prices: Prices
    audit_sizes: Sequence[Measured]


@dataclass(frozen=True, slots=True, kw_only=True)
class Traffic:
    """Bytes per second of all shards, in both directions and with packet headers."""

    clients: float
    replication: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Bill:
    """Dollars a month."""

    machines: float
    disks: float
    """Without the audit log's part of them."""
    audit: float
    client_traffic: float
    replication_traffic: float

    @property
    def total(self) -> float:
        """Return their sum."""
        return float(sum(astuple(self)))


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What a workload needs."""

    workload: Workload
    shards_per_set: int
    steady: ShardLoad
    peak: ShardLoad
    steady_usage: Usage
    peak_usage: Usage
    limits: Sequence[Limit]
    node: Node
    machines: Machines
    steady_traffic: Traffic
    peak_traffic: Traffic
    audit: Estimate
    """Of all shards together."""
    availability: Availability
    bill: Bill

    @property
    def shards(self) -> int:
        """Return the shards of all sets."""
        return self.shards_per_set * self.workload.sets

    @property
    def nodes(self) -> int:
        """Return the nodes of all sets."""
        return self.shards * self.workload.nodes


def make_plan(workload: Workload, basis: Basis) -> Plan:
    """Size for the peak, and bill traffic and the audit log at the steady rate. Raise TooLarge."""
    constants, prices = basis.constants, basis.prices
    shards_per_set = shards_needed(workload, constants)
    shards = shards_per_set * workload.sets
    steady = workload.on_one_shard(shards_per_set, workload.rate)
    peak = workload.on_one_shard(shards_per_set, workload.peak)
    steady_usage, peak_usage = usage(steady, constants), usage(peak, constants)

    records = steady.rate + steady.logged_renewals
    audit = estimate(
        rate=records,
        measured=batch_at(records, basis.audit_sizes, steady_usage.entries),
        prices=prices,
        retention=workload.retention,
        nodes=workload.nodes,
        shards=shards,
    )
    nodes = shards * workload.nodes
    audit_bytes = audit.tiers[0].size / nodes
    node = node_for(steady, peak, audit_bytes, constants)
    machines = machines_for(node, shards_per_set, workload, prices)

    traffic = _traffic(steady_usage, shards, workload.nodes)
    charged = _between_sites(traffic, workload.regions if workload.is_global else workload.zones)
    traffic_gb = prices.region_traffic_gb if workload.is_global else prices.zone_traffic_gb
    return Plan(
        workload=workload,
        shards_per_set=shards_per_set,
        steady=steady,
        peak=peak,
        steady_usage=steady_usage,
        peak_usage=peak_usage,
        limits=limits_of(peak, constants),
        node=node,
        machines=machines,
        steady_traffic=traffic,
        peak_traffic=_traffic(peak_usage, shards, workload.nodes),
        audit=audit,
        availability=availability(workload, peak, constants),
        bill=Bill(
            machines=machines.dollars(prices),
            disks=nodes * (node.disk_bytes - audit_bytes) / 1e9 * prices.node_gb_month,
            audit=audit.dollars,
            client_traffic=gb_a_month(charged.clients) * traffic_gb,
            replication_traffic=gb_a_month(charged.replication) * traffic_gb,
        ),
    )


def _traffic(used: Usage, shards: int, nodes: int) -> Traffic:
    return Traffic(
        clients=shards * (used.client_bytes + used.client_frames * PACKET_OVERHEAD),
        replication=shards * (nodes - 1) * (used.peer_bytes + used.peer_frames * PACKET_OVERHEAD),
    )


def _between_sites(traffic: Traffic, sites: int) -> Traffic:
    """Return the part that leaves the leader's zone or region. Clients are spread evenly over them."""
    if sites == 1:
        return Traffic(clients=0, replication=0)
    return replace(traffic, clients=traffic.clients * (sites - 1) / sites)
