"""Everything that a plan takes for granted, in sentences."""

from dataclasses import asdict

from raftlock.planning import availability, http, sizing
from raftlock.planning.plan import Basis, Plan
from raftlock.planning.usage import FRAME_OVERHEAD, HANDSHAKE_S, PACKET_OVERHEAD
from raftlock.planning.workload import figure


def assumptions(plan: Plan, basis: Basis) -> list[str]:
    """Return those about the load, the measurements, the hardware and the prices. They hold for both readings."""
    clients = _callers(plan, basis) if plan.http else _clients(plan)
    return [*_load(plan), *clients, *_shards(plan, basis), *_hardware(plan, basis)]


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
    if load.is_global:
        layout = f"One set spans the {load.regions} regions. Their round trips come on top of the median: one in the leader's region, and two elsewhere."
    elif load.regions > 1:
        layout = f"Each of the {load.regions} regions has its own set and an equal part of the load. A lock excludes only clients of the same region (--layout)."
    else:
        layout = "All clients and nodes are in one region (--regions)."
    return [
        f"The load averages {figure(load.rate)} acquires and releases a second, and peaks at {figure(load.peak)} (--peak). "
        "Locks are exclusive, with short names and no metadata, and spread evenly over the shards. Count a read as an operation. "
        "Waiters, watches and etcd's API are not counted.",
        layout,
    ]


def _clients(plan: Plan) -> list[str]:
    load = plan.workload
    return [
        f"Each of {load.clients:,} native clients (--clients, --via) has a session and a connection on every shard that it uses (--shards-per-client). "
        f"A session lasts {load.session_ttl_s:g} s (--session-ttl), and gets a keep-alive after a third of that time.",
        f"Each lock has a lease of {load.ttl_s:g} s (--ttl), which is renewed after a third of that time."
        if load.ttl_s
        else "Locks are tied to their sessions, so they need no renewals (--ttl).",
    ]


def _callers(plan: Plan, basis: Basis) -> list[str]:
    load, known = plan.workload, basis.constants
    gateway, balancer, assumed = known.gateway_cpu_us, known.balancer_cpu_us, known.assumed
    return [
        f"{load.clients:,} callers (--clients) take leases of {load.ttl_s:g} s (--ttl), without an Idempotency-Key. One that needs its locks for longer "
        "renews them all with one renew-many after a third of that time. Each stays with the balancers and gateways of its own zone.",
        f"A gateway needs {gateway.request + gateway.link_request:.0f} µs for an operation, and {gateway.renewal:.0f} for a renewed lease plus {gateway.link_request:.0f} for each shard that a renewal reaches. "
        f"A caller keeps its RS256 JWT for {assumed.token_s / 60:g} minutes, which one gateway verifies in {gateway.credential:.0f} µs and caches in {known.memory.token:,.0f} bytes.",
        f"HAProxy needs {balancer.request:.0f} µs for a request with TLS on both sides, {balancer.credential:,.0f} µs for a handshake with ECDSA keys, and {known.memory.caller + http.SOCKET_SIZE:,.0f} bytes for a connection. "
        f"Each caller keeps one open for {assumed.connection_s / 60:g} minutes, so it must not idle beyond HAProxy's http-keep-alive timeout.",
        f"Gateways and balancers are up to {http.BUSY_MAX:.0%} busy, and each zone has a spare of both. Balancers are paid for at the peak's size. "
        f"Gateways are autoscaled: the average's number is the floor, and the peak's is paid for {http.PEAK_HOURS} hours a day, at one core and {http.GATEWAY_GIB} GiB each.",
    ]


def _shards(plan: Plan, basis: Basis) -> list[str]:
    load, known = plan.workload, basis.constants
    cpu, memory, assumed = known.leader_cpu_us, known.memory, known.assumed
    operation_us = cpu.http_operation if load.via_http else cpu.operation
    return [
        f"A shard keeps a median of {load.latency_s * 1e3:g} ms (--latency) at the peak, even if it needs {sizing.HEADROOM - 1:.0%} more CPU time than measured. "
        f"That includes an fsync of {assumed.fsync_s * 1e3:g} ms and two round trips of {assumed.round_trip_s * 1e3:g} ms between zones.",
        f"The constants are from {known.source}. Your cores are as fast (--calibrate, --constants), and shards do not slow each other down.",
        f"A leader needs {operation_us:.3g} µs for an operation ({known.slowdown:.0%} more for each tenfold growth of a large table), "
        f"{cpu.frame:.3g} for a frame, {cpu.keep_alive:.3g} for a keep-alive, {cpu.renewal:.3g} for a renewal, and {cpu.entry:,.0f} for a log entry. "
        f"In bytes, it needs {memory.lock:,.0f} for a lock, {memory.lease:,.0f} more if that is renewed or an HTTP caller's, and {memory.session + memory.connection + memory.tls:,.0f} for a client.",
        f"A failover was measured at up to {known.failover_s:.2g} s, with the default timeouts. Then every client or gateway connects to the new leader, "
        f"at {HANDSHAKE_S * 1_000:g} ms of its CPU time each, and must succeed before its session or lease runs out.",
    ]


def _hardware(plan: Plan, basis: Basis) -> list[str]:
    load = plan.workload
    site = "region" if load.is_global else "zone"
    spread = f"spread over {load.sites} {site}s" if load.sites > 1 else "all in one zone"
    prices = ", ".join(f"{name} {value:g}" for name, value in asdict(basis.prices).items())
    return [
        f"A shard has {load.nodes} nodes (--nodes) on different machines, {spread}{'' if load.is_global else ' (--zones)'}. Any node may lead, so each has a leader's CPU, "
        f"memory for two tables, and room for its idle gateway ({basis.constants.memory.node_gateway / 1e6:.0f} MB) and audit shipper. Memory and disks are filled to {sizing.FILL_MAX:.0%}. "
        f"Each machine keeps {sizing.SYSTEM_CORES:g} cores and {sizing.SYSTEM_GIB} GiB for the system.",
        f"In a year, each node's machine fails {availability.MACHINE_FAILURES} times for {availability.REPAIR_S / 60:g} minutes, each {site} is down for "
        f"{availability.SITE_OUTAGE_S / 3_600:g} hours, and a leader is restarted {availability.RESTARTS} times. Failures are independent. "
        f"Bugs{' and mistakes' if load.is_global else ', mistakes and the loss of a region'} are not counted, and usually matter more.",
        f"Only traffic between {site}s is charged: replication, and that of clients or gateways outside the leader's {site}. "
        f"It is counted for the smallest log entries that the load can make, which hardly compress, with {FRAME_OVERHEAD + PACKET_OVERHEAD} bytes of headers for each frame.",
        "The audit tiers are full (--retention). A Kubernetes control plane, whatever spreads callers over the balancers, backups, monitoring and "
        "traffic to the internet are not included.",
        f"Prices in dollars (--prices): {prices}.",
    ]
