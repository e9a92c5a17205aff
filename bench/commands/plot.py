"""Draw the --json results of `compare --curve`, `failover`, `http-load` and `overload` as SVG files."""

import argparse
from collections import Counter
from pathlib import Path
from typing import Any

import matplotlib as mpl
from matplotlib.figure import Figure
from matplotlib.ticker import LogLocator, NullFormatter

from bench.http_load import drawing
from bench.report.results import BenchError, reading

BIN_MS = 50
STYLE: dict[Any, Any] = {"svg.fonttype": "none", "svg.hashsalt": "raftlock", "font.size": 9}
"""Text stays text and ids are fixed, so that the files are small and reproducible."""
FAULTS = {"kill": "SIGKILL", "stop": "SIGSTOP", "cut": "Network partition", "term": "SIGTERM"}
SYSTEMS = {
    "raftlock": ("raftlock", "3 nodes, fsync", "tab:blue"),
    "etcd": ("etcd", "3 nodes, fsync", "tab:orange"),
    "zookeeper": ("ZooKeeper", "3 nodes, fsync", "tab:green"),
    "redis": ("Redis", "1 node, fsync", "tab:red"),
    "redis_memory": ("Redis", "1 node, in memory", "tab:gray"),
}
"""Name, durability and colour. A plot travels without its page, so the legend has to be fair."""


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("results", nargs="+", metavar="RESULT.json", help="written by --json")
    parser.add_argument("--into", default="docs/images", metavar="FOLDER", help="for the files")


def run(options: argparse.Namespace) -> int:
    drawers = {
        "compare": draw_compare,
        "failover": draw_failover,
        "http-load": drawing.draw,
        "overload": draw_overload,
    }
    for name in options.results:
        with reading(name, drawers) as document, mpl.rc_context(STYLE):
            figure, about = Figure((8.0, 4.8), layout="constrained"), document["machine"]
            drawers[document["command"]](figure, document["results"], document["options"])
            footer = f"Servers and load share {about['cores']} cores ({about['cpu']})"
            figure.supxlabel(footer, fontsize=8, color="0.4")
            file = Path(options.into, f"{document['command']}.svg")
            file.parent.mkdir(parents=True, exist_ok=True)
            figure.savefig(file, metadata={"Date": None, "Creator": None})
            print(file)
    return 0


def draw_compare(figure: Figure, results: dict[str, Any], _options: dict[str, Any]) -> None:
    """Draw median latency against throughput, with a point for each pipeline depth."""
    if "curve" not in results:
        raise BenchError("this result has no curve: run compare with --curve")
    axes = figure.subplots()
    for system, points in results["curve"].items():
        name, durability, color = SYSTEMS[system]
        rates = [point["operations_per_second"] for point in points]
        latencies = [point["p50_ms"] for point in points]
        width = 2.5 if system == "raftlock" else 1.3
        axes.plot(rates, latencies, "o-", color=color, lw=width, label=f"{name} ({durability})")
        end = rates[-1], latencies[-1]
        axes.annotate(f"{end[0]:,}", end, (0, 7), textcoords="offset points", ha="center")
    axes.set(xscale="log", yscale="log", xlabel="Throughput (op/s)", ylabel="Median latency (ms)")
    axes.margins(0.07, 0.1)
    for axis in axes.xaxis, axes.yaxis:
        axis.set_major_locator(LogLocator(subs=(1, 3)))
        axis.set(major_formatter="{x:,.10g}", minor_formatter=NullFormatter())
    axes.grid(alpha=0.3)
    axes.legend()
    depths = ", ".join(str(point["depth"]) for point in results["curve"]["raftlock"])
    figure.suptitle(f"Acquire and release on 8 connections, each with {depths} requests in flight")


def draw_failover(figure: Figure, results: dict[str, Any], options: dict[str, Any]) -> None:
    """Draw the grants around a typical fault of each kind."""
    faults = [fault for fault in FAULTS if fault in results["systems"]["raftlock"]]
    rows = figure.subplots(len(faults), sharex=True, squeeze=False)[:, 0]
    for axes, fault in zip(rows, faults, strict=True):
        for system, by_fault in results["systems"].items():
            (name, _, color), one, bins = SYSTEMS[system], by_fault[fault], Counter[int]()
            for ms, grants in one["timeline"]:
                bins[ms // BIN_MS * BIN_MS] += grants
            gap = f"median gap {one['gap_median_ms']:,.0f} ms, max {one['gap_max_ms']:,.0f} ms"
            axes.step([*bins], [*bins.values()], where="post", color=color, label=f"{name}: {gap}")
        axes.axvline(0.0, color="black", linewidth=0.8)
        axes.set_ylabel(f"Grants / {BIN_MS} ms")
        axes.set_title(FAULTS[fault], fontsize=9, loc="left")
        axes.grid(alpha=0.3)
        axes.legend(fontsize=7, loc="lower right", bbox_to_anchor=(1, 0.95), ncols=3, frameon=False)
    rows[-1].set_xlabel("Time since the fault (ms)")
    figure.suptitle(f"Leader failure: a typical one of {options['kills']} faults of each kind")


def draw_overload(figure: Figure, results: dict[str, Any], options: dict[str, Any]) -> None:
    """Draw what each tenant is served, and its latency, against the offered load."""
    steps, capacity = results["steps"], results["capacity"]
    loads = [step["load"] for step in steps]
    served, latency = figure.subplots(1, 2)
    for tenant, color in ("steady", "tab:blue"), ("flood", "tab:orange"):
        name = f"{tenant.capitalize()} tenant ({options[f'{tenant}_connections']:,} connections)"
        offered, got = (
            [step[tenant][key] / capacity for step in steps] for key in ("offered", "served")
        )
        served.plot(loads, got, "o-", color=color, label=f"{name}: served")
        served.plot(loads, offered, ":", color=color, label="offered")
        for key, style, label in (
            ("p99_ms", "o-", f"{tenant.capitalize()} tenant: p99"),
            ("p50_ms", ".--", "median"),
        ):
            latency.plot(
                loads, [step[tenant][key] for step in steps], style, color=color, label=label
            )
    served.set(ylabel=f"Throughput (multiples of the capacity, {capacity:,} op/s)", ylim=(0, None))
    latency.set(ylabel="Latency (ms)", yscale="log")
    latency.yaxis.set(major_formatter="{x:,.10g}", minor_formatter=NullFormatter())
    for axes in served, latency:
        axes.set(xlabel="Total offered load (multiples of the capacity)", xticks=loads)
        axes.grid(alpha=0.3)
        axes.legend(fontsize=8, loc="lower left", bbox_to_anchor=(0, 1), frameon=False)
    lost = sum(step["locks_lost"] for step in steps)
    figure.suptitle(f"Two tenants without quotas: {lost:,} of {results['locks']:,} held locks lost")
