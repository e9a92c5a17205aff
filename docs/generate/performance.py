"""The tables of docs/performance.md, from the result files in bench/results."""

import json
from functools import reduce
from operator import getitem
from statistics import median
from typing import Any

from bench.report.targets import TIMES, UNITS, wanted
from docs.generate import DOCS, table

RESULTS = DOCS.parent / "bench" / "results"
SYSTEMS = {"raftlock": "raftlock", "etcd": "etcd", "zookeeper": "ZooKeeper", "redis": "Redis"}
CLOSED_LOOPS = {
    "pipelined": "Pipelined",
    "closed_1000": "1,000 connections",
    "closed_64": "64 connections",
    "closed_1": "One connection",
}
TURNOVER_COLUMNS = {
    "operations_per_second": "ops/s",
    "p50_ms": "p50, ms",
    "p99_ms": "p99, ms",
    "nodes_us_per_operation": "CPU µs per operation",
    "peak_mb": "Peak RSS, MB",
    "longest_stall_ms": "Longest stall, ms",
}
FAULTS = {"kill": "`kill -9`", "stop": "SIGSTOP", "cut": "Partition"}
SCALE_ROWS = (
    ("locks", 100_000, "locks"),
    ("locks", 1_000_000, "locks"),
    ("locks", 10_000_000, "locks"),
    ("in-sessions", 1_000_000, "locks in 1,000 sessions"),
    ("renewed", 1_000_000, "leases being renewed"),
    ("waiters", 1_000_000, "waiters"),
    ("waiters-of-few", 1_000_000, "waiters for ten locks"),
    ("sessions", 100_000, "sessions"),
    ("connections", 10_000, "connections"),
)
ETCD_LOADS = {
    "mutex": "{clients} clients by Mutex: locks per second",
    "service": "The same by the Lock service",
    "mutex-contended": "{clients} clients, one lock, by Mutex: locks per second",
    "service-contended": "One lock by the Lock service",
    "failover": "A client's gap after `kill -9` of the leader, ms",
    "expiry": "{leases:,} leases that end together: seconds until all are gone",
}
WARM_UP_MINUTES = 3
"""A soak's verdict leaves these out too: the in-memory log is still growing to its size."""

type Result = dict[str, Any]


def _document(name: str) -> Result:
    document: Result = json.loads((RESULTS / f"{name}.json").read_text(encoding="utf-8"))
    return document


def _results(name: str) -> Result:
    results: Result = _document(name)["results"]
    return results


def _figure(value: float | None) -> str:
    """Round to three significant digits, or two below 100: the runs are no more precise than that."""
    if value is None:
        return "n/a"
    rounded = float(f"{value:.{3 if value >= 100 else 2}g}")
    return f"{rounded:,g}" if rounded < 100 else f"{rounded:,.0f}"


def _closed_loops() -> str:
    latency = _results("throughput")["latency"]
    systems = [system for system in SYSTEMS if system in latency["pipelined"]]
    rows = []
    for workload, label in CLOSED_LOOPS.items():
        runs = [latency[workload][system] for system in systems]
        cells = [f"{_figure(r['operations_per_second'])} ({_figure(r['p50_ms'])})" for r in runs]
        rows.append([label, *cells])
    return table(["ops/s (p50 in ms)", *map(SYSTEMS.__getitem__, systems)], rows)


def _waiting() -> str:
    results = _results("compare")
    rows = [
        [label, *(_figure(results[workload].get(system)) for system in SYSTEMS)]
        for label, workload in (
            ("64 clients, one lock: handovers per second", "contended"),
            ("From a release to the next holder, ms", "after_release_ms"),
            ("Gap after `kill -9` of the leader, ms", "failover_ms"),
        )
    ]
    return table(["Workload", *SYSTEMS.values()], rows)


def _timed_workloads() -> str:
    results = _results("compare")

    def of(workload: str, *path: str) -> str:
        rounds = results[f"{workload}_rounds"]["raftlock"]
        return _figure(median(reduce(getitem, path, one) for one in rounds))

    rows = [
        [
            "`latency --rate 67000 --seconds 60`",
            f"p50 {of('open_67000', 'p50_ms')} ms, p99 {of('open_67000', 'p99_ms')} ms",
        ],
        [
            "`renew --leases 1000000 --seconds 30`",
            f"{of('renew', 'renewals_per_second')} renewals per second, as many as 10 s leases need",
        ],
        [
            "`expiry --leases 1000000 --fill 50`",
            f"The last lease ends {of('expiry', 'last_late_ms')} ms late; other clients' p99 is "
            f"{of('expiry', 'others_meanwhile', 'p99_ms')} ms meanwhile",
        ],
    ]
    return table(["`python -m bench`", "Median of three runs"], rows)


def _failover() -> str:
    rows = []
    for label, name, system in (
        ("raftlock", "failover", "raftlock"),
        ("etcd", "failover", "etcd"),
        ("raftlock at 67,000 ops/s †", "failover-loaded", "raftlock"),
        ("raftlock with a million locks †", "failover-held", "raftlock"),
        ("The same, right after taking them †", "failover-held-at-once", "raftlock"),
    ):
        runs = map(_results(name)["systems"][system].get, FAULTS)
        cells = [
            f"{_figure(r['gap_median_ms'])} ({_figure(r['gap_max_ms'])})" if r else "not run"
            for r in runs
        ]
        rows.append([label, *cells])
    return table(["Median (longest) gap in ms", *FAULTS.values()], rows)


def _scale() -> str:
    results = _results("scale") | _results("scale-renewed")
    rows = []
    for kind, size, label in SCALE_ROWS:
        run = results[kind][str(size)]
        figures = (
            run["peak_rss_bytes"] / 1e6,
            run["rss_bytes_per_item"],
            run["longest_stall_ms"],
            run["restart_s"],
            run["catch_up_s"],
        )
        rows.append([f"{size:,} {label}", *map(_figure, figures)])
    header = ["State", "Peak RSS, MB", "Bytes each", "Longest stall, ms", "Restart, s", "Join, s"]
    return table(header, rows)


def _turnover() -> str:
    rows = []
    for label, name in (("1,000,000", "turnover-1m"), ("10,000,000", "turnover-10m")):
        figures = _results(name)["figures"]["turnover"]
        rows.append([label, *(_figure(figures[key]["here"]) for key in TURNOVER_COLUMNS)])
    return table(["Locks held", *TURNOVER_COLUMNS.values()], rows)


def _soak() -> str:
    rows = []
    for label, name in (("Half", "soak-half-load"), ("Full", "soak-full")):
        run = _results(name)
        minutes = run["samples"]
        first, last = (round(minutes[at]["rss_bytes"] / 2**20) for at in (WARM_UP_MINUTES, -1))
        operations = sum(minute["operations"] for minute in minutes)
        counts = (len(minutes), f"{operations / 1e6:.0f} million", run["elections"])
        rows.append(
            [label, *map(str, counts), str(sum(run["errors"].values())), f"{first} to {last}"]
        )
    header = ["Load", "Minutes", "Operations", "Elections", "Errors", "MiB, minute 3 to end"]
    return table(header, rows)


def _primitives() -> str:
    results = _results("primitives")
    rows = [
        [
            row["case"].capitalize(),
            _figure(row["nodes_us"]),
            f"{row['ratio']:.2f}",
            f"{row['low']:.2f} to {row['high']:.2f}",
        ]
        for row in results["costs"]
    ]
    (readers,) = results["readers"]
    return (
        f"{table(['Lock', 'CPU µs', 'Ratio', '95% interval'], rows)}\n\n"
        f"When a writer released, all {readers['let_in']:,} readers behind it held the lock within "
        f"{_figure(readers['took_ms'])} ms, and no node stalled for more than {_figure(readers['longest_stall_ms'])} ms."
    )


def _etcd_api() -> str:
    document = _document("etcd")
    options, loads = document["options"], document["results"]["loads"]
    rows = []
    for name, label in ETCD_LOADS.items():
        run = loads[name]
        cpu_us = f"{_figure(run['raftlock_us'])} / {_figure(run['other_us'])}"
        rows.append(
            [
                label.format(**options),
                _figure(run["raftlock"]),
                _figure(run["other"]),
                _figure(run["ratio"]),
                _figure(run["target"]),
                cpu_us if run["raftlock_us"] else "n/a",
            ]
        )
    header = ["Load", "raftlock", "etcd", "Ratio", "Target", "CPU µs, raftlock / etcd"]
    mutex = {s: _median_of(each) for s, each in loads["mutex"]["rounds"].items()}
    ours, idle = mutex["raftlock"], loads["idle"]
    low, high = idle["interval"]
    return (
        f"{table(header, rows)}\n\n"
        f"Of raftlock's CPU time by Mutex, the gateways take {ours['gateways_us'] / ours['servers_us']:.0%}. "
        f"The client itself takes {_figure(ours['client_us'])} µs on raftlock and {_figure(mutex['etcd']['client_us'])} µs on etcd. "
        f"Beside idle gateways, pipelined native locks run at {idle['ratio']:.2f} times their rate without "
        f"gateways (95% interval: {_figure(low)} to {_figure(high)}). "
        f"The machine's load average was {document['machine']['load_average']:.1f} at the end of this run."
    )


def _median_of(rounds: list[Result]) -> dict[str, float]:
    return {key: median(one[key] for one in rounds) for key in rounds[0] if key.endswith("_us")}


def _side(row: Result, label: str) -> str:
    return f"{_figure(row['sides'][label][row['figure']])}{UNITS[row['figure']]}"


def _paired(row: Result) -> list[str]:
    """Return a row's title, its figure, the reference with its figure, and their ratio."""
    if row["verdict"] == "failed":
        return [row["title"], "failed", "", ""]
    ours, *others = row["sides"]
    if not others:
        return [row["title"], _side(row, ours), "", ""]
    reference = f"{others[0]}: {_side(row, others[0])}"
    return [row["title"], _side(row, ours), reference, f"{row['ratio']:.2f}{TIMES}"]


def _interfaces() -> dict[str, str]:
    document = _document("interfaces")
    rows, header = document["results"]["rows"], ["What", "raftlock", "Beside", "Ratio"]
    verdicts = {"met": "met", "missed": "**missed**", "failed": "**failed**"}
    targets = [[*_paired(r), wanted(r), verdicts[r["verdict"]]] for r in rows if r["target"]]
    pairs = [_paired(row) for row in rows if row["compared"] and not row["target"]]
    calls = [row for row in rows if not row["compared"] and not row["target"]]
    ways = list(max((row.get("sides", {}) for row in calls), key=len, default={}))
    times = [
        [
            row["title"],
            *(
                _figure(row["sides"].get(way, {}).get("ms")) if "sides" in row else "failed"
                for way in ways
            ),
        ]
        for row in calls
    ]
    quick = "**These figures are of a `--quick` smoke test, and mean nothing.**\n\n"
    return {
        "interface-targets": quick * document["options"]["quick"]
        + table([*header, "Target", "Result"], targets),
        "interface-calls": table(["Median ms", *ways], times),
        "interface-pairs": table(header, pairs),
    }


def sections() -> dict[str, str]:
    """Return the tables by section name."""
    return {
        **_interfaces(),
        "throughput": _closed_loops(),
        "waiting": _waiting(),
        "timed-workloads": _timed_workloads(),
        "primitives": _primitives(),
        "etcd-api": _etcd_api(),
        "failover": _failover(),
        "scale": _scale(),
        "turnover": _turnover(),
        "soak": _soak(),
    }
