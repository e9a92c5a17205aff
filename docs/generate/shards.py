"""The figures of docs/shards.md, from its result file in bench/results."""

from docs.generate._results import figure, machine, read_result


def sections() -> dict[str, str]:
    """Return the figures by section name."""
    run = read_result("shards")
    one, *_, many = run["results"]
    rate = run["options"]["rate"]
    return {
        "shard-cost": f"In `python -m bench shards`, on {machine(run)}, a cluster took {figure(one['unsharded_us'])} µs of CPU time per operation "
        f"at {rate:,g} ops/s, but {figure(many['unsharded_us'])} µs at {rate / many['shards']:,g} ops/s. "
        f"When {many['shards']} such shards shared the machine, their batches grew and they took {figure(many['us_per_operation'])} µs."
    }
