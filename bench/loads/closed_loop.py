"""The standard closed loop: each slot acquires and releases a lock of its own, as fast as it can.

An operation is one acquire or one release. The generator is that of `raftlock bench`.
"""

import statistics
from collections import Counter
from typing import Any

from raftlock.loadgen.load import Tally, run_load

WORKLOADS = {
    "pipelined": (8, 256),
    "closed_1000": (1_000, 1),
    "closed_64": (64, 1),
    "closed_1": (1, 1),
}
"""(Connections, requests in flight on each) by name."""
PIPELINED = WORKLOADS["pipelined"]
WARM_UP_S = 0.5
type Shape = tuple[int, int]
type Result = dict[str, Any]


async def drive(endpoint: str, shape: Shape, seconds: float, **how: Any) -> tuple[Tally, float]:
    """Run the load, and return its tally and duration. `how` is passed to `run_load`."""
    connections, depth = shape
    return await run_load(endpoint, connections=connections, depth=depth, seconds=seconds, **how)


async def measure(endpoint: str, shape: Shape, seconds: float) -> Result:
    """Warm up briefly, then measure one workload."""
    return result_of(*await drive(endpoint, shape, seconds, warmup=WARM_UP_S))


def result_of(tally: Tally, seconds: float) -> Result:
    p50_ms, p99_ms, max_ms = tally.percentiles_ms(0.5, 0.99, 1.0)
    return {
        "operations_per_second": round(tally.operations / seconds),
        "p50_ms": p50_ms,
        "p99_ms": p99_ms,
        "max_ms": max_ms,
        "errors": dict(tally.statuses),
        "token_errors": tally.token_errors,
    }


def summary(rounds: list[Result]) -> Result:
    """Return the medians of several rounds, and the sum of their errors."""
    rate = statistics.median(one["operations_per_second"] for one in rounds)
    latencies = ("p50_ms", "p99_ms", "max_ms")
    return {
        "operations_per_second": round(rate),
        **{key: statistics.median(one[key] for one in rounds) for key in latencies},
        "errors": dict(sum((Counter(one["errors"]) for one in rounds), Counter[str]())),
        "token_errors": sum(one["token_errors"] for one in rounds),
    }


def failed(result: Result) -> bool:
    return bool(result["errors"] or result["token_errors"])
