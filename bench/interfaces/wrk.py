"""HTTP load from wrk. A generator in Python would take more CPU time than the server."""

import asyncio
import base64
import json
import math
import subprocess
from functools import partial
from pathlib import Path

import aetcd
from aetcd.utils import prefix_range_end

from bench.harness.process import DIE_WITH_PARENT, program
from bench.interfaces.runner import Sample, Side
from bench.interfaces.stage import Fixture, Target, etcd, plain, unique
from bench.report.results import EMPTY_SLICE, BenchError
from raftlock.client.arguments import host_and_port
from raftlock.client.net.connection import fetch_status

SCRIPT = Path(__file__).with_name("programs") / "post.lua"
TTL_S = 3_600
"""No lease ends during the run, so every grant can be counted afterwards."""


def _post(
    url: str, body: dict[str, object], connections: int, seconds: float, key: str | None = None
) -> tuple[int, Sample]:
    """Return the number of answers and their rate. Raise BenchError unless all were successes."""
    if (wrk := program("wrk")) is None:
        raise BenchError("wrk is not installed (apt-get install wrk)")
    command = [*DIE_WITH_PARENT, wrk, "-t1", f"-c{connections}", f"-d{math.ceil(seconds)}s"]
    command += ["-H", f"Authorization: Bearer {key}"] if key else []
    command += ["-s", str(SCRIPT), url, "--", json.dumps(body)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError(f"wrk failed: {done.stderr or done.stdout}")
    summary = json.loads(done.stdout.splitlines()[-1])
    if summary["refused"] or summary["broken"]:
        raise BenchError(f"{url}: {summary}")
    if not (answers := summary["requests"]):
        raise BenchError(EMPTY_SLICE)
    return answers, {"per_second": answers / summary["us"] * 1e6, "ms": summary["p50_us"] / 1e3}


def _expect_stored(answers: int, stored: int, connections: int) -> None:
    # wrk leaves with a request open on each connection, which may or may not have taken effect.
    if abs(stored - answers) > connections:
        raise BenchError(f"{answers:,} requests succeeded, but {stored:,} took effect")


def acquires(connections: int, cluster: Fixture[Target] = plain) -> Side:
    """Return connections that acquire new names over HTTP."""

    def locks(target: Target) -> int:
        return asyncio.run(fetch_status(target.leader, tls=target.tls)).locks

    def measure(target: Target, seconds: float) -> Sample:
        url = f"{'https' if target.tls else 'http'}://{target.http_address}/api/v1/locks/acquire"
        body = {"resourceId": unique("http") + "/%s", "clientId": "bench", "ttl": TTL_S}
        before = locks(target)
        answers, sample = _post(url, body, connections, seconds, target.access_key)
        _expect_stored(answers, locks(target) - before, connections)
        return sample

    return lambda stage: partial(measure, stage.get(cluster))


def etcd_puts(connections: int) -> Side:
    """Return connections that put new keys through etcd's JSON gateway."""

    async def keys(address: str, prefix: bytes) -> int:
        async with aetcd.Client(*host_and_port(address)) as client:
            ask = aetcd.rpc.RangeRequest(
                key=prefix, range_end=prefix_range_end(prefix), count_only=True
            )
            return int((await client.kvstub.Range(ask)).count)

    def measure(address: str, seconds: float) -> Sample:
        # A multiple of three bytes, so that more base64 can follow.
        prefix = unique("put").encode()
        body: dict[str, object] = {"key": base64.b64encode(prefix).decode() + "%s", "value": "dg=="}
        answers, sample = _post(f"http://{address}/v3/kv/put", body, connections, seconds)
        _expect_stored(answers, asyncio.run(keys(address, prefix)), connections)
        return sample

    return lambda stage: partial(measure, stage.get(etcd))
