"""`raftlock top`: the principals, owners and prefixes that have the most locks."""

import json
import sys
from typing import Any

import click

from raftlock.cli.connect import asking, connect, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import EXIT_UNAVAILABLE, aligned, printable, warn
from raftlock.cli.params import Text, json_option
from raftlock.client.top import BY, FIGURES, Report, Row, read

_HEADINGS = ("LOCKS", "WAITERS", "SESSIONS", "REQUESTS/S", "QUOTA")


@click.command()
@click.option("--by", type=click.Choice(BY), help="Show only this table, with more rows.")
@click.option("--prefix", type=Text(), default="", help="Count only names that start with this.")
@json_option
@endpoints_option
def top(by: str | None, prefix: str, as_json: bool, endpoints: str, timeout: float) -> None:
    """Show who has the most locks.

    It ranks principals, owners and prefixes across all shards. ~ marks an estimate.

    \b
    Example:
      raftlock top --by owner --prefix order:

    \b
    Exit codes:
      0   success
      69  a shard is missing from the result
    """

    async def main() -> Report:
        async with connect(endpoints, timeout) as client:
            return await read(client, by, prefix, timeout)

    report = run(main(), asking(timeout))
    click.echo(json.dumps(_to_json(report)) if as_json else _to_text(report))
    for shard, why in report.missing.items():
        warn(f"the result is partial: shard {shard} is missing: {why}")
    if report.missing:
        sys.exit(EXIT_UNAVAILABLE)


def _to_json(report: Report) -> dict[str, Any]:
    return {
        "status": "PARTIAL" if report.missing else "OK",
        "missing": [{"shard": shard, "why": why} for shard, why in report.missing.items()],
        "age_ms": report.age_ms,
        "sample_floor": report.floors,
        **{by: [*map(_row_to_json, rows)] for by, rows in report.tables.items()},
    }


def _row_to_json(row: Row) -> dict[str, Any]:
    figures = row.figures.items()
    return {
        "name": row.name,
        **{name: figure.value for name, figure in figures},
        "estimated": [name for name, figure in figures if figure.is_estimate],
        "quota": {
            name: {"limit": figure.limit, "used": round(figure.used, 4)}
            for name, figure in figures
            if figure.used is not None
        },
    }


def _to_text(report: Report) -> str:
    blocks = [_table(by, rows) for by, rows in report.tables.items() if rows]
    return "\n\n".join([*blocks, *filter(None, [report.note])]) or "no locks are held"


def _table(by: str, rows: list[Row]) -> str:
    nameless = "(anonymous)" if by == "principal" else "(none)"
    lines = [(by.upper(), *_HEADINGS)] + [
        (printable(row.name) or nameless, *map(str, row.figures.values()), row.quota)
        for row in rows
    ]
    columns = [column for column in zip(*lines, strict=True) if any(column[1:])]
    # `aligned` does not pad the last column, so an empty one follows.
    cells = [(*line, "") for line in zip(*columns, strict=True)]
    numbers = [at for at, column in enumerate(columns) if column[0] in _HEADINGS[: len(FIGURES)]]
    return "\n".join(line.rstrip() for line in aligned(cells, right=numbers))
