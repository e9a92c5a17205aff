"""Calibrates `raftlock plan`, and checks it against three loads that it was not calibrated on.

Two clusters are loaded in turn, so that changes in the machine's speed hit both. The first has a
small table, and repeats the trials of `raftlock plan --calibrate` throughout. The second has a table
that grows in four stages. One stage measures what a large table costs, and the others are the checks.
Each check is planned from its rate, locks and clients alone, with the trials of the same minutes.
The target is an error of at most 25%. The constants that are written come from all trials.

Failover times, and the memory of sessions, connections and leases, come from the stored results of
`failover`, `clients` and `scale`.
"""

import argparse
import asyncio
import json
import math
import time
from collections import defaultdict
from dataclasses import asdict, astuple, fields, replace
from pathlib import Path
from statistics import fmean, linear_regression
from typing import Any, NamedTuple

import uvloop

from bench.harness.cluster import LocalCluster, local_cluster
from bench.harness.timeouts import within
from bench.report.machine import machine, machine_line
from bench.report.options import add_seconds, positive
from bench.report.results import BenchError, write
from bench.report.table import table
from raftlock.loadgen.calibration import LOCKS, TRIALS, Probe, Trial, find_target, probing
from raftlock.loadgen.connection import SESSION_TTL_MS
from raftlock.loadgen.paced import LoadFailed
from raftlock.planning.audit import batch_at
from raftlock.planning.constants import Constants, Memory, Work
from raftlock.planning.files import CONSTANTS, constants_toml, read_audit_sizes, read_constants
from raftlock.planning.fit import Sample, best_slowdown, fit
from raftlock.planning.usage import ShardLoad, usage

RESULTS = Path(__file__).parents[1] / "results"
TARGET = 0.25
FILL_RATE = 200_000
PATIENT = {"RAFTLOCK_ELECTION_MIN_MS": "2000", "RAFTLOCK_ELECTION_MAX_MS": "3000"}
"""Six nodes compete for the cores, and an election would spoil the run. Heartbeats are as usual."""
FILL_S_MAX = 180.0
FIGURES = {
    "leader_cpu_us": "Leader's CPU µs per operation",
    "follower_cpu_us": "Follower's CPU µs per operation",
    "memory_mb": "Leader's memory, MB",
    "client_bytes": "Client bytes per operation",
    "peer_bytes": "Bytes per operation and follower",
    "wal_bytes": "WAL bytes per operation",
    "audit_bytes": "Audit bytes per operation",
}


class Stage(NamedTuple):
    """A size of the second cluster's table, and the loads that it gets."""

    locks: int
    trials: tuple[Trial, ...]


LARGE_TABLE = Stage(500_000, tuple(one for one in TRIALS if one.kind == "operations"))
CHECKS = (
    Stage(50_000, (Trial("operations", 1_500, 30),) * len(TRIALS)),
    Stage(200_000, (Trial("operations", 5_000, 1_000),) * len(TRIALS)),
    Stage(1_000_000, (Trial("operations", 10_000, 2),) * len(TRIALS)),
)
STAGES = sorted((LARGE_TABLE, *CHECKS))


class Found(NamedTuple):
    """The means of one stage, with a sample for each trial."""

    small: list[Sample]
    large: list[Sample]
    audit_bytes: float
    """Per operation, on the second cluster."""


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add(
        "--minutes",
        type=positive,
        default=6.25,
        help="for the whole run; each stage has at least one round",
    )
    add("--scale", type=positive, default=1.0, help="multiplies the sizes of the large tables")
    add_seconds(parser, 1.5)
    add("--write", action="store_true", help="update the constants and bench/results/capacity.json")


def run(options: argparse.Namespace) -> int:
    deadline = time.monotonic() + options.minutes * 60
    with local_cluster(PATIENT) as small, local_cluster(PATIENT) as large:
        try:
            found = uvloop.run(measure(small, large, options, deadline))
        except LoadFailed as error:
            raise BenchError(str(error)) from error
    constants = calibrated(found)
    checks = [check(stage.trials[0], found[stage], constants) for stage in CHECKS]
    print(table(*rows_of(checks)))
    print(
        f"{summary(checks)}\n{machine_line('6 nodes, fsync on, load generator on the same machine')}"
    )
    if options.write:
        text = constants_toml(constants, "python -m bench capacity --write")
        CONSTANTS.write_text(text, encoding="utf-8")
        options.json = options.json or str(RESULTS / "capacity.json")
    samples = [asdict(one) for each in found.values() for one in (*each.small, *each.large)]
    write(options, {"checks": checks, "samples": samples})
    return 0


async def measure(
    small: LocalCluster, large: LocalCluster, options: argparse.Namespace, deadline: float
) -> dict[Stage, Found]:
    connections = max(trial.connections for stage in STAGES for trial in stage.trials)
    found = {}
    async with (
        probing(await find_target(small.endpoints)) as first,
        probing(await find_target(large.endpoints), connections) as second,
    ):
        await first.load.resize(LOCKS, FILL_RATE)
        for done, stage in enumerate(STAGES):
            locks, began = round(stage.locks * options.scale), time.monotonic()
            added = max(1, locks - len(second.load.tokens))
            async with within(FILL_S_MAX, f"{locks:,} locks: this machine needs a lower --scale"):
                await second.load.resize(locks, FILL_RATE)
            now = time.monotonic()
            fills_left_s = (now - began) / added * (STAGES[-1].locks * options.scale - locks)
            until = now + (deadline - now - fills_left_s) / (len(STAGES) - done)
            await asyncio.sleep(options.seconds)
            size, count = audit_size(large), operation_count(large)
            means = await rounds({first: TRIALS, second: stage.trials}, options.seconds, until)
            audit_bytes = (audit_size(large) - size) / (operation_count(large) - count)
            found[stage] = Found(means[first], means[second], audit_bytes)
    return found


async def rounds(
    trials: dict[Probe, tuple[Trial, ...]], seconds: float, until: float
) -> dict[Probe, list[Sample]]:
    """Alternate between the clusters, for as many rounds as fit. Return the mean of each trial."""
    samples: dict[Probe, dict[Trial, list[Sample]]] = {probe: defaultdict(list) for probe in trials}
    round_s = 0.0
    while not round_s or time.monotonic() + round_s < until:
        began = time.monotonic()
        for step in range(len(TRIALS)):
            for probe, each in trials.items():
                for trial in each[step : step + 1]:
                    sample = await probe.measure(trial, seconds)
                    if sample is None:
                        raise BenchError("a leader changed, which distorts the costs: run it again")
                    samples[probe][trial].append(sample)
        round_s = time.monotonic() - began
    return {probe: list(map(mean, each.values())) for probe, each in samples.items()}


def audit_size(cluster: LocalCluster) -> int:
    return sum(file.stat().st_size for file in cluster.folder.glob("node-1/audit/audit-*"))


def operation_count(cluster: LocalCluster) -> float:
    return cluster.metrics(cluster.endpoints[0])["raftlock_audit_commands_total"]


def mean(samples: list[Sample]) -> Sample:
    """Return the mean of one load's rounds, with the memory of the last."""
    works = zip(*(astuple(one.work) for one in samples), strict=True)
    work = Work(**{f.name: fmean(each) for f, each in zip(fields(Work), works, strict=True)})
    rates: dict[str, Any] = {
        f.name: fmean(getattr(one, f.name) for one in samples)
        for f in fields(Sample)
        if f.name not in ("work", "nodes", "memory_bytes")
    }
    return replace(samples[-1], work=work, **rates)


def calibrated(found: dict[Stage, Found]) -> Constants:
    """Return all constants, from the calibration's samples and the other benchmarks' results."""
    scale = _stored("scale") | _stored("scale-renewed")

    def each(kind: str, size: int) -> float:
        return float(scale[kind][str(size)]["rss_bytes_per_item"])

    paired = [*found[LARGE_TABLE].small, *found[LARGE_TABLE].large]
    samples = [one for each in found.values() for one in each.small] + found[LARGE_TABLE].large
    line = linear_regression([s.locks for s in paired], [s.memory_bytes for s in paired])
    ways = _stored("clients")["ways"]
    # A leader's bytes for each client, with its session.
    session, plain, secure = (max(0, ways[way]["bytes"][0]) for way in ("shared", "own", "tls"))
    faults = _stored("failover-loaded")["systems"]["raftlock"]
    known = replace(
        read_constants(),
        slowdown=best_slowdown(paired),
        failover_s=max(faults[fault]["gap_max_ms"] for fault in ("kill", "stop", "cut")) / 1_000,
        memory=Memory(
            base=max(0.0, line.intercept),
            lock=max(0.0, line.slope),
            lease=each("renewed", 1_000_000) - each("locks", 1_000_000),
            session=session,
            connection=max(0, plain - session),
            tls=max(0, secure - plain),
        ),
    )
    about = machine()
    return fit(samples, known, f"the benchmark, on {about['cores']} shared vCPUs ({about['cpu']})")


def _stored(name: str) -> Any:
    return json.loads((RESULTS / f"{name}.json").read_text(encoding="utf-8"))["results"]


def check(trial: Trial, stage: Found, constants: Constants) -> dict[str, Any]:
    """Return each figure of one load as [planned, measured]."""
    [found] = stage.large
    rate = found.work.operation
    load = ShardLoad(
        rate=rate,
        locks=found.locks,
        clients=trial.connections,
        session_ttl_s=SESSION_TTL_MS / 1_000,
        tls=False,
    )
    planned = usage(load, fit(stage.small, constants, ""))
    pairs = {
        "leader_cpu_us": (planned.leader_cores * 1e6 / rate, found.leader_cpu_us / rate),
        "follower_cpu_us": (planned.follower_cores * 1e6 / rate, found.follower_cpu_us / rate),
        "memory_mb": (planned.memory_bytes / 1e6, found.memory_bytes / 1e6),
        "client_bytes": (planned.client_bytes / rate, found.client_bytes / rate),
        "peer_bytes": (planned.peer_bytes / rate, found.peer_bytes / rate),
        "wal_bytes": (planned.wal_bytes / rate, found.wal_bytes / rate),
        "audit_bytes": (
            batch_at(rate, read_audit_sizes(), planned.entries).node_bytes,
            stage.audit_bytes,
        ),
    }
    return {
        "rate": round(rate),
        "locks": round(found.locks, -2),
        "clients": trial.connections,
        "figures": {name: [round(value, 1) for value in pair] for name, pair in pairs.items()},
    }


def rows_of(checks: list[dict[str, Any]]) -> tuple[list[str], list[list[str]]]:
    """Return the heads and rows of the table, with a column for each load."""
    heads = ["Planned / measured"] + [
        f"{one['rate']:,} ops/s, {one['locks']:,.0f} locks, {one['clients']:,} clients"
        for one in checks
    ]
    rows = [
        [label, *(compared(*one["figures"][name]) for one in checks)]
        for name, label in FIGURES.items()
    ]
    return heads, rows


def _error(planned: float, measured: float) -> float:
    # A very short run may see no audit bytes.
    return planned / measured - 1 if measured else math.inf


def compared(planned: float, measured: float) -> str:
    error = _error(planned, measured)
    return f"{planned:.0f} / {measured:.0f} ({error:+.0%}{', missed' * (abs(error) > TARGET)})"


def summary(checks: list[dict[str, Any]]) -> str:
    errors = [abs(_error(*pair)) for one in checks for pair in one["figures"].values()]
    met = sum(error <= TARGET for error in errors)
    return f"{met} of {len(errors)} figures are within the target of {TARGET:.0%}, and the largest error is {max(errors):.0%}."
