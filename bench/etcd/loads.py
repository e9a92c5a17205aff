"""The Go client's timed loads, with the CPU time that the servers and the client spend on them."""

import asyncio
from collections.abc import Sequence

from bench.etcd.go_client import Load, Result
from bench.etcd.systems import Reference
from bench.harness.process import CpuMeter, children, own_cpu_s
from bench.harness.servers import Running
from bench.peers.warm_up import leader_of
from bench.report.results import EMPTY_SLICE, BenchError
from bench.stats.summaries import latency_summary

OVER_HTTP = "raftlock"
"""The recipe that uses raftlock's own Go client."""


async def _metered(load: Load, running: Running, seconds: float | None) -> tuple[Result, Result]:
    """Return a load's result, and the CPU seconds that were used between its two marks.

    A load with `seconds` is stopped after that long.
    """
    pids = [process.pid for process in running.servers.processes]
    nodes = CpuMeter(pids, own_cpu_s)
    gateways = CpuMeter([one for pid in pids for one in children(pid)])
    before_s = await load.read()
    try:
        with nodes, gateways:
            if seconds is not None:
                await asyncio.sleep(seconds)
                load.stop()
            client_s = await load.read() - before_s
    except OSError as error:
        # A process that has ended has no CPU clock.
        raise BenchError("a node or a gateway exited during the load") from error
    cpu_s = {"nodes": nodes.used_s, "gateways": gateways.used_s, "client": client_s}
    return await load.read(), cpu_s


def _per_operation(cpu_s: Result, operations: int) -> Result:
    cpu_s = {"servers": cpu_s["nodes"] + cpu_s["gateways"], **cpu_s}
    return {f"{name}_us": round(used / operations * 1e6, 1) for name, used in cpu_s.items()}


async def lock_and_unlock(
    system: Reference, running: Running, recipe: str, seconds: float, **flags: int
) -> Result:
    """Run a closed loop. An operation is a lock and its unlock."""
    await leader_of(system, running)
    addresses = running.http if recipe == OVER_HTTP else running.addresses
    async with system.client.run(addresses, recipe, **flags) as load:
        result, cpu_s = await _metered(load, running, seconds)
    latencies: Sequence[float] = system.checked(result)["latencies"]
    if not latencies:
        raise BenchError(f"{system.name}: {EMPTY_SLICE}; errors: {result['errors'] or 'none'}")
    latency = latency_summary(latencies)
    return {
        "per_second": round(len(latencies) / result["seconds"], 2),
        **{key: latency[key] for key in ("p50_ms", "p99_ms")},
        **_per_operation(cpu_s, len(latencies)),
        "errors": result["errors"],
    }


async def expire(system: Reference, running: Running, leases: int, fill_s: float) -> Result:
    """Let leases end together. An operation is the end of one lease."""
    await leader_of(system, running)
    job = system.client.run(running.addresses, "expiry", leases=leases, fill=f"{fill_s}s")
    async with job as load:
        result, cpu_s = await _metered(load, running, None)
    return system.checked(result) | _per_operation(cpu_s, leases)
