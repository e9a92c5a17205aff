"""The report as a self-contained, responsive HTML page: the values for `templates/report.html`."""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime

from raftlock.audit.analysis.report import SERIES, Tally
from raftlock.cli.audit.output.report_plots import histogram, time_plot
from raftlock.cli.audit.output.report_text import Cell, in_words, outcome
from raftlock.cli.output import printable
from raftlock.templating import template_environment


@dataclass(frozen=True, slots=True)
class Table:
    """A titled table of the page."""

    title: str
    head: Sequence[str]
    rows: Sequence[Sequence[Cell]]
    note: str = ""

    @property
    def texts(self) -> list[list[str]]:
        """Return the rows as they are shown, with control characters spelled out."""
        return [[printable(text) for text in row] for row in in_words(self.rows)]


def page(
    tally: Tally,
    *,
    source: str,
    top: int,
    prefix: str = "",
    warnings: Sequence[str] = (),
) -> str:
    """Return the page, with tables of `top` rows.

    `prefix` is the query's resource prefix. `warnings` say which records are missing.
    """
    counts = sum(tally.timeline.bins, Counter[str]())
    template = template_environment("raftlock.cli.audit.output").get_template("report.html")
    return template.render(
        span=_span(tally),
        records=tally.rows,
        source=printable(source),
        prefix=printable(prefix),
        warnings=[*map(printable, warnings)],
        names_forgotten=tally.uses.cut,
        tiles={name: counts[name] for name in SERIES} | {"still held": tally.still_held},
        over_time=time_plot(tally.timeline),
        lock_tables=_tables_of_locks(tally, top),
        hold_times=histogram(tally.hold_times),
        wait_times=histogram(tally.wait_times),
        other_tables=[*_longest(tally, top), *_incidents(tally, top)],
    )


def _span(tally: Tally) -> str:
    if not tally.rows:
        return "no records"
    first, last = (datetime.fromisoformat(time) for time in (tally.first, tally.last))
    until = f"{last:%H:%M:%S}" if first.date() == last.date() else f"{last:%Y-%m-%d %H:%M:%S}"
    return f"{first:%Y-%m-%d %H:%M:%S} to {until} UTC"


def _tables_of_locks(tally: Tally, top: int) -> Iterable[Table]:
    hot = [
        (name, use.granted, use.refused, use.queued, use.expired, use.held_ms, use.held_max_ms)
        for name, use in tally.uses.top(top)
    ]
    head = ("lock", "granted", "refused", "queued", "expired", "total held", "longest")
    count = f"{len(tally.uses):,}{' or more' if tally.uses.cut else ''}"
    note = f"Top {len(hot)} of {count}, by number of acquire requests."
    yield Table("Hot locks", head, hot, note=note)
    contended = [
        (name, use.waited_ms, use.waited_max_ms, use.queued, use.refused)
        for name, use in tally.uses.top(top, by=lambda use: use.waited_ms)
    ]
    columns = ("lock", "total wait", "longest", "queued", "refused")
    note = "By total time that clients spent waiting."
    yield Table("Contention", columns, contended, note=note)
    if tally.shards:
        records = [(f"shard {number}", count) for number, count in sorted(tally.shards.items())]
        yield Table("Shards", ("shard", "records"), records)


def _longest(tally: Tally, top: int) -> Iterable[Table]:
    for title, found, unfinished in (
        ("Longest holds", tally.holds, "still held"),
        ("Longest waits", tally.waits, "still waiting"),
    ):
        rows = [
            (
                one.resource,
                one.ms,
                one.owner,
                _moment(tally, one.since),
                outcome(one.end, unfinished),
            )
            for one in sorted(found, reverse=True)[:top]
        ]
        yield Table(title, ("lock", "duration", "owner", "since", "outcome"), rows)


def _incidents(tally: Tally, top: int) -> Iterable[Table]:
    expired = [(owner, count[0]) for owner, count in tally.expired_owners.top(top)]
    yield Table("Expired leases and offers by owner", ("owner", "count"), expired)
    forced = [
        (
            row["resource"], row.get("owner", ""), _moment(tally, row["time"]), row.get("reason", ""),
            row.get("when", ""), row.get("principal") or row.get("address") or "",
        )
        for row in reversed(tally.forced[-top:])
    ]  # fmt: skip
    head = ("lock", "holder", "time", "reason", "when", "by")
    yield Table(f"Forced releases ({tally.forced_count:,})", head, forced)
    denied = [(*key, count[0]) for key, count in tally.denied.top(top)]
    yield Table("Denied requests", ("operation", "status", "client", "host", "count"), denied)


def _moment(tally: Tally, time: str) -> str:
    """Format a row's time, omitting the date if the report covers a single day."""
    return time[11:19] if tally.first[:10] == tally.last[:10] else f"{time[:10]} {time[11:19]}"
