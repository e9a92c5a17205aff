"""The figures of docs/quotas.md, from the result files in bench/results."""

from docs.generate._results import SHORT, figure, machine, read_result

PEAK_S = 60
ROUNDS = 4


def _overload() -> str:
    run = read_result("overload")
    options, steps = run["options"], run["results"]["steps"]
    peak = steps[-1]
    return SHORT * bool(options["peak_seconds"] < PEAK_S) + (
        f"In `python -m bench overload`, on {machine(run)}, a steady tenant offers a fifth of the capacity on "
        f"{options['steady_connections']:,} connections, and another floods the cluster on {options['flood_connections']:,}. "
        f"Neither has a quota. At {peak['load']:g} times the capacity, the steady tenant's p99 was {figure(peak['steady']['p99_ms'])} ms "
        f"and the other's {figure(peak['flood']['p99_ms'])} ms. "
        f"Of {run['results']['locks']:,} locks with a TTL of {options['ttl']:g} s, {sum(step['locks_lost'] for step in steps) or 'none'} were lost."
    )


def _cost() -> str:
    run = read_result("secured")
    figures = run["results"]["figures"]
    pipelined, single = figures["pipelined"], figures["closed_1"]
    return SHORT * bool(run["options"]["rounds"] < ROUNDS) + (
        f"With TLS on every port, an API key and all five quotas, a cluster has {pipelined['ratio']:.2f} times its usual pipelined throughput "
        f"(95% interval: {pipelined['low']:.2f} to {pipelined['high']:.2f}), and {single['ratio']:.2f} times on one connection. "
        f"These are paired runs of `python -m bench secured`, on {machine(run)}."
    )


def sections() -> dict[str, str]:
    """Return the figures by section name."""
    return {"overload": _overload(), "cost-of-security": _cost()}
