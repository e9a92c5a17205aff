"""The gateways and balancers that HTTP callers need. Each zone has its own, and an equal part of the load."""

import math
from dataclasses import dataclass, replace

from raftlock.planning.constants import Constants, HttpWork
from raftlock.planning.prices import GIB, Prices
from raftlock.planning.sizing import FILL_MAX, MACHINE_SIZES, SYSTEM_CORES, SYSTEM_GIB, Machines
from raftlock.planning.workload import Workload
from raftlock.server.identity.tokens import ON_A_GATEWAY

BUSY_MAX = 0.6
"""The share of its CPU time that a gateway or balancer may use."""
PEAK_HOURS = 4
"""Of each day, in which the autoscaler is taken to run all gateways."""
GATEWAY_GIB = 2
"""The least memory that is sold with a core."""
SOCKET_SIZE = 4 << 10
"""The kernel's memory for an idle connection."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HttpTiers:
    """The gateways, each one worker on one core, and the balancers of all regions."""

    gateways_min: int
    gateways_max: int
    gateway_memory_bytes: int
    """With a full cache of JWTs."""
    balancers: Machines
    delay_s: float
    """What both add to a request's latency when they are as busy as they may be."""

    @property
    def gateways_paid(self) -> float:
        """Return the average number of gateways over a day."""
        return self.gateways_min + (self.gateways_max - self.gateways_min) * PEAK_HOURS / 24


def http_work(load: Workload, shards_per_set: int, rate: float, reuse_s: float) -> HttpWork:
    """Return the work of a whole tier at a rate, if callers use a JWT or connection for so long."""
    renewals, batches, to_shards = load.renewals(rate, shards_per_set)
    return HttpWork(
        request=rate + batches,
        link_request=rate + to_shards,
        renewal=renewals,
        credential=min(rate + batches, load.clients / reuse_s),
    )


def delay_s(cpu_us: HttpWork, busy: float) -> float:
    """Return the time that an operation spends in a process that is so busy (M/M/1)."""
    return (cpu_us.request + cpu_us.link_request) / 1e6 / (1 - busy)


def http_tiers(load: Workload, shards_per_set: int, known: Constants, prices: Prices) -> HttpTiers:
    """Return tiers that carry the peak with one gateway and one balancer of each zone down."""
    zones, cpu_us, memory = load.regions * load.zones, known.gateway_cpu_us, known.memory

    def with_spares(needed: float) -> int:
        return zones * (math.ceil(needed / zones) + 1)

    def gateways(rate: float) -> int:
        work = http_work(load, shards_per_set, rate, known.assumed.token_s)
        # Either the caches hold every caller's JWT, or each request pays for a verification.
        cached = max(
            cpu_us.times(work) / 1e6 / BUSY_MAX, load.clients / ON_A_GATEWAY.cached_max / FILL_MAX
        )
        uncached = cpu_us.times(replace(work, credential=work.request)) / 1e6 / BUSY_MAX
        return with_spares(min(cached, uncached))

    work = http_work(load, shards_per_set, load.peak, known.assumed.connection_s)
    cores_needed = known.balancer_cpu_us.times(work) / 1e6 / BUSY_MAX
    gib_needed = load.clients * (memory.caller + SOCKET_SIZE) / FILL_MAX / GIB
    choices = []
    for cores, gib in MACHINE_SIZES:
        free_gib = gib - SYSTEM_GIB - memory.balancer / GIB
        needed = max(cores_needed / (cores - SYSTEM_CORES), gib_needed / free_gib)
        choices.append(Machines(count=with_spares(needed), cores=cores, memory_gib=gib))
    return HttpTiers(
        gateways_min=gateways(load.rate),
        gateways_max=gateways(load.peak),
        gateway_memory_bytes=round(memory.gateway + ON_A_GATEWAY.cached_max * memory.token),
        balancers=min(choices, key=lambda machines: machines.dollars(prices)),
        delay_s=delay_s(cpu_us, BUSY_MAX) + delay_s(known.balancer_cpu_us, BUSY_MAX),
    )
