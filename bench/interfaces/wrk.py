"""HTTP load from wrk. A generator in Python would take more CPU time than the server."""

import asyncio
import base64
import contextlib
import json
import math
import os
import subprocess
import time
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

import aetcd
from aetcd.utils import prefix_range_end

from bench.clients.measuring import Nodes
from bench.harness.process import (
    DIE_WITH_PARENT,
    CpuMeter,
    children,
    own_cpu_s,
    program,
    reaped_cpu_s,
)
from bench.harness.servers import Running
from bench.interfaces.runner import Measure, Sample, Side
from bench.interfaces.stage import ETCD, Fixture, Stage, Target, servers_of, unique, with_jwts
from bench.loads.claims import BATCH, EXCLUSIVE, connected
from bench.peers.warm_up import leader_of
from bench.report.results import EMPTY_SLICE, BenchError
from raftlock.client.arguments import host_and_port
from raftlock.client.net.connection import fetch_status

SCRIPT = Path(__file__).with_name("programs") / "post.lua"
NUMBER = "########"
"""The script replaces this with the request's number."""
TTL_S = 3_600
"""No lease expires during the run, so every grant can be counted, and no expiry slows the other side."""
SETTLE_S = 0.1


def post(
    url: str,
    body: Mapping[str, object],
    connections: int,
    seconds: float,
    meters: Mapping[str, CpuMeter],
    *,
    tokens: Sequence[str] = (),
    keyed: bool = False,
) -> tuple[int, Sample]:
    """Return the number of answers, their rate, and each meter's CPU time per answer.

    `tokens` has one bearer token for all connections, or one for each. Raise BenchError unless every
    answer was a 200.
    """
    if (wrk := program("wrk")) is None:
        raise BenchError("wrk is not installed (apt-get install wrk)")
    command = [*DIE_WITH_PARENT, wrk, "-t1", f"-c{connections}", f"-d{math.ceil(seconds)}s"]
    command += ["-H", f"Idempotency-Key: {unique('key')}-{NUMBER}"] if keyed else []
    command += ["-s", str(SCRIPT), url, "--", json.dumps(body), "/dev/stdin"]
    lines = "\n".join(tokens) + "\n"
    meters = {**meters, "wrk_us": CpuMeter([os.getpid()], reaped_cpu_s)}
    with contextlib.ExitStack() as stack:
        for meter in meters.values():
            stack.enter_context(meter)
        done = subprocess.run(command, input=lines, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError(f"wrk failed: {done.stderr or done.stdout}")
    summary = json.loads(done.stdout.splitlines()[-1])
    if summary["refused"] or summary["broken"]:
        raise BenchError(f"{url}: {summary} {done.stderr}")
    if not (answers := summary["requests"]):
        raise BenchError(EMPTY_SLICE)
    sample = {"per_second": answers / summary["us"] * 1e6, "ms": summary["p50_us"] / 1e3}
    return answers, sample | {key: meter.used_s / answers * 1e6 for key, meter in meters.items()}


def _expect_stored(answers: int, stored: int, connections: int) -> None:
    # wrk leaves with a request open on each connection, which may or may not have taken effect.
    if abs(stored - answers) > connections:
        raise BenchError(f"{answers:,} requests succeeded, but {stored:,} took effect")


async def _settled_locks(target: Target, leader: str) -> int:
    """Count the locks once the requests that wrk left open are over."""
    earlier = None
    while (locks := (await fetch_status(leader, tls=target.tls)).locks) != earlier:
        earlier = locks
        await asyncio.sleep(SETTLE_S)
    return locks


def acquire(
    target: Target, connections: int, seconds: float, *, keyed: bool = False, follower: bool = False
) -> Sample:
    """Acquire new names on the HTTP port of the leader, or of a follower."""
    nodes = asyncio.run(Nodes.of(target))
    leader, address = nodes.endpoints[0], target.cluster.http_address(nodes.endpoints[follower])
    url = f"{'https' if target.tls else 'http'}://{address}/api/v1/locks/acquire"
    body = {"resourceId": f"{unique('http')}/{NUMBER}", "clientId": "bench", "ttl": TTL_S}
    meters = {
        "leader_us": CpuMeter(nodes.pids[:1], own_cpu_s),
        "gateway_us": CpuMeter(children(nodes.pids[follower])),
        "cluster_us": CpuMeter(nodes.pids),
    }
    tokens = target.jwts[:connections] or [target.access_key or ""]
    before = asyncio.run(_settled_locks(target, leader))
    answers, sample = post(url, body, connections, seconds, meters, tokens=tokens, keyed=keyed)
    _expect_stored(answers, asyncio.run(_settled_locks(target, leader)) - before, connections)
    return sample


def acquires(connections: int, cluster: Fixture[Target] = with_jwts, **how: bool) -> Side:
    """Return connections that acquire new names over HTTP. `how` is passed to `acquire`."""
    return lambda stage: partial(acquire, stage.get(cluster), connections, **how)


def pipelined_acquires(stage: Stage) -> Measure:
    """Return native acquires of new names, BATCH in a frame. Their releases are not measured."""

    async def measure(target: Target, seconds: float) -> Sample:
        nodes, count, end = await Nodes.of(target), 0, time.monotonic() + seconds
        leader, prefix = CpuMeter(nodes.pids[:1], own_cpu_s), unique("native")
        async with connected(nodes.endpoints[0], target.jwts[0]) as connection:
            while not count or time.monotonic() < end:
                batch = [[(f"{prefix}/{count + n:08}", *EXCLUSIVE)] for n in range(BATCH)]
                with leader:
                    grants = await connection.acquire(batch)
                await connection.release(grants)
                count += BATCH
        return {"leader_us": leader.used_s / count * 1e6}

    target = stage.get(with_jwts)
    return lambda seconds: asyncio.run(measure(target, seconds))


def etcd_puts(connections: int) -> Side:
    """Return connections that put new keys through the JSON gateway of etcd's leader."""

    async def keys(address: str, prefix: bytes) -> int:
        async with aetcd.Client(*host_and_port(address)) as client:
            ask = aetcd.rpc.RangeRequest(
                key=prefix, range_end=prefix_range_end(prefix), count_only=True
            )
            return int((await client.kvstub.Range(ask)).count)

    def measure(running: Running, seconds: float) -> Sample:
        address = asyncio.run(leader_of(ETCD, running))
        # A multiple of three bytes, so that more base64 can follow.
        prefix = unique("put").encode()
        body = {"key": base64.b64encode(prefix).decode() + NUMBER, "value": "dg=="}
        meters = {"cluster_us": CpuMeter([process.pid for process in running.servers.processes])}
        answers, sample = post(f"http://{address}/v3/kv/put", body, connections, seconds, meters)
        _expect_stored(answers, asyncio.run(keys(address, prefix)), connections)
        return sample

    return lambda stage: partial(measure, stage.get(servers_of, ETCD))
