"""Everything that a plan takes for granted, in sentences."""

from dataclasses import asdict

from raftlock.planning import availability, sizing
from raftlock.planning.plan import PACKET_OVERHEAD, Basis, Plan
from raftlock.planning.usage import FRAMES_PER_CLIENT_S, HANDSHAKE_S
from raftlock.planning.workload import figure, mean_hold_s


def assumptions(plan: Plan, basis: Basis) -> list[str]:
    """Return the assumptions about the load, the measurements, the hardware and the prices."""
    return [*_load(plan), *_measurements(plan, basis), *_hardware(plan), *_prices(plan, basis)]


def beyond_measurements(plan: Plan, basis: Basis) -> list[str]:
    """Return the figures of one shard that exceed those of the calibration."""
    constants, peak = basis.constants, plan.peak
    figures = (
        ("ops/s", peak.rate, constants.rate_max),
        ("locks", peak.locks, constants.locks_max),
        ("connections", peak.clients, constants.connections_max),
    )
    return [f"{ours:,.0f} {unit}" for unit, ours, measured in figures if ours > measured]


def _load(plan: Plan) -> list[str]:
    load = plan.workload
    if load.ttl_s is None:
        leases = "Locks are tied to their sessions, so they need no renewals (--ttl)."
    elif load.renewed_ttl_s is None:
        leases = f"Locks are released before their {load.ttl_s:g} s leases need a renewal."
    else:
        leases = f"Each lock's {load.ttl_s:g} s lease is renewed after a third of that time: {plan.peak.renewals * plan.shards:,.0f} renewals a second, in batches that keep changing, which is the costly case."
    used = min(load.shards_per_client, plan.shards_per_set)
    if load.is_global:
        layout = f"One set spans the {load.regions} regions, so every operation waits for a round trip between two of them."
    elif load.regions > 1:
        layout = f"Each of the {load.regions} regions has its own set and an equal part of the load. A lock excludes only clients of the same region (--layout)."
    else:
        layout = "All clients and nodes are in one region (--regions)."
    return [
        f"The load averages {figure(load.rate)} acquires and releases a second, and peaks at {figure(load.peak)} (--peak). "
        f"Up to {load.locks:,.0f} locks are held, which is {figure(mean_hold_s(load.peak, load.locks))} s each at the peak (--locks, --hold).",
        "Locks are exclusive, with names of about 30 bytes and no metadata. Names spread evenly over the shards. "
        "Waiters, reads, watches, HTTP and etcd's API are not counted.",
        leases,
        f"There are {load.clients:,} clients (--clients), each with a session and a connection on "
        f"{'every shard' if used == plan.shards_per_set else f'{used} of the shards'} (--shards-per-client). "
        f"A session lasts {load.session_ttl_s:g} s (--session-ttl), and gets a keep-alive after a third of that time.",
        f"Requests share a frame only if one client sends more than {FRAMES_PER_CLIENT_S:,} a second to one shard.",
        layout,
    ]


def _measurements(plan: Plan, basis: Basis) -> list[str]:
    known = basis.constants
    cpu, memory = known.leader_cpu_us, known.memory
    beyond = beyond_measurements(plan, basis)
    return [
        f"The constants are from {known.source}, with one shard at up to {known.rate_max:,.0f} ops/s, "
        f"{known.locks_max:,.0f} locks and {known.connections_max:,.0f} connections. Your cores are as fast, and TLS adds no CPU time to a request (--calibrate). "
        + (f"Beyond that, and so extrapolated: a shard's {'; '.join(beyond)}. " if beyond else "")
        + "Shards do not slow each other down.",
        f"A leader needs {cpu.operation:.3g} µs for an operation ({known.slowdown:.0%} more for each tenfold growth of a large table), "
        f"{cpu.frame:.3g} for a frame, {cpu.keep_alive:.3g} for a keep-alive, {cpu.renewal:.3g} for a renewal, "
        f"and {cpu.entry:,.0f} for a log entry. The audit shipper needs {sizing.SHIPPING_US} µs for an operation.",
        f"It needs {memory.base / 1e6:,.0f} MB of memory, and in bytes {memory.lock:,.0f} for a lock, {memory.lease:,.0f} for a renewed lease, "
        f"{memory.session:,.0f} for a session and {memory.connection + memory.tls:,.0f} for a connection with TLS.",
        f"A failover was measured at up to {known.failover_s:.2g} s, with the default timeouts. Then every client connects to the new leader, "
        f"at {HANDSHAKE_S * 1_000:g} ms of its CPU time each, and must succeed before its session or lease runs out.",
    ]


def _hardware(plan: Plan) -> list[str]:
    load = plan.workload
    site, sites = ("region", load.regions) if load.is_global else ("zone", load.zones)
    spread = f"spread over {sites} {site}s" if sites > 1 else "all in one zone"
    return [
        f"A leader's event loop is one core, of which requests may take {sizing.LOOP_SHARE_MAX:.0%} at the peak. "
        f"Any node may lead, so each has a leader's CPU, and memory for two tables. Memory and disks are filled to {sizing.FILL_MAX:.0%}.",
        f"A shard has {load.nodes} nodes (--nodes) on different machines, {spread}{'' if load.is_global else ' (--zones)'}. "
        f"Each machine keeps {sizing.SYSTEM_CORES:g} cores and {sizing.SYSTEM_GIB} GiB for the system.",
        f"In a year, each machine fails {availability.MACHINE_FAILURES} times for {availability.REPAIR_S / 60:g} minutes, each {site} is down for "
        f"{availability.SITE_OUTAGE_S / 3_600:g} hours, and a leader is restarted {availability.RESTARTS} times. Failures are independent. "
        f"Bugs{' and mistakes' if load.is_global else ', mistakes and the loss of a region'} are not counted, and usually matter more.",
    ]


def _prices(plan: Plan, basis: Basis) -> list[str]:
    load = plan.workload
    site, sites = ("region", load.regions) if load.is_global else ("zone", load.zones)
    charged = (
        f"All replication, and the traffic of the {1 - 1 / sites:.0%} of clients outside the leader's {site}, is charged."
        if sites > 1
        else "Traffic within a zone is free."
    )
    prices = ", ".join(f"{name} {value:g}" for name, value in asdict(basis.prices).items())
    return [
        f"{charged} Each frame travels in its own packet, with {PACKET_OVERHEAD} bytes of headers.",
        "The audit tiers are full (--retention), with the record sizes of `raftlock audit estimate` for the expected batches. Load balancers, a Kubernetes control plane, backups, monitoring and "
        "traffic to the internet are not included.",
        f"Prices in dollars (--prices): {prices}.",
    ]
