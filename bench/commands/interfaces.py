"""What users do, through each interface, beside etcd or another reference, against its target.

The sides of a row take turns, and each figure is the median of its rounds. Every load checks its
answers. A row that fails or runs out of time is reported, the others are still measured, and the exit
code is 1. A missed target does not change the exit code.

A figure in "us" is CPU time per request: of the leader's own process, of the gateway of the node that
is asked, of all processes of the cluster, or of the load generator.

All rows take about twelve minutes. They need wrk, Node.js and `make etcd go`.
"""

import argparse
import fnmatch
import sys
import time
from typing import Any

from bench.interfaces import runner
from bench.interfaces.rows import WITH_GATEWAYS, groups
from bench.interfaces.runner import Result, Row
from bench.interfaces.stage import ETCD, Sizes, Stage
from bench.report.machine import machine_line
from bench.report.options import UsageError, count, positive
from bench.report.results import write
from bench.report.table import cell, table
from bench.report.targets import UNITS, wanted

FULL: dict[str, Any] = {"rounds": 5, "seconds": 1.0, "size": 1_000_000}
QUICK: dict[str, Any] = {"rounds": 1, "seconds": 0.2, "size": 10_000}
SIZE_MIN, SIZE_MAX = 1_000, 1_000_000


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--rows", default="*", help="rows, groups or patterns such as 'tls-*', with commas between")
    add("--list", action="store_true", help="print the groups and rows, and measure nothing")
    add("--quick", action="store_true", help="a smoke test: small sizes and one short round")
    add(
        "--rounds",
        type=count,
        help=f"fewer if a row is slow or has no target (default: {FULL['rounds']})",
    )
    add("--seconds", type=positive, help=f"of one side in one round (default: {FULL['seconds']:g})")
    add("--size", type=count, help="locks or records (default: 1e6, which the targets assume)")
    add("--limit", type=positive, default=150.0, help="seconds for a row, with its set-up")


def run(options: argparse.Namespace) -> int:
    for name, default in (QUICK if options.quick else FULL).items():
        setattr(options, name, getattr(options, name) or default)
    if not SIZE_MIN <= (size := options.size) <= SIZE_MAX:
        raise UsageError(f"--size must be from {SIZE_MIN:,} to {SIZE_MAX:,}")
    sizes = Sizes(locks=size, records=size // 2 * 2, holders=size // 10, holds=size // 100)
    chosen = select(groups(sizes), options.rows)
    if options.list:
        lines = [(group, row.name, row.title) for group, rows in chosen.items() for row in rows]
        print(table(("group", "row", "what"), lines))
        return 0
    results: list[Result] = []
    timing = {"rounds": options.rounds, "seconds": options.seconds, "limit_s": options.limit}
    for group, rows in chosen.items():
        with Stage(sizes, gateways=group in WITH_GATEWAYS) as stage:
            for row in rows:
                began = time.monotonic()
                results.append(result := runner.measure(row, stage, **timing))
                said = result.get("error") or _figures(result)
                print(f"{row.name} ({time.monotonic() - began:.0f} s): {said}", file=sys.stderr)
                # After every row, so that an interrupted run keeps what it has measured.
                write(options, {"etcd": ETCD.version.partition(",")[0], "rows": results})
    print(table(("row", "ratio", "target", "verdict", "figures"), map(_line, results)))
    print(machine_line())
    return int(any(result["verdict"] == "failed" for result in results))


def select(all_groups: dict[str, list[Row]], patterns: str) -> dict[str, list[Row]]:
    """Return the rows whose name or group matches. Raise UsageError for a pattern that none does."""
    names: set[str] = set()
    for pattern in patterns.split(","):
        found = {
            row.name
            for group, rows in all_groups.items()
            for row in rows
            if fnmatch.filter((group, row.name), pattern)
        }
        if not found:
            raise UsageError(f"--rows: {pattern!r} matches no row or group (see --list)")
        names |= found
    return {
        group: chosen
        for group, rows in all_groups.items()
        if (chosen := [row for row in rows if row.name in names])
    }


def _figures(result: Result) -> str:
    return "; ".join(
        f"{label} " + ", ".join(f"{cell(float(value))}{UNITS[key]}" for key, value in side.items())
        for label, side in result["sides"].items()
    )


def _line(result: Result) -> tuple[Any, ...]:
    target = wanted(result) if result["target"] else None
    figures = result["error"].partition("\n")[0] if "error" in result else _figures(result)
    return result["name"], result.get("ratio"), target, result["verdict"], figures
