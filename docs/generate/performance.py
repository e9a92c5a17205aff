"""The figures of docs/performance.md, from the result files in bench/results."""

from collections.abc import Iterator, Sequence

from docs.generate import table
from docs.generate._results import SHORT, Result, figure, read_result

SYSTEMS = ("raftlock", "etcd")
CLOSED_LOOPS = (
    ("pipelined", "Pipelined", "operations_per_second", " ops/s"),
    ("closed_1000", "1,000 connections", "operations_per_second", " ops/s"),
    ("closed_64", "64 connections", "operations_per_second", " ops/s"),
    ("closed_1", "One request at a time, median", "p50_ms", " ms"),
)
TURNOVERS = {"turnover-1m": "a million", "turnover-10m": "ten million"}
INTERFACES = (
    ("http-512", "HTTP acquires with JWTs, 512 connections", "/s"),
    ("http", "The same, 64 connections", "/s"),
    ("tasks", "`AsyncClient`, 200 tasks", " locks/s"),
    ("threads", "`Client`, 16 threads", " locks/s"),
    ("javascript-tasks", "JavaScript, 200 tasks", " locks/s"),
    ("mutex-64", "etcd's Go client, 64 clients", " locks/s"),
    ("handover", "Handovers of one lock, 64 contenders", "/s"),
    ("command", "`raftlock lock x -- true`", " ms"),
)
FAULTS = {"kill": "`kill -9` of the leader", "cut": "the leader is partitioned"}


def _row(label: str, values: Sequence[float], unit: str, run: Result, command: str) -> list[str]:
    """Return a row from raftlock's value, and etcd's if it was measured."""
    ours, etcd, *_ = [*(figure(value) + unit for value in values), ""]
    return [label, ours, etcd, f"`{command}` ({figure(run['machine']['yardstick_ms'])} ms)"]


def _rows() -> Iterator[list[str]]:
    run = read_result("throughput")
    for workload, label, key, unit in CLOSED_LOOPS:
        systems = run["results"]["latency"][workload]
        yield _row(label, [systems[name][key] for name in SYSTEMS], unit, run, "compare")

    for name, size in TURNOVERS.items():
        run = read_result(name)
        rate = _turnover(run, "operations_per_second")
        yield _row(f"Pipelined, with {size} locks held", [rate], " ops/s", run, "turnover")

    runs = map(read_result, ("interfaces", "handover", "gateway"))
    rows = {row["name"]: (row, run) for run in runs for row in run["results"]["rows"]}
    for name, label, unit in INTERFACES:
        row, run = rows[name]
        ours, *others = row["sides"]
        sides = [ours, *(side for side in others if "etcd" in side)]
        values = [row["sides"][side][row["figure"]] for side in sides]
        yield _row(label, values, unit, run, "interfaces")

    run = read_result("failover")
    for fault, label in FAULTS.items():
        gaps = [run["results"]["systems"][name][fault]["gap_median_ms"] for name in SYSTEMS]
        yield _row(f"Median gap after {label}", gaps, " ms", run, "failover")


def _turnover(run: Result, key: str) -> float:
    """Return a figure of the working tree's side of a paired run."""
    return float(run["results"]["figures"]["turnover"][key]["here"])


def _memory() -> str:
    small, large = map(read_result, TURNOVERS)
    scale = read_result("scale")["results"] | read_result("scale-renewed")["results"]
    renewed, waiters = (scale[kind]["1000000"]["peak_rss_bytes"] for kind in ("renewed", "waiters"))
    return (
        f"Under `turnover`, a node's RSS peaked at {figure(_turnover(small, 'peak_mb'))} MB with a million locks, and at "
        f"{figure(_turnover(large, 'peak_mb'))} MB with ten million. At that size, its event loop stalled for at most "
        f"{figure(_turnover(large, 'longest_stall_ms'))} ms, and a killed follower caught up in {figure(_turnover(large, 'restart_s'))} s. "
        f"In `scale`, which has short names, a million leases that were being renewed took {figure(renewed / 1e6)} MB, "
        f"and a million waiters {figure(waiters / 1e6)} MB."
    )


def sections() -> dict[str, str]:
    """Return the figures by section name."""
    header = ("Workload", "raftlock", "etcd 3.5", "Benchmark (yardstick)")
    is_quick = read_result("interfaces")["options"]["quick"]
    return {"figures": SHORT * is_quick + table(header, _rows()), "memory": _memory()}
