"""The figures of docs/performance.md and the README, from the results of `python -m bench page`."""

from collections.abc import Iterable, Mapping

from docs.generate import table
from docs.generate._results import Result, figure, machine, read_result

PARTS = ("compare", "interfaces", "failover", "turnover", "turnover-large")
NAMES = {"raftlock": "raftlock", "etcd": "etcd", "redis": "Redis", "zookeeper": "ZooKeeper"}
RATE = "operations_per_second"
CLOSED_LOOPS = {
    "pipelined": ("Pipelined acquires and releases", RATE, " ops/s"),
    "closed_1000": ("1,000 connections", RATE, " ops/s"),
    "closed_64": ("64 connections", RATE, " ops/s"),
    "closed_1": ("One request at a time, median", "p50_ms", " ms"),
}
INTERFACES = {
    "http-512": ("HTTP acquires with JWTs, 512 connections", "/s"),
    "http": ("The same, 64 connections", "/s"),
    "tasks": ("`AsyncClient`, 200 tasks", " locks/s"),
    "threads": ("`Client`, 16 threads", " locks/s"),
    "javascript-tasks": ("JavaScript, 200 tasks", " locks/s"),
    "mutex-64": ("etcd's Go client, 64 clients", " locks/s"),
    "handover": ("Handovers of one lock among 64 `AsyncClient`s", "/s"),
    "javascript-handover": ("The same in JavaScript", "/s"),
    "command": ("`raftlock lock x -- true`", " ms"),
}
FAULTS = {"kill": "`kill -9` of the leader", "cut": "the leader is partitioned"}

type Row = tuple[str, Mapping[str, str]]
"""A label, and a cell for each system that was measured."""


def _cells(systems: Mapping[str, Result], key: str, unit: str) -> dict[str, str]:
    return {system: figure(one[key]) + unit for system, one in systems.items()}


def _table(rows: Iterable[Row], *others: str) -> str:
    systems = ("raftlock", *others)
    lines = [[label, *(cells.get(s, "not measured") for s in systems)] for label, cells in rows]
    return table(("Workload", *(NAMES[system] for system in systems)), lines)


def _closed_loops(run: Result) -> dict[str, Row]:
    return {
        name: (label, _cells(run["results"]["latency"][name], key, unit))
        for name, (label, key, unit) in CLOSED_LOOPS.items()
    }


def _interface(row: Result) -> Row:
    label, unit = INTERFACES[row["name"]]
    (_, ours), *others = row["sides"].items()
    sides = [ours, *(side for name, side in others if "etcd" in name)]
    return label, _cells(dict(zip(("raftlock", "etcd"), sides, strict=False)), row["figure"], unit)


def _http_costs(rows: Mapping[str, Result]) -> str:
    http = rows["http-512"]["sides"]["raftlock"]
    return (
        f"With 512 connections, an HTTP request takes {figure(http['gateway_us'])} µs of CPU time in the gateway and "
        f"{figure(http['leader_us'])} µs in the leader. With an `Idempotency-Key` the rate is {rows['http-keyed-512']['ratio']:.2f} times "
        f"as high. TLS with an API key gives {rows['tls-http']['ratio']:.2f} times the rate of plain HTTP on 64 connections, handshakes included."
    )


def _turnover(run: Result) -> Row:
    label = f"Pipelined, with {run['options']['locks']:,} locks held"
    return label, _cells(run["results"], RATE, " ops/s")


def _turnovers(*runs: Result) -> str:
    figures = {RATE: "", "p50_ms": " ms", "peak_mb": " MB"}
    rows = [
        [NAMES[system], f"{one['locks']:,}", *(figure(one[k]) + u for k, u in figures.items())]
        for run in runs
        for system, one in run["results"].items()
    ]
    large = runs[-1]["results"]["raftlock"]
    return (
        table(("System", "Locks held", "Ops/s", "Median", "Peak RSS of a node"), rows)
        + f"\n\nWith {large['locks']:,} locks, no event loop stalled for more than {figure(large['longest_stall_ms'])} ms."
    )


def _outages(run: Result) -> list[Row]:
    systems = run["results"]["systems"]
    return [
        (
            f"Median outage after {label}",
            _cells({s: one[fault] for s, one in systems.items()}, "gap_median_ms", " ms"),
        )
        for fault, label in FAULTS.items()
    ]


def _http_load(run: Result, with_kills: Result) -> str:
    results, failed = run["results"], with_kills["results"]["errors"]
    rows = [
        [name.title(), figure(one["rate"]), *(f"{figure(one['latency'][k])} ms" for k in ("p50_ms", "p99_ms"))]
        for name, one in results["phases"].items()
        if name != "warm-up"
    ]  # fmt: skip
    return (
        table(("Phase", "Ops/s", "Median", "p99"), rows)
        + f"\n\nThis is {results['share']:.1%} of the load for {run['options']['seconds']:g} s on {machine(run)}, with "
        f"{len(results['elections'])} elections and {sum(results['errors'].values())} failed requests. Killing a gateway and a leader "
        f"(`--kill`) cost {len(with_kills['results']['violations'])} locks, and {sum(failed.values())} of the requests failed."
    )


def _distinct(values: Iterable[str]) -> str:
    """Name each value once. A part that was repeated elsewhere must not go unnoticed."""
    return " and ".join(dict.fromkeys(values))


def _setup(runs: Mapping[str, Result]) -> str:
    compare = runs["compare"]["results"]
    peers = compare["systems"] | runs["turnover"]["results"]
    versions = [f"{NAMES[s]} {one['version'].partition(',')[0]}" for s, one in peers.items() if s != "raftlock"]  # fmt: skip
    return (
        f"All figures are of commit {_distinct(f'`{run["commit"]}`' for run in runs.values())}, on "
        f"**{_distinct(map(machine, runs.values()))}** with Python {_distinct(run['machine']['python'] for run in runs.values())}. "
        f"An fsync took {figure(compare['floor']['fdatasync_ms'])} ms and a round trip {figure(compare['floor']['round_trip_ms'])} ms. "
        f"The other systems are {', '.join(versions[:-1])} and {versions[-1]}."
    )


def _durations(runs: Mapping[str, Result]) -> str:
    compare, interfaces, failover, small, large = (runs[part]["options"] for part in PARTS)
    return (
        f"Closed loops are medians of {compare['rounds']} rounds of {compare['seconds']:g} s, and interfaces of up to {interfaces['rounds']} rounds. "
        f"The long-held load is one run of {small['seconds']:g} s, or {large['seconds']:g} s on the larger table. "
        f"Each fault is injected {failover['kills']} times."
    )


def sections() -> dict[str, str]:
    """Return the figures by section name."""
    runs = {part: read_result(f"page/{part}") for part in PARTS}
    closed = _closed_loops(runs["compare"])
    interfaces = {row["name"]: row for row in runs["interfaces"]["results"]["rows"]}
    outages = _outages(runs["failover"])
    label, large = _turnover(runs["turnover-large"])
    peak_gb = figure(runs["turnover-large"]["results"]["raftlock"]["peak_mb"] / 1e3)
    headlines = [
        closed["pipelined"],
        _turnover(runs["turnover"]),
        (label, {"raftlock": f"{large['raftlock']}, in {peak_gb} GB per node"}),
        closed["closed_1"],
        _interface(interfaces["http-512"]),
        *outages,
    ]
    return {
        "headlines": f"Measured with three nodes and the load generator sharing {machine(runs['compare'])}, "
        f"with fsync and the audit log on.\n\n{_table(headlines, 'etcd')}",
        "setup": f"{_setup(runs)} {_durations(runs)}",
        "closed-loops": _table(closed.values(), "etcd", "redis"),
        "turnover": _turnovers(runs["turnover"], runs["turnover-large"]),
        "interfaces": _table((_interface(interfaces[name]) for name in INTERFACES), "etcd")
        + f"\n\n{_http_costs(interfaces)}",
        "http-load": _http_load(read_result("http-load"), read_result("http-load-kills")),
        "failover": _table(outages, "etcd"),
    }
