"""`raftlock audit report`: a summary of lock usage as text, JSON or HTML."""

from collections.abc import Sequence
from dataclasses import asdict
from itertools import batched
from pathlib import Path
from typing import Any

import click

from raftlock.audit.analysis.report import Tally
from raftlock.audit.query.filter import RowFilter
from raftlock.audit.shards import about
from raftlock.audit.sources.logs import Logs
from raftlock.audit.stores.whole_file import whole_file
from raftlock.cli.audit.output.coverage import reading, warn_missing, warnings_of
from raftlock.cli.audit.output.report_page import page
from raftlock.cli.audit.output.report_text import Cell, in_words, outcome
from raftlock.cli.audit.sources.options import only_shard, open_logs, source_options
from raftlock.cli.output import emit, fail, printable
from raftlock.cli.params import Integer, Text, UserPath, json_option
from raftlock.cli.times import describe_span, shown, span, times_options

BATCH_ROWS = 256


@click.command()
@source_options
@only_shard
@times_options
@click.option("--prefix", type=Text(), help="Only resources with this prefix.")
@click.option(
    "--top",
    type=Integer(1, 1_000),
    default=10,
    show_default=True,
    help="Rows per table (at most 20 for the longest holds and waits).",
)
@click.option(
    "--html",
    type=UserPath(dir_okay=False, path_type=Path),
    help="Also write a self-contained HTML page with charts.",
)
@json_option
def report(
    shard: int | None,
    since: str | None,
    until: str | None,
    prefix: str | None,
    top: int,
    html: Path | None,
    as_json: bool,
    **flags: Any,
) -> None:
    """Summarize lock usage as tables or an HTML page.

    Shows the busiest locks, contention, the longest holds and waits, expiries
    by owner, forced releases and denied requests. To bound memory, the least
    used locks are dropped beyond 40,000 names, and the report says so.

    \b
    Examples:
      raftlock audit report --since 24h --html report.html
      raftlock audit report --from s3://locks-audit/prod --since 7d \\
          --prefix order: --json

    \b
    Exit codes:
      0   success
      1   records are damaged, or access was denied
      2   invalid usage
      69  the object store or all nodes (of any one shard) are unreachable
    """
    began, ended = span(since, until)
    row_filter = RowFilter(prefix=prefix, since=began, until=ended)
    logs, tally = open_logs(flags, row_filter, shard), Tally()
    with reading(logs, "summarizing") as update_progress:
        for rows in batched(logs.rows(), BATCH_ROWS, strict=False):
            tally.add(rows)
            update_progress()
    tally.finish()
    has_result = bool(tally.rows) or not logs.unreachable
    if html is not None and has_result:
        # If no node responded, an empty page must not replace the previous one.
        text = page(
            tally,
            source=logs.description + ("" if shard is None else f", shard {shard}"),
            top=top,
            prefix=prefix or "",
            warnings=[
                *(about(log, "no node answered") for log, _ in logs.unreachable if log),
                *warnings_of(logs),
            ],
        )
        try:
            with whole_file(html) as file:
                file.write(text.encode())
        except OSError as error:
            fail(f"--html: {html}: {error.strerror or error}")
    if as_json or has_result:
        text = as_text(tally, top, time_range=describe_span(began, ended))
        emit(as_json, {**to_json(tally, top), **_coverage(logs, tally)}, text)
    warn_missing(logs)


def _coverage(logs: Logs, tally: Tally) -> dict[str, Any]:
    """Return the JSON form of what the report lacks. On a set, `begins` is given for each shard."""
    missing: list[dict[str, Any]] = []
    begins: dict[int, dict[str, Any] | None] = {}
    for part in logs.parts:
        where = {} if part.log is None else part.log.columns
        missing += [{**where, "first": a, "last": b or None} for a, b in part.cost.missing]
        first = part.beginning
        at = None if first is None else {"index": first.entry_index, "time": shown(first.time)}
        begins.setdefault(where.get("shard", 0), at)
    if not logs.is_sharded:
        return {"missing": missing, "begins": begins[0]}
    unread = sorted({*logs.absent, *(log.shard for log, _ in logs.unreachable if log)})
    missing += [{"shard": number, "first": 1, "last": None} for number in unread]
    shards = [{"shard": n, "records": tally.shards[n], "begins": at} for n, at in begins.items()]
    return {"missing": missing, "shards": shards}


def to_json(tally: Tally, top: int) -> dict[str, Any]:
    """Return the report's JSON form."""
    return {
        "records": tally.rows,
        "first": tally.first or None,
        "last": tally.last or None,
        "names_forgotten": tally.uses.cut,
        "operations": [
            {"operation": operation, "status": status, "count": count}
            for (operation, status), count in tally.operations.most_common()
        ],
        "hot": [{"resource": name, **asdict(use)} for name, use in tally.uses.top(top)],
        "contended": [
            {"resource": name, **asdict(use)}
            for name, use in tally.uses.top(top, by=lambda use: use.waited_ms)
        ],
        "longest_holds": [one._asdict() for one in sorted(tally.holds, reverse=True)[:top]],
        "longest_waits": [one._asdict() for one in sorted(tally.waits, reverse=True)[:top]],
        "expired_by_owner": [
            {"owner": owner, "count": count[0]} for owner, count in tally.expired_owners.top(top)
        ],
        "forced_count": tally.forced_count,
        "forced": tally.forced[-top:],
        "denied": [
            {"operation": operation, "status": status, "who": who, "host": host, "count": count[0]}
            for (operation, status, who, host), count in tally.denied.top(top)
        ],
        "still_held": tally.still_held,
    }


def as_text(tally: Tally, top: int, time_range: str = "") -> str:
    """Format the report as text. `time_range` describes the requested time range."""
    if not tally.rows:
        return f"no records{time_range}"
    lines = [f"{tally.rows:,} records, {tally.first} to {tally.last}"]
    if tally.uses.cut:
        lines.append("too many distinct locks to track: per-lock counts may be too low")
    if tally.shards:
        lines += _table(
            "shards", ("records",), [(f"shard {n}", c) for n, c in sorted(tally.shards.items())]
        )
    hot = [
        (name, use.granted, use.refused, use.queued, use.expired, use.held_ms, use.held_max_ms)
        for name, use in tally.uses.top(top)
    ]
    lines += _table(
        "hot locks", ("granted", "refused", "queued", "expired", "held", "longest"), hot
    )
    contended = [
        (name, use.queued, use.waited_ms, use.waited_max_ms)
        for name, use in tally.uses.top(top, by=lambda use: use.waited_ms)
    ]
    lines += _table("contention", ("queued", "waited", "longest"), contended)
    for title, found, unfinished in (
        ("longest holds", tally.holds, "still held"),
        ("longest waits", tally.waits, "still waiting"),
    ):
        longest = [
            (o.resource, o.ms, o.owner, o.since, outcome(o.end, unfinished))
            for o in sorted(found, reverse=True)[:top]
        ]
        lines += _table(title, ("duration", "owner", "since", "outcome"), longest)
    expired = [(owner, count[0]) for owner, count in tally.expired_owners.top(top)]
    lines += _table("expiries by owner", ("count",), expired)
    forced = [
        (
            r["resource"],
            r.get("owner", ""),
            r.get("when", ""),
            r["time"],
            r.get("principal") or r.get("address") or "",
            r.get("reason", ""),
        )
        for r in tally.forced[-top:]
    ]
    lines += _table("forced releases", ("holder", "when", "time", "by", "reason"), forced)
    denied = [
        (f"{op} {status}", who, host, n[0]) for (op, status, who, host), n in tally.denied.top(top)
    ]
    lines += _table("denied requests", ("client", "host", "count"), denied)
    return "\n".join(lines)


def _table(title: str, head: Sequence[str], rows: Sequence[Sequence[Cell]]) -> list[str]:
    if not rows:
        return ["", f"{title}: none"]
    cells = [[title, *head], *(list(map(printable, row)) for row in in_words(rows))]
    widths = [max(len(row[i]) for row in cells) for i in range(len(cells[0]))]
    sides = ["<" if isinstance(cell, str) else ">" for cell in rows[0]]
    lines = [
        "  ".join(f"{c:{side}{width}}" for c, side, width in zip(row, sides, widths, strict=True))
        for row in cells
    ]
    return ["", *map(str.rstrip, lines)]
