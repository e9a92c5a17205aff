"""How many shards a load needs, how large their nodes are, and which machines hold them."""

import math
from dataclasses import dataclass
from itertools import count, product

from raftlock.locks.store.size import LOCK_SIZE, SESSION_SIZE, SLOT_SIZE
from raftlock.planning.constants import Constants
from raftlock.planning.prices import GIB, Prices
from raftlock.planning.usage import ShardLoad, usage
from raftlock.planning.workload import Workload
from raftlock.replica.members.table_limit import default_limit
from raftlock.server.config.connection_limits import default_limits
from raftlock_wire import limits

LOOP_SHARE_MAX = 0.6
"""Of a leader's event loop at the peak. The rest pays for log entries and snapshots, and keeps queues short."""
LOCKS_MAX = 10_000_000
"""The largest table that has been measured."""
FILL_MAX = 0.8
"""How full the table, the memory, the disk and the limit on connections may get."""
SHIPPING_US = 5
"""The CPU time of the audit shipper, a process beside the leader, for each operation."""
SHIPPER_SIZE = 256 << 20
WAL_SIZE = 512 << 20
MEMORY_STEP = 256 << 20
MACHINE_CORES = (2, 4, 8, 16)
MACHINE_GIB_PER_CORE = (2, 4, 8)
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
        return f"{self.name}: {self.used:,.0f} of the {self.allowed:,.0f} allowed"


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


def limits_of(peak: ShardLoad, constants: Constants) -> list[Limit]:
    """Return a shard's limits, the tightest first."""
    loop_ms = usage(peak, constants).loop_share * 1_000
    found = [
        Limit(name="CPU ms a second on the leader's event loop", used=loop_ms, allowed=LOOP_SHARE_MAX * 1_000),
        Limit(name="ms for its clients to reconnect after a failover", used=peak.reconnect_s * 1_000, allowed=peak.reconnect_s_max * 1_000),
        Limit(name="locks", used=peak.locks, allowed=LOCKS_MAX),
    ]  # fmt: skip
    return sorted(found, key=lambda limit: -limit.share)


def shards_needed(workload: Workload, constants: Constants) -> int:
    """Return the fewest shards for each set that stay within their limits at the peak. Raise TooLarge."""
    for shards in range(1, limits.SHARDS_MAX + 1):
        found = limits_of(workload.on_one_shard(shards, workload.peak), constants)
        if found[0].share <= 1:
            return shards
    exceeded = "; ".join(str(limit) for limit in found if limit.share > 1)
    raise TooLarge(
        f"even with {limits.SHARDS_MAX} shards, the most that a set can have, each is over its limit ({exceeded})"
    )


def node_for(steady: ShardLoad, peak: ShardLoad, audit_bytes: float, constants: Constants) -> Node:
    """Return the size of a node that keeps so many bytes of audit log."""
    busy = usage(peak, constants)
    reconnecting = peak.reconnect_s / peak.reconnect_s_max
    loop = max(busy.leader_cores, busy.loop_share / LOOP_SHARE_MAX, reconnecting)
    cores = loop + steady.rate * SHIPPING_US / 1e6
    accounted = peak.locks * LOCK_SIZE + peak.clients * (SESSION_SIZE + SLOT_SIZE)
    # A follower holds two tables while it installs a snapshot.
    resident = (busy.memory_bytes + peak.locks * constants.memory.lock + SHIPPER_SIZE) / FILL_MAX
    sizes = count(_round_up(resident, MEMORY_STEP), MEMORY_STEP)
    memory = next(size for size in sizes if default_limit(size) * FILL_MAX >= accounted)
    connections = math.ceil(peak.clients / FILL_MAX)
    audit = _round_up(max(audit_bytes, 1), GIB)
    # Two snapshots, each of which is smaller than the table's accounted size.
    disk = (WAL_SIZE + 2 * accounted) / FILL_MAX + audit
    return Node(
        cores=math.ceil(cores * 20) / 20,
        memory_bytes=memory,
        disk_bytes=_round_up(disk, GIB),
        audit_bytes=audit,
        connections_max=connections
        if connections > default_limits(memory, tls=peak.tls).clients
        else None,
    )


def machines_for(node: Node, shards_per_set: int, workload: Workload, prices: Prices) -> Machines:
    """Return the cheapest machines on which no two nodes of a shard meet. Raise TooLarge."""
    choices = []
    for cores, gib_per_core in product(MACHINE_CORES, MACHINE_GIB_PER_CORE):
        gib = cores * gib_per_core
        room = int(
            min((cores - SYSTEM_CORES) / node.cores, (gib - SYSTEM_GIB) * GIB / node.memory_bytes)
        )
        if room:
            machines = math.ceil(shards_per_set / room) * workload.nodes * workload.sets
            choices.append(Machines(count=machines, cores=cores, memory_gib=gib))
    if not choices:
        raise TooLarge(
            f"no machine holds a node of {node.cores:g} cores and {node.memory_bytes / GIB:g} GiB"
        )
    return min(choices, key=lambda machines: machines.dollars(prices))


def _round_up(size: float, step: int) -> int:
    return math.ceil(size / step) * step
