"""Measures the constants of `raftlock plan`, on the servers of `http-load` with one gateway.

The tier that is measured has a core to itself, and everything else shares the others. Short trials
take turns, and each is scaled by the yardstick on that core. Trials leave the core idle in between,
which slows it down, so the constants are for the best yardstick of a core that is kept busy. One trial
runs unpinned, and tells `accuracy` what sharing the cores adds. It takes about four minutes.

Failover times, and the memory of sessions, connections and leases, come from the stored results of
`failover`, `clients` and `scale`.
"""

import argparse
import asyncio
import contextlib
import json
import os
import time
from collections import defaultdict
from dataclasses import dataclass, fields, is_dataclass, replace
from pathlib import Path
from statistics import fmean
from typing import Any

import uvloop

from bench.harness.process import CpuMeter, children, rss
from bench.http_load.pool import CONNECTIONS_MAX
from bench.http_load.tiers import Tiers, running_tiers
from bench.http_load.tokens import signed
from bench.planner.http_probe import CALLERS, CLUMP, HttpProbe, HttpTrial
from bench.report.machine import machine, yardstick_ms
from bench.report.options import add_seconds, count
from bench.report.results import BenchError, write
from raftlock.loadgen import calibration
from raftlock.loadgen.calibration import TRIALS, Trial
from raftlock.loadgen.meters import read_metrics, sample_between
from raftlock.loadgen.paced import LoadFailed
from raftlock.planning.constants import Constants, HttpWork, Memory
from raftlock.planning.files import CONSTANTS, constants_toml, read_constants
from raftlock.planning.fit import Sample, best_slowdown, fit, least_squares
from raftlock.transport.tls import calling

RESULTS = Path(__file__).parents[1] / "results"
PATIENT = {"RAFTLOCK_ELECTION_MIN_MS": "2000", "RAFTLOCK_ELECTION_MAX_MS": "3000"}
"""An election would spoil the run. Heartbeats are as usual."""
PACED = HttpTrial(1_000)
# Only in clumps do requests outweigh the log entries that they cause.
ON_NODES = (*TRIALS, PACED, HttpTrial(2_000, CLUMP), HttpTrial(2_000, CLUMP, leases=2))
IN_FRONT = (HttpTrial(0), PACED, HttpTrial(500, leases=10))
ROLES: dict[str, tuple[Trial | HttpTrial, ...]] = {
    "leader": ON_NODES,
    "followers": ON_NODES,
    "gateway": (*IN_FRONT, *(HttpTrial(1_000, leases=n) for n in (1, 2)), HttpTrial(1_000, new_tokens=True)),
    "balancer": (*IN_FRONT, HttpTrial(0, handshakes=True)),
    "nothing": (PACED, PACED),
}  # fmt: skip
"""The trials by what is pinned."""
LARGE = {"leader of a large table": tuple(one for one in TRIALS if one.rate >= 10_000) * 2}


@dataclass(frozen=True)
class Slice:
    """One trial, per second."""

    yardstick_ms: float
    shard: Sample
    work: HttpWork
    gateway_cpu_us: float
    balancer_cpu_us: float

    def at(self, yardstick_ms: float) -> Slice:
        """Return it with the CPU times of a core that has this yardstick."""
        by, shard = yardstick_ms / self.yardstick_ms, self.shard
        shard = replace(shard, leader_cpu_us=shard.leader_cpu_us * by, follower_cpu_us=shard.follower_cpu_us * by)  # fmt: skip
        return Slice(yardstick_ms, shard, self.work, self.gateway_cpu_us * by, self.balancer_cpu_us * by)  # fmt: skip


type Slices = dict[str, dict[Trial | HttpTrial, list[Slice]]]


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--rounds", type=count, default=6, help="of all trials")
    add("--locks", type=count, default=400_000, help="in the large table")
    add_seconds(parser, 0.5)
    add("--write", action="store_true", help="update the constants and bench/results/capacity.json")


def run(options: argparse.Namespace) -> int:
    if len(cores := os.sched_getaffinity(0)) < 2:
        raise BenchError("it needs two cores")
    with running_tiers(PATIENT) as tiers:
        tiers.kill("gateway")
        try:
            slices, memory = uvloop.run(measure(tiers, cores, options))
        except LoadFailed as error:
            raise BenchError(str(error)) from error
    constants, sharing = calibrated(slices, memory, min(yardstick_ms() for _ in range(100)))
    text = constants_toml(constants, "python -m bench capacity --write")
    print(f"{text}\nOn shared cores, the same work took {sharing:.2f} times the CPU time.")
    if options.write:
        CONSTANTS.write_text(text, encoding="utf-8")
        options.json = options.json or str(RESULTS / "capacity.json")
    write(options, {"yardstick_ms": constants.yardstick_ms, "sharing": sharing})
    return 0


def pin(pids: list[int], cores: set[int]) -> None:
    for task in (task for pid in pids for task in Path(f"/proc/{pid}/task").glob("*")):
        with contextlib.suppress(ProcessLookupError):
            os.sched_setaffinity(int(task.name), cores)


async def measure(
    tiers: Tiers, cores: set[int], options: argparse.Namespace
) -> tuple[Slices, dict[str, float]]:
    """Run every trial in each round, and then those on a large table. Also return the HTTP tiers' memory."""
    tokens = signed(CALLERS + 200 + round(options.rounds * options.seconds * PACED.rate))
    http, pids, nodes = HttpProbe(tiers, tokens), tiers.pids(), tiers.layout.shards[0]
    target = await calibration.find_target(
        [node.client for node in nodes],
        tls=calling(str(tiers.layout.data / "node-ca.pem")),
        access_key=tokens[0].decode(),
    )
    [gateway], [balancer], leader = pids["gateways"], pids["balancer"], pids["leaders"][0]
    followers = [one.pid for one in tiers.shards[0].processes if one.pid != leader]
    alone = {"leader": [leader], "followers": followers, "gateway": children(gateway), "balancer": [balancer], "nothing": []}  # fmt: skip
    everyone = [os.getpid(), *(one for tier in pids.values() for pid in tier for one in (pid, *children(pid)))]  # fmt: skip

    memory: dict[str, float] = {"balancer": rss(balancer)}
    await (idle := http.new_pool()).open()
    memory["caller"] = (rss(balancer) - memory["balancer"]) / CONNECTIONS_MAX
    idle.close()
    # At once, because HAProxy closes a connection that waits long for its first request.
    await asyncio.gather(*(http.pool.open(1) for _ in range(CLUMP)))
    await http.verify(CALLERS // 6)
    memory["gateway"] = rss(gateway)
    await http.verify(CALLERS)
    memory["token"] = (rss(gateway) - memory["gateway"]) / (CALLERS - CALLERS // 6)

    def yardstick_on(own: set[int]) -> float:
        before = os.sched_getaffinity(0)
        os.sched_setaffinity(0, own)
        found = yardstick_ms(repeat=3)
        os.sched_setaffinity(0, before)
        return found

    async def one_slice(trial: Trial | HttpTrial, own: set[int]) -> Slice:
        await http.prepare(trial if isinstance(trial, HttpTrial) else PACED)
        front, first_ms = (CpuMeter([gateway]), CpuMeter([balancer])), yardstick_on(own)
        if isinstance(trial, Trial):
            shard, took_s = await native.measure(trial, options.seconds), 1.0
        else:
            before, began = await read_metrics(target.http, target.tls), time.perf_counter()
            with front[0], front[1]:
                await http.send(trial, options.seconds)
                await asyncio.sleep(calibration.APPLY_LAG_S)
            took_s, after = time.perf_counter() - began, await read_metrics(target.http, target.tls)
            shard = sample_between(before, after, connections=1)
            renews = http.work["request"] / (after.time_s - before.time_s) * bool(trial.leases)
            shard = shard and _on_a_link(shard, renews)
        if shard is None:
            raise BenchError("a leader changed, which distorts the costs: run it again")
        work = HttpWork(second=took_s, **http.work).scaled(1 / took_s)
        used = (meter.used_s / took_s * 1e6 for meter in front)
        return Slice((first_ms + yardstick_on(own)) / 2, shard, work, *used)

    slices: Slices = defaultdict(lambda: defaultdict(list))
    async with calibration.probing(target) as native:
        for locks, roles in ((calibration.LOCKS, ROLES), (options.locks, LARGE)):
            await native.load.resize(locks, 10 * calibration.RATE_MAX)
            for role, trials in [*roles.items()] * options.rounds:
                pinned = alone[role.split()[0]]
                own = {max(cores)} if pinned else cores
                pin(everyone, cores - own or cores)
                pin(pinned, own)
                for trial in trials:
                    slices[role][trial].append(await one_slice(trial, own))
    http.pool.close()
    pin(everyone, cores)
    return slices, memory | {"node_gateway": sum(map(rss, children(leader)))}


def _on_a_link(shard: Sample, renews: float) -> Sample:
    """Count a shard's requests as those of HTTP callers. The frames of renewals need no log entry."""
    work = replace(shard.work, operation=0, http_operation=shard.work.operation, http_renew=renews)
    if renews:
        work = replace(work, frame=0, keep_alive=work.keep_alive + work.frame)
    return replace(shard, work=work)


def mean(values: list[Any]) -> Any:
    """Return the mean of numbers, or of each field of dataclasses."""
    if not is_dataclass(first := values[0]):
        return fmean(values)
    return type(first)(**{f.name: mean([getattr(one, f.name) for one in values]) for f in fields(first)})  # type: ignore[misc]  # fmt: skip


def calibrated(
    slices: Slices, memory: dict[str, float], quiet_ms: float
) -> tuple[Constants, float]:
    """Return the constants for this yardstick, and the factor by which shared cores exceed their CPU times."""
    means = {role: [mean(each).at(quiet_ms) for each in trials.values()] for role, trials in slices.items()}  # fmt: skip
    small, large, followers = ([one.shard for one in means[role]] for role in ("leader", *LARGE, "followers"))  # fmt: skip
    known = replace(read_constants(), slowdown=best_slowdown(small + large))
    about = machine()
    source = f"the benchmark, with TLS and one vCPU for each tier ({about['cpu']}, yardstick {quiet_ms:.2g} ms)"
    last = slices["leader"][TRIALS[0]][-1].shard
    lock = (large[0].memory_bytes - last.memory_bytes) / max(1, large[0].locks - last.locks)
    scale, ways = _stored("scale") | _stored("scale-renewed"), _stored("clients")["ways"]
    renewed, tied = (scale[kind]["1000000"]["rss_bytes_per_item"] for kind in ("renewed", "locks"))
    # A leader's bytes for each client, with its session.
    session, plain, secure = (ways[way]["bytes"][0] for way in ("shared", "own", "tls"))
    sizes = {"base": last.memory_bytes - last.locks * lock, "lock": lock, "lease": renewed - tied}
    sizes |= {"session": session, "connection": plain - session, "tls": secure - plain, **memory}
    faults = _stored("failover-loaded")["systems"]["raftlock"]
    in_balancer = [(replace(s.work, link_request=0), s.balancer_cpu_us) for s in means["balancer"]]
    found = replace(
        fit(small + large, known, source),
        yardstick_ms=quiet_ms,
        failover_s=max(faults[fault]["gap_max_ms"] for fault in ("kill", "stop", "cut")) / 1_000,
        follower_cpu_us=fit(followers, known, source).follower_cpu_us,
        gateway_cpu_us=least_squares([(s.work, s.gateway_cpu_us) for s in means["gateway"]], HttpWork())[0],
        balancer_cpu_us=least_squares(in_balancer, HttpWork())[0],
        memory=Memory(**{name: max(0, size) for name, size in sizes.items()}),
    )  # fmt: skip
    [one] = means["nothing"]
    used = one.gateway_cpu_us + one.balancer_cpu_us + one.shard.leader_cpu_us + 2 * one.shard.follower_cpu_us  # fmt: skip
    expected = found.gateway_cpu_us.times(one.work) + found.balancer_cpu_us.times(one.work)
    expected += found.leader_cpu_us.times(one.shard.work) + 2 * found.follower_cpu_us.times(one.shard.work)  # fmt: skip
    return found, used / expected


def _stored(name: str) -> Any:
    return json.loads((RESULTS / f"{name}.json").read_text(encoding="utf-8"))["results"]
