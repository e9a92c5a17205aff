"""Pictures of scale and soak: memory, restart and speed over what is held, and what a minute of a soak was like."""

from typing import Any

from matplotlib.ticker import LogFormatter

from bench.scale import CYCLES

PER_MIB = 1 << 20


def draw_scale(figure: Any, results: dict[str, Any], options: dict[str, Any]) -> str:
    """Draw memory and restart time over the number of held locks, and the speed over all that was held."""
    axes, speed = figure.subplots(1, 2)
    _draw_speed(speed, results)
    axes.grid(alpha=0.3)
    rows = sorted(results["locks"].values(), key=lambda one: one["size"])
    sizes = [one["size"] for one in rows]
    axes.plot(sizes, [one["rss_bytes"] / PER_MIB for one in rows], marker="o", label="memory of a node")  # fmt: skip
    axes.set(xscale="log", yscale="log", xlabel="locks held", ylabel="resident memory, MiB")
    right = axes.twinx()
    known = [one for one in rows if one["restart_s"] is not None]
    right.plot(
        [one["size"] for one in known],
        [one["restart_s"] for one in known],
        marker="s",
        color="tab:orange",
        label="restart until caught up",
    )
    right.set_ylabel("seconds")
    right.set_ylim(bottom=0)
    lines = [*axes.get_lines(), *right.get_lines()]
    axes.legend(lines, [line.get_label() for line in lines], loc="upper left")
    largest = rows[-1]
    del options
    return f"Memory, restart and speed over what is held ({largest['rss_bytes_per_item']} B a lock at {largest['size']:,})"


def _draw_speed(axes: Any, results: dict[str, Any]) -> None:
    for what, sizes in results.items():
        points = sorted((one["size"], one["of_twin"]) for one in sizes.values())
        # Renewals are not idle: they slow the twin too.
        if not points or what == "renewed":
            continue
        (line,) = axes.plot(*zip(*points, strict=True), marker="o", label=f"{what}: short turns")
        for (key, names), style in zip(CYCLES.items(), ("s--", "^:"), strict=True):
            cycles = sorted(
                (one["size"], cycle["twin_us"] / cycle["us"])
                for one in sizes.values()
                if (cycle := one.get(key))
            )
            if cycles:
                label = f"{what}: whole cycles, {names}"
                axes.plot(*zip(*cycles, strict=True), style, color=line.get_color(), label=label)
    axes.axhline(1.0, color="0.4", linewidth=0.8)
    axes.set(xscale="log", xlabel="held and idle", ylabel="speed, times an empty cluster's")
    axes.set_ylim(bottom=0)
    axes.grid(alpha=0.3)
    axes.legend(loc="lower left", fontsize="small")


def draw_soak(figure: Any, results: dict[str, Any], options: dict[str, Any]) -> str:
    """Draw memory, descriptors and latency of each minute, and how slow the machine was."""
    memory, descriptors, latency = figure.subplots(3, sharex=True, height_ratios=(2, 1, 2))
    samples = results["samples"]
    minutes = [one["minute"] for one in samples]
    for key, label, color in (
        ("rss_bytes", "largest node", "tab:blue"),
        ("smallest_rss_bytes", "smallest node", "tab:cyan"),
    ):
        if key in samples[0]:
            memory.plot(minutes, [one[key] / PER_MIB for one in samples], label=label, color=color)
    memory.set(ylabel="memory, MiB")
    memory.update_datalim([(0, 0)])
    memory.set_ylim(bottom=0)
    descriptors.plot(minutes, [one["descriptors"] for one in samples], label="of all nodes")
    descriptors.set(ylabel="descriptors")
    descriptors.locator_params("y", integer=True)
    for key, label, color in (
        ("p50_ms", "median", "tab:green"),
        ("p99_ms", "99 %", "tab:orange"),
        ("yardstick_ms", "the machine's yardstick", "0.6"),
    ):
        latency.plot(minutes, [one.get(key) for one in samples], label=label, color=color)
    latency.set(xlabel="minutes", yscale="log", ylabel="latency, ms")
    latency.yaxis.set(major_formatter="{x:g}", minor_formatter=LogFormatter())
    for axes in figure.axes:
        axes.grid(alpha=0.3)
        axes.legend(loc="center left", bbox_to_anchor=(1, 0.5), fontsize=8)
    leases = ", leases of a day" if options.get("long_leases") else ""
    load = f"{results['rate']:,.0f} operations a second" if results["rate"] else "full load"
    return f"Soak at {load}{leases}: {results['verdict']}"


def draw_outage(figure: Any, results: dict[str, Any], options: dict[str, Any]) -> str:
    """Draw what is not shipped over the time, with the outage shaded."""
    axes = one_axes(figure)
    samples = results["samples"]
    seconds = [one["second"] for one in samples]
    axes.plot(seconds, [(one["lag_bytes"] or 0) / 1e6 for one in samples], marker=".")
    last = [max((one["second"] for one in samples if one["phase"] == phase), default=0) for phase in ("before", "away")]  # fmt: skip
    axes.axvspan(*last, color="tab:red", alpha=0.12, label="the store says nothing")
    axes.set(xlabel="seconds", ylabel="MB of the audit not shipped yet")
    axes.legend(loc="upper left")
    return f"The audit's store away under {options['rate']:,.0f} operations a second"


def one_axes(figure: Any) -> Any:
    """Return the only axes of a picture, with a grid."""
    axes = figure.subplots()
    axes.grid(alpha=0.3)
    return axes
