"""The tables of docs/clients.md and docs/regions.md, from the result files in bench/results."""

from docs.generate import table
from docs.generate.performance import Result, _document, _figure

WAYS = {
    "own": "Its own connection, to the leader",
    "tls": "The same with TLS",
    "forwarded": "Its own connection, to a follower",
    "shared": "A session on a shared connection",
}
FAILOVERS = {
    "connections": "connections on three nodes",
    "sessions": "sessions on shared connections",
}
CLIENTS = 2_000_000
SESSION_TTLS_S = (10, 60, 300)
LOADS = {"closed_1000": "1,000 connections", "pipelined": "8 connections with 256 requests each"}


def _source(run: Result) -> str:
    machine = run["machine"]
    return (
        f"One run of `python -m bench {run['command']}`, with three nodes and the load on "
        f"{machine['cores']} cores ({machine['cpu']}) at a load average of {machine['load_average']:.1f}"
    )


def _clients() -> dict[str, str]:
    run = _document("clients")
    ways, failovers = run["results"]["ways"], run["results"]["failover"]
    costs = [
        [
            label,
            f"{ways[way]['clients']:,}",
            *(" / ".join(map(_figure, ways[way][key][:2])) for key in ("bytes", "keep_alive_us")),
            _figure(ways[way]["keep_alives_per_second"]),
        ]
        for way, label in WAYS.items()
    ]
    header = [
        "Client",
        "Clients",
        "Bytes, leader / follower",
        "CPU µs a keep-alive, leader / follower",
    ]
    rates = {ttl_s: CLIENTS * 3 / ttl_s for ttl_s in SESSION_TTLS_S}
    cores = [
        [
            f"{ttl_s} s",
            _figure(rate),
            *(_figure(rate * ways[way]["keep_alive_us"][0] / 1e6) for way in WAYS),
        ]
        for ttl_s, rate in rates.items()
    ]
    memory = [
        "Leaders' memory, GB",
        "",
        *(_figure(CLIENTS * ways[way]["bytes"][0] / 1e9) for way in WAYS),
    ]
    keys = ("gap_ms", "elections", "longest_stall_ms", "settled_s")
    gaps = [
        [
            f"{failovers[kind]['clients']:,} {label}",
            *(_figure(failovers[kind][key]) for key in keys),
        ]
        for kind, label in FAILOVERS.items()
    ]
    return {
        "clients": f"{_source(run)}:\n\n{table([*header, 'Keep-alives a second'], costs)}",
        "two-million-clients": table(
            [
                "Leaders' cores at a `session_ttl` of",
                "Keep-alives a second",
                "Own connection",
                "With TLS",
                "Through a follower",
                "Shared connection",
            ],
            [*cores, memory],
        ),
        "two-million-sessions": _two_million_sessions(),
        "clients-failover": table(
            [
                "`kill -9` of the leader with",
                "Gap, ms",
                "Elections",
                "Longest stall, ms",
                "All back, s",
            ],
            gaps,
        ),
    }


def _two_million_sessions() -> str:
    results = _document("clients-2m")["results"]
    shared, failover = results["ways"]["shared"], results["failover"]["sessions"]
    connected = results["failover"]["connections"]
    leader_gb, *followers_gb = (size / 1e9 for size in shared["peak_rss"])
    rows = [
        [f"Opening {shared['clients']:,} sessions", f"{_figure(shared['opened_s'])} s"],
        ["Peak RSS, leader / follower", f"{leader_gb:.1f} / {max(followers_gb):.1f} GB"],
        ["Longest stall", f"{failover['longest_stall_ms']} ms"],
        ["Gap after `kill -9` of the leader", f"{failover['gap_ms']} ms"],
        ["Attaching all of them to the new leader", f"{_figure(failover['settled_s'])} s"],
        [
            f"The gap with {connected['clients']:,} connections instead",
            f"{connected['gap_ms']:,} ms",
        ],
        ["Sessions lost, and other errors", str(sum(results["errors"].values()))],
    ]
    return table(["What", "Result"], rows)


def _cut(cut: Result) -> dict[str, str]:
    errors = ", ".join(f"`{name}`" for name in cut["inside_errors"])
    return {
        "Longest wait of a client outside": f"{_figure(cut['gap_ms'])} ms",
        "Elections": str(cut["elections"]),
        "Locks held outside that survived": f"{cut['outside_kept']} of {cut['outside_held']}",
        "Failed calls outside": str(cut["outside_errors"]),
        "Calls inside raised": errors,
        "The client inside knew that its locks were lost after": f"{cut['inside_lost_s']} s",
        "A client outside had them after": f"{cut['taken_over_s']} s",
        "After the heal, the client inside was served in": f"{cut['inside_back_s']} s",
        "Leadership returned in": f"{cut['leader_back_s']} s"
        if cut["leader_back_s"]
        else "It never left",
        "Longest wait outside meanwhile": f"{_figure(cut['heal_gap_ms'])} ms",
    }


def _regions() -> str:
    run = _document("regions")
    options, results = run["options"], run["results"]
    latency, lossy = results["latency"], results["lossy"]
    times = [
        [label, *(_figure(latency[region][key]) for key in ("p50_ms", "p99_ms", "check_p50_ms"))]
        for region, label in (("leader", "The leader's region"), ("other", "Another region"))
    ]
    keys = ("operations_per_second", "p50_ms", "p99_ms")
    loads = [
        [label, *(_figure(results["throughput"][load][key]) for key in keys)]
        for load, label in LOADS.items()
    ]
    follower, leader = (_cut(results["cuts"][role]) for role in ("follower", "leader"))
    return "\n\n".join(
        (
            f"{_source(run)}. The round trip between any two regions is {options['round_trip_ms']:g} ms, "
            f"or {options['round_trip_ms'] / 2:g} ms each way.",
            table(["Client in", "Acquire p50, ms", "Acquire p99, ms", "Check p50, ms"], times),
            table(["Load in the leader's region", "ops/s", "p50, ms", "p99, ms"], loads),
            f"During these loads and {options['lossy']:g} s of 1% packet loss there were "
            f"{results['elections_without_a_cut']} elections. With the loss, {lossy['errors']} calls failed, "
            f"and the longest wait was {_figure(lossy['gap_ms'])} ms.",
            table(
                ["Region cut off", "A follower's", "The leader's"],
                [[label, follower[label], leader[label]] for label in follower],
            ),
        )
    )


def sections() -> dict[str, str]:
    """Return the tables by section name."""
    return {**_clients(), "regions": _regions()}
