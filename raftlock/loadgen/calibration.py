"""Measures what a running cluster's work costs, for `raftlock plan --calibrate` and `bench capacity`."""

import asyncio
import contextlib
import ssl
import time
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Literal, NamedTuple

from raftlock.client.arguments import host_and_port
from raftlock.client.errors import Unavailable
from raftlock.client.net.connection import fetch_status
from raftlock.loadgen.connection import OPENING_TIMEOUT_S
from raftlock.loadgen.load import stem_on
from raftlock.loadgen.meters import Unreadable, read_metrics, read_status, sample_between
from raftlock.loadgen.paced import LoadFailed, Outcome, PacedLoad, paced_load
from raftlock.planning.fit import Sample

HTTP_PORT_OFFSET = 20
"""From a node's client port to its HTTP port, by default and in `raftlock dev`, `init` and the chart."""
CONNECTIONS = 200
LOCKS = 10_000
LEASES = 1_000
LEASE_TTL_MS = 30_000
TABLE_ROOM_MIN = 32 << 20
"""Several times what the calibration adds to the table, so that it never crowds out real locks."""
APPLY_LAG_S = 0.06
"""Followers apply entries in batches, up to 50 ms late."""


class Trial(NamedTuple):
    """A load that is measured. `rate` counts requests."""

    kind: Literal["idle", "operations", "keep-alives", "renewals"]
    rate: float
    connections: int


TRIALS = (
    Trial("operations", 300, 1),
    Trial("operations", 16_000, 1),
    Trial("keep-alives", 8_000, CONNECTIONS),
    Trial("operations", 3_000, 1),
    Trial("operations", 10_000, CONNECTIONS),
    Trial("idle", 0, 1),
    Trial("operations", 4_000, CONNECTIONS),
    Trial("renewals", 500, 1),
)
"""Between them, they vary entries, frames, operations, keep-alives and renewals independently."""
RATE_MAX = max(trial.rate for trial in TRIALS)


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The cluster that is measured: of a sharded service, one shard."""

    leader: str
    """Its client address."""
    http: Sequence[str]
    """The HTTP address of every node."""
    stem: str
    """The start of the locks' names, which puts them on this shard."""
    tls: ssl.SSLContext | None = None
    access_key: str | None = None


def http_beside(client_address: str) -> str:
    """Return a node's usual HTTP address."""
    port = host_and_port(client_address)[1] + HTTP_PORT_OFFSET
    return f"{client_address.rpartition(':')[0]}:{port}"


async def _first_healthy(
    endpoints: Sequence[str], timeout_s: float, tls: ssl.SSLContext | None
) -> tuple[str, str]:
    """Return an endpoint that has a leader, and its cluster's ID."""
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        for endpoint in endpoints:
            with contextlib.suppress(OSError, Unavailable):
                status = await fetch_status(endpoint, tls=tls)
                if status.healthy:
                    return endpoint, status.cluster_id
        await asyncio.sleep(0.1)
    raise Unavailable(f"no leader at {', '.join(endpoints)} within {timeout_s:g} s")


async def find_target(
    endpoints: Sequence[str],
    http: Sequence[str] = (),
    *,
    timeout: float = OPENING_TIMEOUT_S,  # noqa: ASYNC109 - spans many attempts
    tls: ssl.SSLContext | None = None,
    access_key: str | None = None,
) -> Target:
    """Return the cluster of the first endpoint that can serve. Without `http`, assume the usual ports.

    Raise Unavailable, Unreadable or LoadFailed if it cannot be measured.
    """
    endpoint, cluster_id = await _first_healthy(endpoints, timeout, tls)
    if not http:
        members = (await read_status(http_beside(endpoint), tls)).get("members", ())
        http = [http_beside(member["client_address"]) for member in members]
    statuses = {address: await read_status(address, tls) for address in http}
    nodes = {s["id"]: address for address, s in statuses.items() if s["cluster_id"] == cluster_id}
    leader = next((statuses[a] for a in nodes.values() if statuses[a]["role"] == "leader"), None)
    if leader is None or len(nodes) < len(leader["members"]):
        raise Unreadable(
            f"{', '.join(http)} do not include the leader and every other member of the cluster at {endpoint}"
        )
    if len(nodes) < 3:
        raise LoadFailed("replication is part of the cost, so it needs at least three nodes")
    if 0 < leader["table_size_max"] < leader["table_size"] + TABLE_ROOM_MIN:
        raise LoadFailed(f"the lock table has less than {TABLE_ROOM_MIN >> 20} MiB of room")
    shard, count = leader.get("shard", 0), leader.get("shard_count", 1)
    return Target(
        leader=leader["address"],
        http=list(nodes.values()),
        stem=stem_on(shard, count),
        tls=tls,
        access_key=access_key,
    )


class Probe:
    """Runs trials on one cluster."""

    def __init__(self, target: Target, load: PacedLoad) -> None:
        self._target = target
        self.load = load

    async def measure(self, trial: Trial, seconds: float) -> Sample | None:
        """Run a trial. Return None if the leader changed."""
        if trial.kind != "renewals":
            return await self._measure(self.load, trial, seconds)
        async with _connected(self._target, trial.connections, LEASE_TTL_MS) as leased:
            await leased.resize(LEASES, RATE_MAX)
            await asyncio.sleep(APPLY_LAG_S)
            sample = await self._measure(leased, trial, seconds)
            await leased.resize(0, RATE_MAX)
        await asyncio.sleep(APPLY_LAG_S)
        return sample

    async def _measure(self, load: PacedLoad, trial: Trial, seconds: float) -> Sample | None:
        read = partial(read_metrics, self._target.http, self._target.tls)
        makers = {
            "operations": load.operation,
            "keep-alives": load.keep_alive,
            "renewals": load.renewal,
        }
        before, outcome = await read(), Outcome()
        if trial.kind == "idle":
            await asyncio.sleep(seconds)
        else:
            await load.offer(
                makers[trial.kind],
                rate=trial.rate,
                seconds=seconds,
                connections=trial.connections,
                outcome=outcome,
            )
            await load.drain()
        await asyncio.sleep(APPLY_LAG_S)
        renew_requests = len(outcome.latencies) if trial.kind == "renewals" else 0
        return sample_between(
            before, await read(), connections=trial.connections, renew_requests=renew_requests
        )


def _connected(
    target: Target, connections: int, ttl_ms: int = 0
) -> contextlib.AbstractAsyncContextManager[PacedLoad]:
    return paced_load(
        target.leader,
        connections=connections,
        ttl_ms=ttl_ms,
        stem=target.stem,
        tls=target.tls,
        access_key=target.access_key,
    )


@contextlib.asynccontextmanager
async def probing(target: Target, connections: int = CONNECTIONS) -> AsyncIterator[Probe]:
    """Connect to a cluster. The probe's locks end with its sessions, even if this process is killed."""
    async with _connected(target, connections) as load:
        yield Probe(target, load)


async def calibrate(
    target: Target, *, seconds: float, rounds: int, report: Callable[[str], None]
) -> list[Sample]:
    """Run every trial `rounds` times, within `seconds` in all, and release all locks."""
    samples = []
    async with probing(target) as probe:
        await probe.load.resize(LOCKS, RATE_MAX)
        await asyncio.sleep(APPLY_LAG_S)
        for trial in TRIALS * rounds:
            report(trial.kind)
            sample = await probe.measure(trial, seconds / rounds / len(TRIALS))
            if sample is None:
                raise LoadFailed("the leader changed or a node restarted: try again")
            samples.append(sample)
        await probe.load.resize(0, RATE_MAX)
    return samples
