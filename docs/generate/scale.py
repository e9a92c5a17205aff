"""The figures of docs/clients.md and docs/regions.md, from the result files in bench/results."""

from docs.generate import table
from docs.generate._results import figure, machine, read_result

WAYS = {
    "own": "Connected to the leader",
    "tls": "The same with TLS",
    "forwarded": "Connected to a follower",
    "shared": "On a shared connection",
}


def _clients() -> str:
    run = read_result("clients")
    ways = run["results"]["ways"]
    rows = [
        [
            label,
            *(" / ".join(map(figure, ways[way][key][:2])) for key in ("bytes", "keep_alive_us")),
        ]
        for way, label in WAYS.items()
    ]
    header = ("Client", "Memory in bytes, leader / follower", "CPU µs per keep-alive")
    return f"One run of `python -m bench clients`, with three nodes on {machine(run)}:\n\n{table(header, rows)}"


def _clients_failover() -> str:
    connections = read_result("clients")["results"]["failover"]["connections"]
    sessions = read_result("clients-2m")["results"]["failover"]["sessions"]
    return (
        f"With {connections['clients']:,} connections on three nodes, killing the leader stopped grants for {figure(connections['gap_ms'] / 1e3)} s. "
        f"With `--sessions {sessions['clients']}` on shared connections, reattaching took {figure(sessions['settled_s'])} s, "
        f"and a node stalled for up to {figure(sessions['longest_stall_ms'])} ms."
    )


def _regions() -> str:
    run = read_result("regions")
    options, results = run["options"], run["results"]
    near, far = (figure(results["latency"][region]["p50_ms"]) for region in ("leader", "other"))
    rate = results["throughput"]["pipelined"]["operations_per_second"]
    return (
        f"In `python -m bench regions`, on {machine(run)} with round trips of {options['round_trip_ms']:g} ms, "
        f"the median acquire took {near} ms in the leader's region and {far} ms elsewhere. Pipelined load reached {figure(rate)} ops/s. "
        f"Packet loss of 1% caused {results['elections_without_a_cut'] or 'no'} elections, and cutting off the leader's region "
        f"stopped the others for {figure(results['cuts']['leader']['gap_ms'] / 1e3)} s."
    )


def sections() -> dict[str, str]:
    """Return the figures by section name."""
    return {"clients": _clients(), "clients-failover": _clients_failover(), "regions": _regions()}
