"""The tables of docs/quotas.md, from the result files in bench/results."""

import json
from typing import Any

from bench.commands.overload import HEADS, rows_of
from bench.report.table import cell
from docs.generate import table
from docs.generate.performance import CLOSED_LOOPS, RESULTS

PEAK_S = 60
ROUNDS = 4
SHORT = "**These figures are of a shortened run, and mean little.**\n\n"


def _document(name: str) -> dict[str, Any]:
    document: dict[str, Any] = json.loads((RESULTS / f"{name}.json").read_text(encoding="utf-8"))
    return document


def _machine(document: dict[str, Any]) -> str:
    about = document["machine"]
    return f"The three nodes and the load share {about['cores']} cores ({about['cpu']})."


def _overload() -> str:
    document = _document("overload")
    results, options = document["results"], document["options"]
    rows = [[f"{load:g}x", *map(cell, rest)] for load, *rest in rows_of(results)]
    return (
        (SHORT if options["peak_seconds"] < PEAK_S else "")
        + f"{table(HEADS, rows)}\n\nRates are operations per second, and the capacity is {results['capacity']:,}. "
        f"The tenants have {options['steady_connections']:,} and {options['flood_connections']:,} connections, "
        f"and hold {results['locks']:,} locks with a TTL of {options['ttl']:g} s. {_machine(document)}"
    )


def _cost() -> str:
    document = _document("secured")
    rows = [
        [
            CLOSED_LOOPS[name],
            *map(cell, (one["secured"], one["plain"])),
            f"{one['ratio']:.2f}x"
            + (f" ({one['low']:.2f} to {one['high']:.2f})" if one["low"] else ""),
        ]
        for name, one in document["results"]["figures"].items()
    ]
    heads = ["Workload", "With them, ops/s", "Without, ops/s", "Ratio (95% interval)"]
    return (
        SHORT if document["options"]["rounds"] < ROUNDS else ""
    ) + f"{table(heads, rows)}\n\n{_machine(document)}"


def sections() -> dict[str, str]:
    """Return the tables by section name."""
    return {"overload": _overload(), "cost-of-security": _cost()}
