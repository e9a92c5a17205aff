"""Line charts of the last quarter of an hour, as coordinates for SVG."""

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from raftlock.gateways.web.wording import duration, number
from raftlock_wire.answers import MembersAndActivity, Period, Sample
from raftlock_wire.limits import ACTIVITY_PERIOD_S

SIZE = 1_000
"""The width and the height of a chart's coordinates."""
SPAN_MIN_S = 120

type Values = list[float | None]
"""One value for each period, the latest first."""


class Line(NamedTuple):
    """One series."""

    name: str
    latest: str
    path: str


class Chart(NamedTuple):
    """Series that share an axis."""

    title: str
    top: str
    """The value at the upper edge."""
    span: str
    lines: list[Line]


def charts(
    node_id: int, samples: Sequence[Sample | None], cluster: MembersAndActivity | None
) -> list[Chart]:
    """Return the overview's charts from a node's samples. Only a leader sees requests, so those values come from it."""
    own = [*reversed(samples)]
    led = [*reversed(cluster.activity)] if cluster else []
    # From before the present leader's time, the node knows the periods in which it led.
    periods = [*led, *(sample and sample.led for sample in own[len(led) :])]
    span_s = max(SPAN_MIN_S, math.ceil(len(periods) * ACTIVITY_PERIOD_S / 60) * 60)

    def per_s(field: str) -> Values:
        return _values(periods, field, 1 / ACTIVITY_PERIOD_S)

    rates = {
        "Grants": _values(own, "grants", 1 / ACTIVITY_PERIOD_S),
        "Renewals": per_s("renewals"),
        "Refused": per_s("refusals"),
        "Expired": per_s("expiries"),
    }
    latency = {
        "Median": _values(periods, "p50_us", 1e-3),
        "p99": _values(periods, "p99_us", 1e-3),
        f"Node {node_id} disk, p99": _values(own, "sync_p99_us", 1e-3),
    }
    held = {"Held": _values(own, "locks", 1), "Waiting": _values(own, "waiters", 1)}
    return [
        _chart("Rates, per second", rates, number, span_s),
        _chart("Write latency", latency, duration, span_s),
        _chart("Locks", held, number, span_s),
    ]


def _values(records: Sequence[Sample | Period | None], field: str, scale: float) -> Values:
    found = (None if record is None else getattr(record, field) for record in records)
    return [None if value is None else value * scale for value in found]


def _chart(
    title: str, series: dict[str, Values], show: Callable[[float | None], str], span_s: int
) -> Chart:
    top = _round_up(max((v for values in series.values() for v in values if v), default=1))
    lines = [
        Line(name, show(values[0] if values else None), _path(values, top, span_s))
        for name, values in series.items()
    ]
    return Chart(title, show(top), duration(span_s * 1_000), lines)


def _round_up(value: float) -> float:
    power = 10.0 ** math.floor(math.log10(value))
    return next(step * power for step in (2, 3, 5, 10, 20) if step * power > value)


def _path(values: Values, top: float, span_s: int) -> str:
    """Return an SVG path with a gap for each missing value. A lone value becomes a dot."""
    step = SIZE / (span_s / ACTIVITY_PERIOD_S - 1)
    parts, is_drawing = [], False
    for at, value in enumerate(values):
        if value is not None:
            point = f"{SIZE - at * step:.0f} {SIZE - value / top * SIZE:.0f}"
            parts.append(f"L{point}" if is_drawing else f"M{point}h0")
        is_drawing = value is not None
    return "".join(parts)
