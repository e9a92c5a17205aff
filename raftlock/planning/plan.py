"""A whole plan: shards, machines, traffic, the audit log and what they cost."""

from collections.abc import Sequence
from dataclasses import astuple, dataclass

from raftlock.planning import sizing
from raftlock.planning.audit import Estimate, Measured, batch_at, estimate
from raftlock.planning.availability import Availability, availability
from raftlock.planning.constants import Constants
from raftlock.planning.http import GATEWAY_GIB, HttpTiers, http_tiers
from raftlock.planning.prices import Prices, gb_a_month
from raftlock.planning.sizing import Limit, Machines, Node, TooLarge
from raftlock.planning.usage import ShardLoad, Usage, usage
from raftlock.planning.workload import Workload
from raftlock_wire.limits import SHARDS_MAX


@dataclass(frozen=True, slots=True, kw_only=True)
class Basis:
    """Everything but the load that a plan is computed from."""

    constants: Constants
    prices: Prices
    audit_sizes: Sequence[Measured]


@dataclass(frozen=True, slots=True, kw_only=True)
class Bill:
    """Dollars a month."""

    machines: float
    disks: float
    """Without the audit log's part of them."""
    gateways: float
    balancers: float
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
    http: HttpTiers | None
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
    """Return the cheapest plan that stays within its limits. Raise TooLarge.

    With a given number of shards, more load never costs less. So neither does it with the best one.
    """
    plans = []
    for shards_per_set in range(1, SHARDS_MAX + 1):
        try:
            plans.append(_plan_with(shards_per_set, workload, basis))
        except TooLarge as error:
            why = error
    if not plans:
        raise TooLarge(f"even with {SHARDS_MAX} shards, the most that a set can have, {why}")
    return min(plans, key=lambda plan: plan.bill.total)


def _plan_with(shards_per_set: int, workload: Workload, basis: Basis) -> Plan:
    """Size for the peak, and bill traffic and the audit log at the steady rate."""
    constants, prices = basis.constants, basis.prices
    shards = shards_per_set * workload.sets
    http = http_tiers(workload, shards_per_set, constants, prices) if workload.via_http else None
    steady = workload.on_one_shard(shards_per_set, workload.rate, http.gateways_min if http else 0)
    peak = workload.on_one_shard(shards_per_set, workload.peak, http.gateways_max if http else 0)
    slow = usage(peak, constants.slower(sizing.HEADROOM))
    limits = sizing.limits_of(peak, slow.median_s + (http.delay_s if http else 0), workload)
    if exceeded := [str(limit) for limit in limits if limit.share > 1]:
        raise TooLarge(f"each is over its limit ({'; '.join(exceeded)})")
    steady_usage = usage(steady, constants)

    records = steady.rate + steady.logged_renewals
    sizes = [one for one in basis.audit_sizes if one.via_http == workload.via_http]
    audit = estimate(
        rate=records,
        measured=batch_at(records, sizes, steady_usage.entries),
        prices=prices,
        retention=workload.retention,
        nodes=workload.nodes,
        shards=shards,
    )
    nodes = shards * workload.nodes
    audit_bytes = audit.tiers[0].size / nodes
    node = sizing.node_for(peak, slow, audit_bytes, constants)
    machines = sizing.machines_for(node, shards_per_set, workload, prices)

    traffic_gb = prices.region_traffic_gb if workload.is_global else prices.zone_traffic_gb
    per_flow, sites = gb_a_month(shards) * traffic_gb, workload.sites
    return Plan(
        workload=workload,
        shards_per_set=shards_per_set,
        steady=steady,
        peak=peak,
        steady_usage=steady_usage,
        peak_usage=usage(peak, constants),
        limits=limits,
        node=node,
        machines=machines,
        http=http,
        audit=audit,
        availability=availability(workload, peak, constants),
        bill=Bill(
            machines=machines.dollars(prices),
            disks=nodes * (node.disk_bytes - audit_bytes) / 1e9 * prices.node_gb_month,
            gateways=http.gateways_paid * prices.machine_month(1, GATEWAY_GIB) if http else 0,
            balancers=http.balancers.dollars(prices) if http else 0,
            audit=audit.dollars,
            client_traffic=steady_usage.client_bytes * (1 - 1 / sites) * per_flow,
            replication_traffic=steady_usage.replication_bytes * (sites > 1) * per_flow,
        ),
    )
