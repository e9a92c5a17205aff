"""Availability gaps: how long clients went without a grant around a fault."""

import asyncio
import itertools
import math
import statistics
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Any

BEFORE_S = 1.0
"""A gap starts at the last grant before it, which may be this long before the fault."""
BIN_MS = 10
TIMELINE_MS = (-500, 3_000)
FRESH_S = 0.5
FIRST_S = 1.0


@dataclass(slots=True, eq=False)
class ClientTrace:
    """When one client was granted locks, by `time.monotonic`."""

    granted_at: list[float] = field(default_factory=list)

    def began_by(self, moment: float) -> bool:
        return bool(self.granted_at) and self.granted_at[0] <= moment


@dataclass(slots=True)
class Probe:
    """The traces of all clients in a run, and the event that stops them."""

    traces: list[ClientTrace] = field(default_factory=list)
    over: asyncio.Event = field(default_factory=asyncio.Event)
    refused: int = 0
    """Attempts that got no final answer."""

    def trace(self) -> ClientTrace:
        """Register a client."""
        self.traces.append(ClientTrace())
        return self.traces[-1]

    def served(self, now: float) -> bool:
        """Return whether every client has had a recent grant."""
        return bool(self.traces) and all(
            one.granted_at and one.granted_at[-1] > now - FRESH_S for one in self.traces
        )


@dataclass(frozen=True, slots=True)
class FaultWindow:
    """When a fault was injected, and until when its effects count."""

    at: float
    until: float


def longest_gap(times: Sequence[float], fault: FaultWindow) -> tuple[float, float]:
    """Return the start and end of the longest interval without a grant that ends after the fault."""
    seen = [t for t in times if fault.at - BEFORE_S <= t <= fault.until]
    # The window's end counts as a grant; otherwise a client that never recovers would have no gap.
    ends = [*(seen or [fault.at]), fault.until]
    gaps = [(a, b) for a, b in itertools.pairwise(ends) if b > fault.at]
    return max(gaps, key=lambda gap: gap[1] - gap[0], default=(fault.at, fault.at))


def gap_ms(times: Sequence[float], fault: FaultWindow) -> float:
    began, ended = longest_gap(times, fault)
    return round((ended - began) * 1_000, 1)


def timeline(times: Iterable[float], at: float) -> list[tuple[int, int]]:
    """Return (milliseconds since the fault, grants in that bin)."""
    counts = dict.fromkeys(range(*TIMELINE_MS, BIN_MS), 0)
    for time in times:
        bin_ms = math.floor((time - at) * 1_000 / BIN_MS) * BIN_MS
        if bin_ms in counts:
            counts[bin_ms] += 1
    return list(counts.items())


def first_second(times: Sequence[float], at: float) -> float:
    """Return grants in the second after a fault over the second before: a new leader may be slow."""
    before = sum(at - FIRST_S <= time < at for time in times)
    return round(sum(at <= time < at + FIRST_S for time in times) / max(1, before), 3)


def summary(
    probe: Probe, faults: Sequence[FaultWindow], returns: Sequence[FaultWindow]
) -> dict[str, Any]:
    """Summarise the gaps of each client, and those in which no client was served ("service").

    `returns` are the windows in which the faulty nodes rejoined.
    """
    clients = [
        [gap_ms(one.granted_at, fault) for one in probe.traces if one.began_by(fault.at)]
        for fault in faults
    ]
    every = sorted(time for one in probe.traces for time in one.granted_at)
    service = [gap_ms(every, fault) for fault in faults]
    began_s = [longest_gap(every, fault)[0] - fault.at for fault in faults]
    worst = [max(gaps, default=0.0) for gaps in clients]
    typical = sorted(range(len(faults)), key=lambda i: worst[i])[len(faults) // 2]
    return {
        **_figures(clients, service),
        "service_gaps_began_ms": [round(after * 1_000, 1) for after in began_s],
        "first_seconds": [first_second(every, fault.at) for fault in faults],
        "return_gap_max_ms": max(gap_ms(every, fault) for fault in returns),
        "grants": len(every),
        "refused": probe.refused,
        "timeline": timeline(every, faults[typical].at),
    }


def pooled(rounds: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Merge summaries by pooling their gaps. A median of medians would overweight short rounds."""
    clients = [gaps for one in rounds for gaps in one["gaps_ms"]]
    service = [gap for one in rounds for gap in one["service_gaps_ms"]]
    typical = sorted(rounds, key=itemgetter("gap_median_ms"))[len(rounds) // 2]
    return {
        **_figures(clients, service),
        "first_seconds": [share for one in rounds for share in one["first_seconds"]],
        "return_gap_max_ms": max(one["return_gap_max_ms"] for one in rounds),
        "grants": sum(one["grants"] for one in rounds),
        "refused": sum(one["refused"] for one in rounds),
        "timeline": typical["timeline"],
    }


def _figures(clients: list[list[float]], service: list[float]) -> dict[str, Any]:
    flat = [gap for gaps in clients for gap in gaps]
    return {
        "faults": len(service),
        "gap_median_ms": round(statistics.median(flat), 1),
        "gap_max_ms": max(flat),
        "service_gap_median_ms": round(statistics.median(service), 1),
        "service_gap_max_ms": max(service),
        "gaps_ms": clients,
        "service_gaps_ms": service,
    }
