"""The geometry of the report's plots, which `templates/plots.html` draws.

Plots are SVG in data units, stretched to fit. Their labels are HTML text, which keeps its size on a
phone.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from raftlock.audit.analysis.report import SERIES, Timeline
from raftlock.cli.audit.output.report_text import time_span

type Label = tuple[float, str]
"""A position as a fraction of its axis, and the text there."""

STACKED = ("granted", "queued", "refused")
"""The frequent events, which share a plot. Rare ones would be invisible there, and get their own.
"""
TICKS = 5
"""The number of axis labels that fit on a phone."""
CLOCK_STEPS = tuple(
    size * count
    for size, counts in (
        (1, (1, 2, 5, 10, 15, 30)),
        (60, (1, 2, 5, 10, 15, 30)),
        (3_600, (1, 2, 3, 6, 12)),
        (86_400, (1, 2, 7, 14, 28, 91, 182, 364, 728)),
    )
    for count in counts
)
"""Seconds between the labels of a time axis."""
ROUND_TIMES = tuple(
    (size * count, f"{count} {unit}")
    for size, unit, counts in (
        (1, "ms", (1, 10, 100)),
        (1_000, "s", (1, 10)),
        (60_000, "min", (1, 10)),
        (3_600_000, "h", (1, 10)),
        (86_400_000, "d", (1, 10, 100, 1_000)),
    )
    for count in counts
)
"""Milliseconds and their name, for the axis of durations."""


@dataclass(frozen=True, slots=True)
class Panel:
    """One plot of events over time."""

    top: int
    grid: list[Label]
    paths: dict[str, str]
    """SVG path data by series, in drawing order."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TimePlot:
    """Events over time, as panels that share one time axis."""

    interval: str
    intervals: int
    legend: list[str]
    stacked: Panel
    rare: dict[str, Panel]
    axis: list[Label]
    tooltips: dict[int, str]
    """By the number of the interval."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Bar:
    """One bucket of a histogram."""

    x: int
    height: float
    tooltip: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Histogram:
    """Durations, with one bar per power of two."""

    total: int
    width: int
    top: int
    grid: list[Label]
    bars: list[Bar]
    axis: list[Label]


def time_plot(timeline: Timeline) -> TimePlot | None:
    """Lay out the events over time. Return None if there are none."""
    bins, width_s, start = timeline.bins, timeline.width_s, timeline.start
    if not bins:
        return None
    seen = [name for name in SERIES if any(one[name] for one in bins)]
    return TimePlot(
        interval=f"{width_s:.0f} s" if width_s < 600 else time_span(width_s * 1_000),
        intervals=len(bins),
        legend=[name for name in STACKED if name in seen],
        stacked=_stack(bins),
        rare={name: _spikes(bins, name) for name in seen if name not in STACKED},
        axis=clock_labels(start, start + width_s * len(bins)),
        tooltips={i: _tooltip(start + i * width_s, one) for i, one in enumerate(bins) if one},
    )


def _tooltip(seconds: float, one: Counter[str]) -> str:
    counts = ", ".join(f"{one[name]:,} {name}" for name in SERIES if one[name])
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M:%S}: {counts}"


def _stack(bins: Sequence[Counter[str]]) -> Panel:
    """Stack areas as overlapping cumulative sums, which leaves no seams between them."""
    ticks = scale(max(sum(one[name] for name in STACKED) for one in bins))
    top, paths = ticks[-1], {}
    for shown in range(len(STACKED), 0, -1):
        steps = (f"V{top - sum(one[n] for n in STACKED[:shown])}h1" for one in bins)
        paths[STACKED[shown - 1]] = f"M0 {top}{''.join(steps)}V{top}z"
    return Panel(top, _grid(ticks), paths)


def _spikes(bins: Sequence[Counter[str]], name: str) -> Panel:
    """Give rare events a minimum height, to stay visible on a phone."""
    most = max(one[name] for one in bins)
    lines = (
        f"M{i}.5 {most}v-{max(one[name], most / 10):g}" for i, one in enumerate(bins) if one[name]
    )
    return Panel(most, _grid((most,)), {name: "".join(lines)})


def histogram(counts: Mapping[int, int]) -> Histogram | None:
    """Lay out counts by power of two of milliseconds. Return None if there are none."""
    if not counts:
        return None
    low, high = min(counts), max(counts) + 1
    ticks = scale(max(counts.values()))
    # A minimum height keeps the few longest holds visible.
    height_min = ticks[-1] / 70
    return Histogram(
        total=sum(counts.values()),
        width=high - low,
        top=ticks[-1],
        grid=_grid(ticks),
        bars=[
            Bar(
                x=power - low,
                height=max(count, height_min),
                tooltip=f"{_between(power)}: {count:,}",
            )
            for power, count in sorted(counts.items())
        ],
        axis=duration_labels(low, high),
    )


def _between(power: int) -> str:
    """Describe the range of a histogram bucket."""
    if power == 0:
        return time_span(0.5)
    return f"{time_span(2.0 ** (power - 1))} to {time_span(2.0**power)}"


def _grid(ticks: Sequence[int]) -> list[Label]:
    return [(tick / ticks[-1], _short(tick)) for tick in ticks]


def scale(most: int) -> range:
    """Return round axis ticks from 0 to at least `most`."""
    most = max(most, 1)
    unit = 10 ** max(0, math.floor(math.log10(most / 4)))
    step = next(unit * m for m in (1, 2, 5, 10) if unit * m * 4 >= most)
    return range(0, math.ceil(most / step) * step + 1, step)


def _short(number: int) -> str:
    for size, name in ((1_000_000, "M"), (1_000, "k")):
        if number >= 10 * size:
            return f"{number / size:.3g}{name}"
    return f"{number:,}"


def clock_labels(start: float, end: float) -> list[Label]:
    """Return labels for round times, each with its position as a fraction of the axis."""
    # Labels without seconds are narrower, so one more fits.
    matches = (s for s in CLOCK_STEPS if (TICKS + (s >= 60)) * s >= end - start)
    step = next(matches, CLOCK_STEPS[-1])
    labels = []
    for seconds in range(math.ceil(start / step) * step, math.floor(end) + 1, step):
        form = "%d %b" if seconds % 86_400 == 0 else "%H:%M" if step >= 60 else "%H:%M:%S"
        label = f"{datetime.fromtimestamp(seconds, UTC):{form}}"
        labels.append(((seconds - start) / (end - start), label))
    return labels


def duration_labels(low: int, high: int) -> list[Label]:
    """Return the labels for round durations that fit on a histogram's logarithmic axis."""
    labels: list[Label] = []
    for ms, name in ROUND_TIMES:
        at = (math.log2(ms) + 1 - low) / (high - low)
        if 0 <= at <= 1 and (not labels or at - labels[-1][0] >= 1 / (TICKS + 1)):
            labels.append((at, name))
    return labels
