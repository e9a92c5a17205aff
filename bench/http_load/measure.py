"""Runs a load on new tiers, injects its faults, and sums up each phase."""

import asyncio
import gc
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import chain
from statistics import fmean

import uvloop

from bench.http_load import checks
from bench.http_load.audit import audited, rows_in
from bench.http_load.callers import Callers, Seen
from bench.http_load.meter import CPU, EVENTS, MEMORY, TRAFFIC, Label, Meter
from bench.http_load.pool import Pool
from bench.http_load.schedule import DOWN_S, FULL_RATE, Load, arrivals
from bench.http_load.tiers import HOST, Tiers, running_tiers
from bench.http_load.tokens import signed
from bench.interfaces.stage import AUDIT_DELAY_S
from bench.report.machine import yardstick_ms
from bench.stats.summaries import latency_summary

OPERATIONS = ("acquire", "release", "read")
"""What the rate counts. Costs are divided by these, so they include any renewals."""
YARDSTICK, YARDSTICK_EVERY_S = ("yardstick_ms", "host"), 5
"""The host's speed varies, so it is sampled during the run: so often, and at the end of each phase."""

type Used = dict[Label, float]


@dataclass(frozen=True)
class Phase:
    """All seconds of one kind. A tier's figure is the sum over its processes."""

    seconds: int
    rate: float
    requests: dict[str, int]
    latency: dict[str, float]
    """From the scheduled time to the response, of failed requests too."""
    lateness: dict[str, float]
    """The part of that before the request was sent."""
    cpu_us: dict[str, float]
    """By tier, for an operation."""
    memory_mb: dict[str, float]
    """By tier: the largest resident size."""
    traffic: dict[str, dict[str, float]]
    """By pair of tiers, for an operation: bytes and packets `to` the second of them, and `back`."""
    events: dict[str, float]
    """For an operation: log entries, JWT verifications and TLS handshakes."""
    yardstick_ms: float


@dataclass(frozen=True)
class Measured:
    """The result of a run. Times count from the beginning of its warm-up."""

    share: float
    """Of the full load."""
    callers: int
    phases: dict[str, Phase]
    timeline: list[dict[str, float | str]]
    kills: dict[str, int]
    elections: list[float]
    errors: dict[str, int]
    checked: dict[str, int]
    violations: list[str]


def run(load: Load) -> Measured:
    """Run the load, and check its answers. Raise BenchError if it cannot be run."""
    tokens = signed(1 + max((arrival.caller for arrival in arrivals(load)), default=0))
    with running_tiers(load.settings) as tiers:
        # A full collection would pause the generator for longer than any request takes.
        gc.disable()
        try:
            seen, used, began_unix_s = uvloop.run(_drive(load, tiers, tokens))
        finally:
            gc.enable()
        elections = [round(at - began_unix_s, 3) for at in tiers.elections() if at > began_unix_s]
        time.sleep(AUDIT_DELAY_S)
        audit = audited(rows_in([node.data for node in tiers.layout.nodes]), began_unix_s)
    for second, sample in enumerate(used):
        sample[EVENTS, "log entries"] = audit.entries[second]
    phases, errors, failed = load.phases(), Counter[str](), Counter[int]()
    for (second, kind, outcome), number in seen.errors.items():
        errors[f"{kind} ({outcome})"] += number
        failed[second] += number
    return Measured(
        share=load.rate / FULL_RATE,
        callers=load.population,
        phases={
            name: _phase([second for second, one in enumerate(phases) if one == name], seen, used)
            for name in dict.fromkeys(phases)
        },
        timeline=[
            {"phase": name, "errors": failed[second], **latency_summary(seen.latencies[second])}
            for second, name in enumerate(phases)
        ],
        kills={what: second for second, what in load.kills.items()},
        elections=elections,
        errors=dict(errors),
        checked=checks.coverage(seen, audit),
        violations=checks.violations(seen, audit),
    )


async def _drive(
    load: Load, tiers: Tiers, tokens: Sequence[bytes]
) -> tuple[Seen, list[Used], float]:
    pool, stopped = Pool(HOST, tiers.port, tiers.tls), threading.Event()
    try:
        await pool.open(load.rate)
        meter = Meter(tiers, pool)
        meter.sample(scrape=True)
        began_s, began_unix_s = time.monotonic(), time.time()
        callers = Callers(load, pool, tokens, began_s)
        # A server dies with the thread that started it, so restarts happen on this one.
        soon = asyncio.get_running_loop().call_soon_threadsafe
        watching = asyncio.to_thread(_watch, load, tiers, meter, began_s, stopped, soon)
        _, used = await asyncio.gather(callers.run(), watching)
    finally:
        stopped.set()
        pool.close()
    return callers.seen, used, began_unix_s


def _watch(
    load: Load,
    tiers: Tiers,
    meter: Meter,
    began_s: float,
    stopped: threading.Event,
    soon: Callable[[Callable[[], None]], object],
) -> list[Used]:
    """Sample the end of each second, and then kill or restart what is due."""
    phases, used, restarts = load.phases(), [], dict[int, Callable[[], None]]()
    for second, phase in enumerate(phases, 1):
        if stopped.wait(began_s + second - time.monotonic()):
            break
        is_last = phases[second : second + 1] != [phase]
        used.append(meter.sample(scrape=is_last))
        if is_last or second % YARDSTICK_EVERY_S == 0:
            used[-1][YARDSTICK] = yardstick_ms(repeat=3)
        if second in load.kills:
            restarts[second + DOWN_S] = tiers.kill(load.kills[second])
        if second in restarts:
            soon(restarts[second])
    return used


def _phase(seconds: Sequence[int], seen: Seen, used: Sequence[Used]) -> Phase:
    requests, chosen = Counter[str](), set(seconds)
    for (second, kind), number in seen.requests.items():
        requests[kind] += number * (second in chosen)
    operations = sum(requests[kind] for kind in OPERATIONS)
    values: dict[str, dict[str, list[float]]] = {}
    for second in seconds:
        for (quantity, whose), value in used[second].items():
            values.setdefault(quantity, {}).setdefault(whose, []).append(value)

    def each(quantity: str, unit: float = 1.0) -> dict[str, float]:
        found = values[quantity].items()
        return {whose: round(sum(one) * unit / max(1, operations), 4) for whose, one in found}

    traffic = {quantity: each(quantity) for quantity in TRAFFIC.values()}
    return Phase(
        seconds=len(seconds),
        rate=round(operations / len(seconds), 1),
        requests=dict(requests),
        latency=latency_summary(chain.from_iterable(seen.latencies[one] for one in seconds)),
        lateness=latency_summary(chain.from_iterable(seen.lateness[one] for one in seconds)),
        cpu_us=each(CPU, 1e6),
        memory_mb={tier: round(max(sizes) / 1e6, 1) for tier, sizes in values[MEMORY].items()},
        traffic={
            path: {quantity: by_path.get(path, 0.0) for quantity, by_path in traffic.items()}
            for path in sorted(traffic["bytes_to"])
        },
        events=each(EVENTS),
        yardstick_ms=round(fmean(used[s][YARDSTICK] for s in seconds if YARDSTICK in used[s]), 2),
    )
