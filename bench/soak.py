"""`python -m bench soak`: hours at half load, with churn, and whether memory, descriptors and latency stay flat.

Each minute is one line of a file: an open loop at a steady rate over new connections and sessions, whose last locks are
left to expire. A run goes on where the file ends, on a new cluster, so evidence grows over several runs; memory is
judged within a run, since each begins with an empty node. With --full the load is all that the cluster takes: nothing fails,
so every election is a false one.

Without a --rate, half load is measured first, on a cluster of its own: half of the highest rate of this load that it carries.

Leases last 10 s, so what a node kept of them until their deadlines would not show. With --long-leases they last a day, the last
ones are released too, and one short lease is held throughout: its timer is ahead of all that the others may leave.

A shared machine may itself become slower in half an hour. So each minute says how fast its processor and its disk were.
With --twin the same load goes every few minutes in short turns to the cluster and to a new one: a cluster that ages falls
behind that one more and more, and a slower machine hits both. Those turns leave locks and sessions behind, and so cost memory.

Much of a small node's memory is its log, whose length goes by the size of the last snapshot (`log_size_due`). So each minute
names the largest snapshot so far, and a small --snapshot-log-size takes that cause of growth away.
With --heap each minute also says what the nodes have in use, which tells a leak from what an allocator keeps. It is no part of the verdict.
"""

import argparse
import asyncio
import itertools
import json
import statistics
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import uvloop

from bench import heap
from bench.arithmetic import latency_summary, mean_ratio, slope
from bench.cluster import OwnCluster, longest_stall_ms, own_cluster
from bench.logged import logged
from bench.open_loop import OpenTally, open_loop
from bench.process import CpuMeter, anonymous, descriptors, has_ended, statuses
from bench.report import (
    NoResult,
    Ticks,
    add_common,
    commit,
    count,
    machine,
    machine_line,
    positive,
    table,
    write,
    yardstick_ms,
)
from bench.rounds import interleaved
from bench.throughput import WORKLOADS
from raftlock.client import Client
from raftlock.client.load import LEASE_TTL_MS, Tally, find_leader, run_load
from raftlock_wire.limits import TTL_MS_MAX

HELP = "hours at half load with churn: are memory, descriptors and latency flat?"
HALF = "half"
"""The rate, until it is measured."""
RAMP_FIRST = 10_000
RAMP_FACTOR = 1.2
RAMP_SECONDS = LEASE_TTL_MS / 1_000 + 2
"""Of each step. The last leases of the step before expire in it, as those of a minute do in the next."""
WARM_UP_MINUTES = 3
"""A node's first minutes fill its log, its audit and its allocator."""
GROWTHS_MAX = {
    "rss_bytes": 0.02,
    # The leader is the largest node: a leak of the followers would hide below it.
    "smallest_rss_bytes": 0.02,
    # Of about 134 in all: 0.6 an hour, or 2 % of an idle node's.
    "descriptors": 0.0045,
    # A busy machine moves these.
    "p50_ms": 0.25,
    "p99_ms": 0.25,
}
"""Growth over an hour, as a share of the mean, that counts as flat."""
LATENCIES_MAX = 100_000
LOOKS_A_MINUTE = 60
SYNC = "raftlock_wal_sync_duration_seconds"
TWIN_EVERY_MINUTES = 3
TWIN_WARM_UP_ROUNDS = 4
"""They last longer than a lease, and do not count: a new cluster has nothing to expire yet, and its start keeps the disk busy."""
TWIN_ROUNDS = 6
TURNS_A_MINUTE = 40
OF_TWIN = ("p50_ms", "nodes_us_per_operation")


async def load(leader: str, options: argparse.Namespace, seconds: float) -> Tally | OpenTally:
    """Offer an open loop at the options' rate; without one, the closed loop of `throughput pipelined`."""
    if options.rate is None:
        connections, depth = WORKLOADS["pipelined"]
        done, _ = await run_load(
            leader, connections=connections, depth=depth, seconds=seconds, warmup=0
        )
        return done
    tally = OpenTally()
    await open_loop(
        leader,
        rate=options.rate,
        connections=options.connections,
        seconds=seconds,
        tally=tally,
        ttl_ms=TTL_MS_MAX if options.long_leases else LEASE_TTL_MS,
    )
    return tally


@contextmanager
def soaked_cluster(options: argparse.Namespace) -> Iterator[OwnCluster]:
    """Start a cluster as the options want it. With --long-leases, hold the short one for as long as it runs."""
    size = options.snapshot_log_size
    settings = {"RAFTLOCK_SNAPSHOT_LOG_SIZE": str(size)} if size else {}
    with own_cluster(settings, count_heaps=options.heap) as cluster:
        if options.long_leases:
            with Client(cluster.endpoints) as client, client.lock("soak:short", ttl=30):
                yield cluster
        else:
            yield cluster


def carries(cluster: OwnCluster, options: argparse.Namespace, rate: int) -> bool:
    """Return whether the cluster answers all of the load at this rate, and is never a second behind: the slots hold that much."""
    leader = uvloop.run(find_leader(cluster.endpoints))
    step = argparse.Namespace(**vars(options) | {"rate": rate})
    tally = uvloop.run(load(leader, step, RAMP_SECONDS))
    assert isinstance(tally, OpenTally)
    carried = not (tally.backlog_max or tally.statuses)
    print(f"{rate:,} op/s: {'carried' if carried else 'too much'}", flush=True)
    return carried


def half_load(carried: Callable[[int], bool]) -> int:
    """Return half of the highest rate that is `carried`, on the way up. Raise NoResult if there is none."""
    rates = (round(RAMP_FIRST * RAMP_FACTOR**step) for step in itertools.count())
    # A machine that stands still for a second fails any rate, so it takes two failures to end the ramp.
    most = max(itertools.takewhile(lambda rate: carried(rate) or carried(rate), rates), default=0)
    if not most:
        raise NoResult(f"the cluster does not carry {RAMP_FIRST:,} op/s: name a lower --rate")
    return most // 2


async def footprint(pids: list[int], seconds: float) -> dict[str, int]:
    """Watch the nodes for so long. Return the median memory of the largest and smallest, and the sum of each one's usual descriptors.

    A single look says whether a snapshot happens to be under way, and the fewest whether any look fell between two segments.
    So the lower quartile counts. What has leaked is there at every look.
    """
    memory, opened = [], []
    for _ in range(LOOKS_A_MINUTE):
        await asyncio.sleep(seconds / (LOOKS_A_MINUTE + 1))
        memory.append(list(map(anonymous, pids)))
        opened.append(list(map(descriptors, pids)))
    return {
        "rss_bytes": statistics.median_low(map(max, memory)),
        "smallest_rss_bytes": statistics.median_low(map(min, memory)),
        "descriptors": sum(sorted(of)[len(of) // 4] for of in zip(*opened, strict=True)),
    }


async def mean_yardstick_ms(seconds: float) -> float:
    """Time the yardstick now and then for so long, and return the mean. A shared processor changes its speed within seconds."""
    times = []
    for _ in range(LOOKS_A_MINUTE):
        await asyncio.sleep(seconds / (LOOKS_A_MINUTE + 1))
        # Only once: the load waits meanwhile.
        times.append(yardstick_ms(repeat=1))
    return round(statistics.fmean(times), 2)


async def in_use(heaps: heap.Heaps | None, pids: list[int], seconds: float) -> dict[str, Any]:
    """Ask the nodes for so long. Return the least that each had as "heaps", in the order of `pids`."""
    if heaps is None:
        return {}
    for _ in range(LOOKS_A_MINUTE):
        heaps.ask(pids)
        await asyncio.sleep(seconds / (LOOKS_A_MINUTE + 1))
    return {"heaps": list(map(heaps.least, pids))}


def mean_sync_ms(before: dict[str, float], after: dict[str, float]) -> float | None:
    """Return how long a write of a node's log took between two readings of its metrics; None: there was none."""
    took_s, syncs = (after[key] - before[key] for key in (f"{SYNC}_sum", f"{SYNC}_count"))
    return round(took_s / syncs * 1e3, 3) if syncs else None


async def minute(cluster: OwnCluster, options: argparse.Namespace, number: int) -> dict[str, Any]:
    """Run one minute's load on new connections, and look at the nodes during and after it, the leader first."""
    seconds = options.minute_seconds
    leader = await find_leader(cluster.endpoints)
    nodes = await statuses(cluster.endpoints)
    pids = [nodes[endpoint].pid for endpoint in sorted(nodes, key=lambda one: one != leader)]
    began, ticks, before, meter = time.time(), Ticks.now(), cluster.metrics(leader), CpuMeter(pids)
    with meter:
        tally, taken, used, yardstick = await asyncio.gather(
            load(leader, options, seconds),
            footprint(pids, seconds),
            in_use(cluster.heaps, pids, seconds),
            mean_yardstick_ms(seconds),
        )
    nodes = await statuses(cluster.endpoints)
    # A sample: the nodes would rest for seconds while millions are looked at.
    latency = latency_summary(tally.latencies[:: 1 + len(tally.latencies) // LATENCIES_MAX])
    return {
        "minute": number,
        "began": round(began),
        "operations": len(tally.latencies),
        "rate": options.rate,
        "seconds": seconds,
        "p50_ms": latency["p50_ms"],
        "p99_ms": latency["p99_ms"],
        "max_ms": round(max(tally.latencies, default=0) * 1e3, 3),
        "yardstick_ms": yardstick,
        "steal": Ticks.now().steal_since(ticks),
        "sync_ms": mean_sync_ms(before, cluster.metrics(leader)),
        "nodes_us_per_operation": round(meter.used_s * 1e6 / max(1, len(tally.latencies)), 3),
        **taken,
        **used,
        "largest_snapshot_bytes": cluster.largest_snapshot(),
        "locks": max(node.locks for node in nodes.values()),
        "sessions": max(node.sessions for node in nodes.values()),
        "term": max(node.term for node in nodes.values()),
        "longest_stall_ms": longest_stall_ms(cluster.endpoints),
        "errors": tally.statuses,
    }


async def turn(
    cluster: OwnCluster, options: argparse.Namespace, errors: Counter[str]
) -> dict[str, float]:
    """Load a cluster for a short while, and return the figures OF_TWIN. Add what was refused to `errors`."""
    leader = await find_leader(cluster.endpoints)
    pids = [node.pid for node in (await statuses(cluster.endpoints)).values()]
    seconds, meter = options.minute_seconds / TURNS_A_MINUTE, CpuMeter(pids)
    with meter:
        tally = await load(leader, options, seconds)
    errors.update(tally.statuses)
    return {
        "p50_ms": latency_summary(tally.latencies)["p50_ms"],
        "nodes_us_per_operation": meter.used_s * 1e6 / max(1, len(tally.latencies)),
    }


def beside_new(
    cluster: OwnCluster, options: argparse.Namespace, errors: Counter[str]
) -> dict[str, dict[str, float]]:
    """Return the medians of a cluster's last turns, as "old", and of those of one that is started for that, as "new"."""
    turns = {side: deque[dict[str, float]](maxlen=TWIN_ROUNDS) for side in ("old", "new")}
    with soaked_cluster(options) as new:
        sides = [("old", cluster), ("new", new)]
        for order in interleaved(sides, TWIN_WARM_UP_ROUNDS + TWIN_ROUNDS):
            for side, loaded in order:
                turns[side].append(uvloop.run(turn(loaded, options, errors)))
    return {
        side: {key: round(statistics.median(one[key] for one in seen), 3) for key in OF_TWIN}
        for side, seen in turns.items()
    }


def ageing(samples: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the old cluster's figures over a new one's, with an interval of 95 %: in the younger half of the looks, and in the older."""
    looks = [one for one in samples if "twins" in one]
    looks.sort(key=lambda one: one["minute_of_run"])
    if len(looks) < 2:
        return []
    rows = []
    for key in OF_TWIN:
        for half in looks[: len(looks) // 2], looks[len(looks) // 2 :]:
            pairs = [(one["twins"]["old"][key], one["twins"]["new"][key]) for one in half]
            ratios = [old / new for old, new in pairs if old and new]
            ratio, low, high = mean_ratio(ratios) if ratios else (None, None, None)
            ages = f"{half[0]['minute_of_run'] + 1} to {half[-1]['minute_of_run'] + 1}"
            rows.append({"what": key, "minutes": ages, "ratio": ratio, "low": low, "high": high})
    return rows


def heap_rows(samples: list[dict[str, Any]]) -> list[tuple[str | int, ...]]:
    """Return the median of each figure of each node's heap in each quarter of the last run; none if that is too short."""
    last = [one for one in samples if one["run"] == samples[-1]["run"] and "heaps" in one]
    settled = [one["heaps"] for one in last[WARM_UP_MINUTES:]]
    if len(settled) < 4:
        return []
    quarters = [settled[len(settled) * n // 4 : len(settled) * (n + 1) // 4] for n in range(4)]
    return [
        (
            figure,
            role,
            *(statistics.median_low(one[at][figure] for one in part) for part in quarters),
        )
        for figure in heap.FIGURES
        for at, role in enumerate(("leader", "follower", "follower"))
    ]


def judge(samples: list[dict[str, Any]]) -> dict[str, dict[str, Any]]:
    """Return, for each thing that must be flat, its growth in an hour as a share of its mean, and whether it is flat.

    Each run's first minutes are left out. Memory is compared within runs: the mean of their slopes counts.
    """
    runs: dict[int, list[dict[str, Any]]] = {}
    for sample in samples:
        runs.setdefault(sample["run"], []).append(sample)
    settled = [run[WARM_UP_MINUTES:] for run in runs.values() if len(run) >= WARM_UP_MINUTES + 3]
    found: dict[str, dict[str, Any]] = {}
    for key, most in GROWTHS_MAX.items():
        growths, weights = [], []
        for run in settled:
            values = [float(one[key]) for one in run]
            mean = sum(values) / len(values)
            hours = [one["minute_of_run"] * one["seconds"] / 3_600 for one in run]
            growths.append(slope(hours, values) / mean if mean else 0.0)
            weights.append(len(run))
        if not growths:
            found[key] = {"growth_per_hour": None, "flat": None}
            continue
        growth = sum(g * w for g, w in zip(growths, weights, strict=True)) / sum(weights)
        found[key] = {"growth_per_hour": round(growth, 4), "flat": growth <= most}
    return found


def verdict(judged: dict[str, dict[str, Any]]) -> str:
    """Return the judgement in words."""
    if any(one["flat"] is None for one in judged.values()):
        return f"too short to judge: a run needs more than {WARM_UP_MINUTES + 2} minutes"
    growing = [key for key, one in judged.items() if not one["flat"]]
    return f"grows: {', '.join(growing)}" if growing else "flat"


def conditions(options: argparse.Namespace) -> dict[str, Any]:
    """Return what all minutes of a file must share, since the result names it once."""
    about = machine()
    shared = ("long_leases", "minute_seconds", "connections", "twin", "heap", "snapshot_log_size")
    given = {"rate": options.rate or "full"} | {name: getattr(options, name) for name in shared}
    return {**given, "commit": commit(), "build": about["build"], "cpu": about["cpu"]}


def recorded(file: Path, under: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the minutes that a file holds; a last line that was cut off is none. Raise NoResult unless all have these `conditions`."""
    if not file.exists() and file.parent.is_dir():
        return []
    samples, advice = [], "name another file with --samples"
    try:
        *lines, _ = file.read_bytes().split(b"\n")
    except OSError as error:
        raise NoResult(f"{file}: {error.strerror}: {advice}") from error
    for number, line in enumerate(lines, 1):
        try:
            sample = json.loads(line)
        except ValueError:
            sample = None
        if isinstance(sample, dict) and "failed" in sample:
            raise NoResult(f"{file}:{number}: this soak has failed, {sample['failed']}\n{advice}")
        if not (isinstance(sample, dict) and sample.keys() >= {"under", *GROWTHS_MAX}):
            raise NoResult(f"{file}:{number} is no minute of this version's soak: {advice}")
        for name, now in under.items():
            if (then := sample["under"].get(name)) != now:
                raise NoResult(
                    f"{file}:{number} was measured with {name} {then}, not {now}: {advice}"
                )
        samples.append(sample)
    return samples


def append(file: Path, line: dict[str, Any]) -> None:
    """Add a line to a soak's file."""
    with file.open("a") as lines:
        lines.write(json.dumps(line) + "\n")


def all_still_run(cluster: OwnCluster, pids: list[int], file: Path) -> None:
    """Raise NoResult if one of these nodes has ended, and end the file so. It is started again, and its new memory would hide a leak."""
    if ended := list(filter(has_ended, pids)):
        said = "".join(f"\n{json.dumps(one)}" for one in logged(cluster.folder, ["failed"]))
        why = f"a node has ended (process {ended[0]}): {said or 'none logged a failure'}"
        append(file, {"failed": why})
        raise NoResult(why)


def add(
    cluster: OwnCluster, file: Path, options: argparse.Namespace, under: dict[str, Any]
) -> None:
    """Add minutes to the file until it has as many as are asked for. Raise NoResult if a node ends."""
    before = recorded(file, under)
    run_number = max((one["run"] for one in before), default=0) + 1
    file.write_text("".join(json.dumps(one) + "\n" for one in before))
    nodes = uvloop.run(statuses(cluster.endpoints)).values()
    term, pids = max(node.term for node in nodes), [node.pid for node in nodes]
    for of_run, number in enumerate(range(len(before), options.minutes)):
        try:
            sample = uvloop.run(minute(cluster, options, number))
        except OSError:
            all_still_run(cluster, pids, file)
            raise
        all_still_run(cluster, pids, file)
        if options.twin and (of_run + 1) % TWIN_EVERY_MINUTES == 0:
            errors = Counter[str](sample["errors"])
            sample |= {"twins": beside_new(cluster, options, errors), "errors": errors}
        sample |= {"run": run_number, "minute_of_run": of_run, "elections": sample["term"] - term}
        if sample["elections"]:
            sample["said_of_leaders"] = cluster.said_of_leaders()
        term = sample["term"]
        append(file, {**sample, "under": under})
        print(
            f"minute {number}: p50 {sample['p50_ms']:,.1f} ms, p99 {sample['p99_ms']:,.1f} ms, "
            f"{sample['rss_bytes'] >> 20} MiB, {sample['descriptors']} descriptors, errors {dict(sample['errors']) or 'none'}",
            flush=True,
        )


def run(options: argparse.Namespace) -> int:
    """Soak, judge, print, write JSON. Return 1 if something grows, was refused or a leader was lost, 2 if it is too short to say."""
    if options.long_leases and options.rate is None:
        raise NoResult(
            "--long-leases does not go with --full, which does not release its last locks"
        )
    if options.heap and not heap.COUNTABLE:
        raise NoResult("--heap needs mallinfo2, of glibc 2.33 or later")
    file, under = Path(options.samples), conditions(options)
    if known := recorded(file, under):
        print(f"{len(known)} minutes are taken from {file}, and not measured again", flush=True)
        options.rate = known[0]["rate"]
    elif options.rate == HALF:
        with soaked_cluster(options) as cluster:
            options.rate = half_load(partial(carries, cluster, options))
        print(f"half load is {options.rate:,} op/s", flush=True)
    if len(known) < options.minutes:
        with soaked_cluster(options) as cluster:
            add(cluster, file, options, under)
    samples = recorded(file, under)
    judged = judge(samples)
    said = verdict(judged)
    rows = [
        (
            key,
            samples[0][key],
            samples[-1][key],
            one["growth_per_hour"],
            {True: "yes", False: "no"}.get(one["flat"]),
        )
        for key, one in judged.items()
    ]
    errors = dict(sum((Counter(sample["errors"]) for sample in samples), Counter[str]()))
    elections = sum(sample.get("elections", 0) for sample in samples)
    print(table(("what", "first", "last", "growth an hour", "flat"), rows))
    if used := heap_rows(samples):
        print(table(("least of a minute", "of", "first quarter", "second", "third", "last"), used))
    aged = ageing(samples)
    if aged:
        heads = ("what", "minutes old", "x a new cluster's", "95 %: from", "to")
        print(table(heads, [tuple(row.values()) for row in aged]))
    print(
        f"{said}; {len(samples)} minutes in {samples[-1]['run']} runs, {elections} elections, errors {errors or 'none'}; {machine_line()}"
    )
    results = {"rate": options.rate, "verdict": said, "judged": judged, "errors": errors}
    write(options, {**results, "ageing": aged, "elections": elections, "samples": samples})
    if any(one["flat"] is None for one in judged.values()):
        return 2
    return 0 if said == "flat" and not errors and not elections else 1


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    add_common(parser, endpoints=False)
    parser.add_argument("--minutes", type=count, default=30, help="in all, those in the file included; memory may rise for the first ten, and a short run then fails (default: 30)")  # fmt: skip
    parser.add_argument("--minute-seconds", type=positive, default=60.0, metavar="S", help="of load in each (default: 60)")  # fmt: skip
    parser.add_argument("--rate", type=lambda text: text if text == HALF else positive(text), default=HALF, help="operations a second (default: half of what the machine carries; to find that takes minutes)")  # fmt: skip
    parser.add_argument("--full", dest="rate", action="store_const", const=None, help="as much as the cluster takes, 8 x 256 in flight")  # fmt: skip
    parser.add_argument("--long-leases", action="store_true", help="of a day instead of 10 s, released as soon; not with --full")  # fmt: skip
    parser.add_argument("--twin", action="store_true", help=f"every {TWIN_EVERY_MINUTES} minutes, short turns beside a new cluster; they cost memory")  # fmt: skip
    parser.add_argument("--heap", action="store_true", help="also count what each node has allocated and not freed, once a second")  # fmt: skip
    parser.add_argument("--connections", type=count, default=50, help="new ones each minute (default: 50)")  # fmt: skip
    parser.add_argument("--snapshot-log-size", type=count, metavar="BYTES", help="of log between snapshots at most (default: a node's)")  # fmt: skip
    parser.add_argument("--samples", default="soak.jsonl", metavar="FILE", help="a line a minute; a run goes on where it ends (default: soak.jsonl)")  # fmt: skip
