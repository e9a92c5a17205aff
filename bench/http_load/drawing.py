"""Draws the result of `http-load` for `bench plot`."""

from itertools import groupby
from typing import Any

from matplotlib.figure import Figure
from matplotlib.ticker import NullFormatter

from bench.http_load.schedule import BURST, STEADY, WARM_UP

SHADES = {WARM_UP: "0.92", BURST: "#fdf0d5"}
LEGEND: dict[str, Any] = {
    "fontsize": 8,
    "frameon": False,
    "loc": "lower left",
    "bbox_to_anchor": (0, 0.97),
    "ncols": 5,
}


def draw(figure: Figure, results: dict[str, Any], _options: dict[str, Any]) -> None:
    """Draw latency and rate over time, and the CPU time of each tier at the steady rate."""
    figure.set_figheight(7.0)
    latency, rate, cpu = figure.subplots(3, height_ratios=(3, 2, 2))
    timeline, steady = results["timeline"], results["phases"][STEADY]
    middles = [second + 0.5 for second in range(len(timeline))]
    for axes, key, label, color in (
        (latency, "p99_ms", "p99", "tab:orange"),
        (latency, "p50_ms", "Median", "tab:blue"),
        (rate, "count", "All requests", "tab:blue"),
        (rate, "errors", "Failed", "tab:red"),
    ):
        axes.plot(middles, [one[key] for one in timeline], color=color, lw=1, label=label)
    latency.set(ylabel="Latency (ms)", yscale="log", ylim=(1, None))
    latency.yaxis.set(major_formatter="{x:,.10g}", minor_formatter=NullFormatter())
    rate.set(ylabel="Requests / s", xlabel="Scheduled time (s)")
    for axes in latency, rate:
        _mark(axes, results, labels=axes is latency)
        axes.set_xlim(0, len(timeline))
        axes.grid(alpha=0.3)
        axes.legend(**LEGEND)
    tiers = sorted(steady["cpu_us"], key=steady["cpu_us"].get)
    bars = cpu.barh([one.capitalize() for one in tiers], [steady["cpu_us"][one] for one in tiers])
    cpu.bar_label(bars, fmt="{:,.0f}", padding=3)
    cpu.set_xlabel("CPU time per operation at the steady rate (µs)")
    cpu.margins(x=0.08)
    figure.suptitle(
        f"{results['callers']:,} callers at {steady['rate']:,.0f} op/s through HAProxy "
        f"({results['share']:.1%} of the full load): median {steady['latency']['p50_ms']:.1f} ms"
    )


def _mark(axes: Any, results: dict[str, Any], *, labels: bool) -> None:
    """Shade the phases, and draw a line at each fault."""
    first, unnamed = 0, set(SHADES if labels else ())
    for phase, seconds in groupby(one["phase"] for one in results["timeline"]):
        end = first + len(list(seconds))
        if phase in SHADES:
            label = phase.capitalize() if phase in unnamed else None
            axes.axvspan(first, end, color=SHADES[phase], lw=0, label=label)
            unnamed.discard(phase)
        first = end
    for what, second in results["kills"].items():
        axes.axvline(second, color="black", lw=0.8, ls="--")
        if labels:
            place = {"xycoords": ("data", "axes fraction"), "textcoords": "offset points"}
            axes.annotate(f"{what} killed", (second, 1), (-3, -10), ha="right", **place)
