"""What limits a shard, how large its nodes are, and which machines hold them."""

import math
from dataclasses import dataclass
from itertools import count, product

from raftlock.locks.store.size import LOCK_SIZE, SESSION_SIZE, SLOT_SIZE
from raftlock.planning.constants import Constants
from raftlock.planning.prices import GIB, Prices
from raftlock.planning.usage import ShardLoad, Usage
from raftlock.planning.workload import Workload, figure
from raftlock.replica.members.table_limit import default_limit
from raftlock.server.config.connection_limits import default_limits

HEADROOM = 1.25
"""A shard must keep its latency at the peak even if everything takes this much more CPU time."""
LOCKS_MAX = 10_000_000
"""The largest table that has been measured."""
FILL_MAX = 0.8
"""How full the table, the memory, the disk and the limit on connections may get."""
SHIPPING_US = 5
"""The CPU time of the audit shipper, a process beside the leader, for each operation."""
SHIPPER_SIZE = 256 << 20
WAL_SIZE = 512 << 20
MEMORY_STEP = 256 << 20
MACHINE_SIZES = [(cores, cores * gib) for cores, gib in product((2, 4, 8, 16), (2, 4, 8))]
"""Cores and GiB."""
SYSTEM_CORES, SYSTEM_GIB = 0.25, 1
"""What each machine keeps for the operating system."""


class TooLarge(Exception):
    """No set of shards can carry the load."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Limit:
    """Something of which a shard has only so much."""

    name: str
    used: float
    allowed: float

    @property
    def share(self) -> float:
        """Return the part of the allowance that is used."""
        return self.used / self.allowed

    def __str__(self) -> str:
        return f"{self.name}: {figure(self.used)}, with {figure(self.allowed)} allowed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """What each node is given. Any of them may lead, so all get what a leader needs."""

    cores: float
    memory_bytes: int
    disk_bytes: int
    audit_bytes: int
    """The part of the disk that is for the audit log."""
    connections_max: int | None
    """The setting, if its default for this much memory is too low."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Machines:
    """Machines of one size."""

    count: int
    cores: int
    memory_gib: int

    def dollars(self, prices: Prices) -> float:
        """Return their monthly price."""
        return self.count * prices.machine_month(self.cores, self.memory_gib)


def limits_of(peak: ShardLoad, median_s: float, workload: Workload) -> list[Limit]:
    """Return a shard's limits, the tightest first."""
    found = [
        Limit(name="median ms at the peak", used=median_s * 1_000, allowed=workload.latency_s * 1_000),
        Limit(name="ms to reconnect after a failover", used=peak.reconnect_s * 1_000, allowed=peak.reconnect_s_max * 1_000),
        Limit(name="locks", used=peak.locks, allowed=LOCKS_MAX),
    ]  # fmt: skip
    return sorted(found, key=lambda limit: -limit.share)


def node_for(peak: ShardLoad, busy: Usage, audit_bytes: float, constants: Constants) -> Node:
    """Return the size of a node that is so busy at the peak, and keeps so many bytes of audit log."""
    loop = max(busy.leader_cores, peak.reconnect_s / peak.reconnect_s_max)
    cores = loop + (peak.rate * SHIPPING_US + constants.gateway_cpu_us.second) / 1e6
    accounted = peak.locks * LOCK_SIZE + peak.clients * (SESSION_SIZE + SLOT_SIZE)
    # A follower holds two tables while it installs a snapshot.
    resident = (busy.memory_bytes + peak.locks * constants.memory.lock + SHIPPER_SIZE) / FILL_MAX
    sizes = count(_round_up(resident, MEMORY_STEP), MEMORY_STEP)
    memory = next(size for size in sizes if default_limit(size) * FILL_MAX >= accounted)
    connections = math.ceil(peak.clients / FILL_MAX)
    default = default_limits(memory, tls=True).clients
    audit = _round_up(max(audit_bytes, 1), GIB)
    # Two snapshots, each of which is smaller than the table's accounted size.
    disk = (WAL_SIZE + 2 * accounted) / FILL_MAX + audit
    return Node(
        cores=math.ceil(cores * 20) / 20,
        memory_bytes=memory,
        disk_bytes=_round_up(disk, GIB),
        audit_bytes=audit,
        connections_max=connections if connections > default else None,
    )


def machines_for(node: Node, shards_per_set: int, workload: Workload, prices: Prices) -> Machines:
    """Return the cheapest machines on which no two nodes of a shard meet. Raise TooLarge."""
    choices, node_gib = [], node.memory_bytes / GIB
    for cores, gib in MACHINE_SIZES:
        if room := int(min((cores - SYSTEM_CORES) / node.cores, (gib - SYSTEM_GIB) / node_gib)):
            machines = math.ceil(shards_per_set / room) * workload.nodes * workload.sets
            choices.append(Machines(count=machines, cores=cores, memory_gib=gib))
    if not choices:
        raise TooLarge(f"no machine holds a node of {node.cores:g} cores and {node_gib:g} GiB")
    return min(choices, key=lambda machines: machines.dollars(prices))


def _round_up(size: float, step: int) -> int:
    return math.ceil(size / step) * step
