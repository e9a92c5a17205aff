"""The report as a self-contained, responsive HTML page with tables and plots.

Plots are SVG in data units, stretched to fit. Their labels are HTML text, which keeps its size on a
phone.
"""

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from html import escape

from raftlock.audit.query.report import OPEN, SERIES, Tally
from raftlock.audit.segments.reader import missing_text
from raftlock.cli.output import printable

type Cell = str | int | float
"""A table cell: text, a count (int) or milliseconds (float)."""

STACKED = ("granted", "queued", "refused")
"""The frequent events, which share a plot. Rare ones would be invisible there, and get their own.
"""
UNITS = ((86_400_000, "d", 1), (3_600_000, "h", 1), (60_000, "min", 1), (1_000, "s", 3))
"""Duration units as (milliseconds, name, decimals). A unit is used from ten times its size."""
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
_OUTCOMES = {
    "its wait was over": "timed out",
    "its session ended": "session ended",
    "its client closed it": "session closed",
    "it was cancelled": "cancelled",
    "a later acquire took its place": "replaced by a later acquire",
}
"""Labels for the reasons in records, which are part of the shipped format and cannot be reworded."""

_STYLE = """
:root { color-scheme: light dark; --ink: #1c2928; --soft: #5d6b69; --paper: #fff; --line: #e0e6e5; --tile: #f3f6f5;
  --granted: #2a9d8f; --queued: #efb643; --refused: #8b6fc4; --expired: #e2582c; --forced: #b80f46; }
@media (prefers-color-scheme: dark) {
  :root { --ink: #e2e9e7; --soft: #9aa8a6; --paper: #141a1b; --line: #2e3839; --tile: #1e2627;
    --granted: #35a898; --queued: #d9a43a; --refused: #9d83d6; --expired: #f0703f; --forced: #ff5c8a; } }
* { box-sizing: border-box; }
body { font: 15px/1.5 system-ui, sans-serif; color: var(--ink); background: var(--paper); max-width: 960px;
  margin: 0 auto; padding: 1.8rem 1rem 3rem; overflow-wrap: anywhere; -webkit-text-size-adjust: 100%; }
h1 { font-size: 1.6rem; line-height: 1.25; margin: 0 0 .3rem; }
h2 { font-size: 1.15rem; margin: 2.4rem 0 .2rem; }
p { margin: 0 0 .5rem; } .soft, .zero { color: var(--soft); }
.tiles { display: flex; flex-wrap: wrap; gap: .6rem; margin: 1.3rem 0; }
.tiles div { flex: 1 0 6.2rem; background: var(--tile); border-radius: 8px; padding: .5rem .8rem; font-size: .9rem; color: var(--soft); }
.tiles b { display: block; font-size: 1.4rem; line-height: 1.3; color: var(--ink); white-space: nowrap; }
.pair { display: grid; grid-template-columns: repeat(auto-fit, minmax(min(22rem, 100%), 1fr)); gap: 0 2.5rem; }
.plot { position: relative; margin: 0; padding: 0 .4rem 1.6rem 2.6rem; font-size: .78rem; line-height: 1; }
.pair .plot { padding-top: .6rem; }
.key { padding: .7rem 0 .6rem; font-size: .85rem; } .key span { margin-right: 1rem; white-space: nowrap; }
.key i { display: inline-block; width: .75em; height: .75em; border-radius: 2px; margin-right: .35em; }
.panel { position: relative; border-bottom: 1px solid var(--soft); } .panel svg { position: relative; }
.panel u { position: absolute; left: 0; right: 0; border-top: 1px solid var(--line); text-decoration: none; }
.panel u span { position: absolute; right: 100%; margin-right: .5em; transform: translateY(-50%); color: var(--soft);
  white-space: nowrap; }
svg { display: block; width: 100%; height: 100%; }
.x { position: relative; color: var(--soft); }
.x span { position: absolute; top: .5rem; transform: translateX(-50%); white-space: nowrap; }
.x span::before { content: ""; position: absolute; left: 50%; top: -.5rem; height: .3rem; border-left: 1px solid; }
.spots { position: absolute; inset: 0 .4rem 1.6rem 2.6rem; }
.spots rect { fill: transparent; } .spots rect:hover { fill: var(--ink); fill-opacity: .12; }
table { border-collapse: collapse; width: 100%; font-size: .92rem; line-height: 1.35; } table.few { width: auto; }
th, td { text-align: left; vertical-align: top; padding: .4rem 0 .4rem 1.4rem; border-bottom: 1px solid var(--line);
  min-width: 5.5rem; }
th { font-weight: 500; color: var(--soft); vertical-align: bottom; }
th:first-child, td:first-child { padding-left: 0; min-width: 12rem; }
.n { text-align: right; white-space: nowrap; font-variant-numeric: tabular-nums; min-width: 0; }
@media (max-width: 700px) {
  table, tbody { display: block; } thead, td.zero { display: none; }
  tr { display: flex; flex-wrap: wrap; gap: 0 1rem; padding: .45rem 0; border-bottom: 1px solid var(--line); }
  td, td:first-child { border: 0; padding: 0; min-width: 0; text-align: left; }
  td:first-child { flex-basis: 100%; font-weight: 600; }
  td + td::before { content: attr(data-as) " "; color: var(--soft); } }
"""


def page(
    tally: Tally,
    *,
    source: str,
    top: int,
    prefix: str = "",
    missing: Sequence[tuple[int, int]] = (),
    begins: str = "",
) -> str:
    """Return the page, with tables of `top` rows.

    `prefix` is the query's resource prefix. `begins` is the warning, if any, that the records start
    later than requested.
    """
    span = _span(tally)
    about = (
        f"{span}, {tally.rows:,} records from {source}" if tally.rows else f"{span} from {source}"
    )
    about += f", only locks with the prefix {prefix}" if prefix else ""
    parts = [
        "<!doctype html><html lang='en'><meta charset='utf-8'>",
        "<meta name='viewport' content='width=device-width, initial-scale=1'>",
        f"<title>Lock activity, {escape(span)}</title><style>{_STYLE}</style>",
        f"<h1>Lock activity</h1><p class='soft'>{escape(printable(about))}</p>",
    ]
    if begins:
        parts.append(f"<p><b>{escape(begins[0].upper() + begins[1:])}.</b></p>")
    parts += [f"<p><b>{missing_text(first, last).capitalize()}.</b></p>" for first, last in missing]
    if tally.uses.cut:
        parts.append(
            "<p>There were too many distinct locks to track: per-lock counts may be too low.</p>"
        )
    parts += [_tiles(tally), *_timeline(tally), *_tables_of_locks(tally, top), *_times(tally)]
    parts += [*_longest(tally, top), *_incidents(tally, top)]
    return "\n".join(parts) + "</html>\n"


def outcome(end: str, unfinished: str) -> str:
    """Return the label for how a hold or wait ended; `unfinished` if it has not."""
    return unfinished if end == OPEN else _OUTCOMES.get(end, end)


def time_span(ms: float, *, longest: float = 0.0) -> str:
    """Format a duration in the unit of its column's `longest`, or in its own if much shorter."""
    if 0 < ms < 1:
        return "< 0.001 s"
    unit_ms, unit, digits = next((u for u in UNITS if max(ms, longest) >= 10 * u[0]), UNITS[-1])
    if 0 < ms < unit_ms / 10 and unit != "s":
        return time_span(ms)
    return f"{ms / unit_ms:.{digits}f} {unit}"


def in_words(rows: Sequence[Sequence[Cell]]) -> list[tuple[str, ...]]:
    """Format a table's cells, with thousands separators and one duration unit per column."""
    columns = []
    for cells in zip(*rows, strict=True):
        longest = max((cell for cell in cells if isinstance(cell, float)), default=0.0)
        columns.append([_word(cell, longest) for cell in cells])
    return list(zip(*columns, strict=True))


def _word(cell: Cell, longest: float) -> str:
    if isinstance(cell, float):
        return time_span(cell, longest=longest)
    return f"{cell:,}" if isinstance(cell, int) else cell


def _span(tally: Tally) -> str:
    if not tally.rows:
        return "no records"
    first, last = (datetime.fromisoformat(time) for time in (tally.first, tally.last))
    until = f"{last:%H:%M:%S}" if first.date() == last.date() else f"{last:%Y-%m-%d %H:%M:%S}"
    return f"{first:%Y-%m-%d %H:%M:%S} to {until} UTC"


def _tiles(tally: Tally) -> str:
    count = sum(tally.timeline.bins, Counter[str]())
    cells = [*((count[name], name) for name in SERIES), (tally.still_held, "still held")]
    return (
        f"<div class='tiles'>{''.join(f'<div><b>{n:,}</b>{name}</div>' for n, name in cells)}</div>"
    )


def _timeline(tally: Tally) -> Iterable[str]:
    """Draw events over time, as plots that share one time axis."""
    bins, width_s, start = tally.timeline.bins, tally.timeline.width_s, tally.timeline.start
    if not bins:
        return
    step = f"{width_s:.0f} s" if width_s < 600 else time_span(width_s * 1_000)
    shown = [name for name in STACKED if any(one[name] for one in bins)]
    yield f"<h2>Over time</h2><p class='soft'>Counts per {step} interval. Times are UTC.</p>"
    yield "<figure class='plot'>"
    yield _key(shown) + _panel(_stack(bins), scale(max(_stacked(one) for one in bins)), height=11)
    for name in SERIES:
        most = max(one[name] for one in bins)
        if name not in STACKED and most:
            yield _key((name,)) + _panel(_spikes(bins, name, most), (most,), height=2.2)
    yield _x_axis(clock_labels(start, start + width_s * len(bins)))
    spots = (
        f"<rect x='{i}' width='1' height='1'><title>{_tooltip(start + i * width_s, one)}</title></rect>"
        for i, one in enumerate(bins)
        if one
    )
    # The tooltip layer covers all plots, so that hovering anywhere shows an interval's counts.
    yield f"<div class='spots'>{_svg(len(bins), 1, spots)}</div></figure>"


def _stacked(one: Counter[str]) -> int:
    return sum(one[name] for name in STACKED)


def _tooltip(seconds: float, one: Counter[str]) -> str:
    counts = ", ".join(f"{one[name]:,} {name}" for name in SERIES if one[name])
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M:%S}: {counts}"


def _stack(bins: Sequence[Counter[str]]) -> str:
    """Draw stacked areas as overlapping cumulative sums, which leaves no seams between them."""
    top = scale(max(_stacked(one) for one in bins))[-1]
    areas = []
    for shown in range(len(STACKED), 0, -1):
        steps = (f"V{top - sum(one[n] for n in STACKED[:shown])}h1" for one in bins)
        fill = f"fill:var(--{STACKED[shown - 1]})"
        areas.append(f"<path style='{fill}' d='M0 {top}{''.join(steps)}V{top}z'/>")
    return _svg(len(bins), top, areas)


def _spikes(bins: Sequence[Counter[str]], name: str, most: int) -> str:
    """Draw rare events with a fixed width and a minimum height, to stay visible on a phone."""
    lines = (
        f"M{i}.5 {most}v-{max(one[name], most / 10):g}" for i, one in enumerate(bins) if one[name]
    )
    style = f"stroke:var(--{name});stroke-width:3px"
    path = f"<path vector-effect='non-scaling-stroke' style='{style}' d='{''.join(lines)}'/>"
    return _svg(len(bins), most, (path,))


def _times(tally: Tally) -> Iterable[str]:
    """Draw histograms of hold and wait times, with one bar per power of two."""
    yield "<div class='pair'>"
    for title, what, counts, colour in (
        ("How long locks were held", "holds", tally.hold_times, "granted"),
        ("How long acquires waited in queues", "waits", tally.wait_times, "queued"),
    ):
        if not counts:
            continue
        low, high = min(counts), max(counts) + 1
        numbers = scale(max(counts.values()))
        bars = (
            _bar(power - low, count, numbers[-1], f"fill:var(--{colour})", _between(power))
            for power, count in sorted(counts.items())
        )
        yield f"<section><h2>{title}</h2><p class='soft'>Completed {what}: {sum(counts.values()):,}.</p>"
        yield f"<figure class='plot'>{_panel(_svg(high - low, numbers[-1], bars), numbers, height=9)}"
        yield f"{_x_axis(duration_labels(low, high))}</figure></section>"
    yield "</div>"


def _bar(at: int, count: int, top: int, style: str, what: str) -> str:
    """Draw a bar with a minimum height, so that the few longest holds stay visible."""
    height = max(count, top / 70)
    size = f"x='{at}.04' y='{top - height:g}' width='.92' height='{height:g}'"
    return f"<rect {size} style='{style}'><title>{what}: {count:,}</title></rect>"


def _between(power: int) -> str:
    """Describe the range of a histogram bucket."""
    if power == 0:
        return time_span(0.5)
    return f"{time_span(2.0 ** (power - 1))} to {time_span(2.0**power)}"


def _svg(width: int, height: int, body: Iterable[str]) -> str:
    box = f"viewBox='0 0 {width} {height}' preserveAspectRatio='none'"
    return f"<svg {box}>{''.join(body)}</svg>"


def _key(names: Iterable[str]) -> str:
    keys = (f"<span><i style='background:var(--{name})'></i>{name}</span>" for name in names)
    return f"<div class='key'>{''.join(keys)}</div>"


def _panel(drawn: str, numbers: Sequence[int], *, height: float) -> str:
    """Return a plot with labelled grid lines. `height` is in rem."""
    lines = (
        f"<u style='bottom:{n / numbers[-1]:.2%}'><span>{_short(n)}</span></u>" for n in numbers
    )
    return f"<div class='panel' style='height:{height}rem'>{''.join(lines)}{drawn}</div>"


def _x_axis(labels: Iterable[tuple[float, str]]) -> str:
    spans = (f"<span style='left:{at:.2%}'>{label}</span>" for at, label in labels)
    return f"<div class='x'>{''.join(spans)}</div>"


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


def clock_labels(start: float, end: float) -> list[tuple[float, str]]:
    """Return labels for round times, each with its position as a fraction of the axis."""
    # Labels without seconds are narrower, so one more fits.
    fits = (s for s in CLOCK_STEPS if (TICKS + (s >= 60)) * s >= end - start)
    step = next(fits, CLOCK_STEPS[-1])
    labels = []
    for seconds in range(math.ceil(start / step) * step, math.floor(end) + 1, step):
        form = "%d %b" if seconds % 86_400 == 0 else "%H:%M" if step >= 60 else "%H:%M:%S"
        label = f"{datetime.fromtimestamp(seconds, UTC):{form}}"
        labels.append(((seconds - start) / (end - start), label))
    return labels


def duration_labels(low: int, high: int) -> list[tuple[float, str]]:
    """Return the labels for round durations that fit on a histogram's logarithmic axis."""
    labels: list[tuple[float, str]] = []
    for ms, name in ROUND_TIMES:
        at = (math.log2(ms) + 1 - low) / (high - low)
        if 0 <= at <= 1 and (not labels or at - labels[-1][0] >= 1 / (TICKS + 1)):
            labels.append((at, name))
    return labels


def _tables_of_locks(tally: Tally, top: int) -> Iterable[str]:
    hot = [
        (name, use.granted, use.refused, use.queued, use.expired, use.held_ms, use.held_max_ms)
        for name, use in tally.uses.top(top)
    ]
    head = ("lock", "granted", "refused", "queued", "expired", "total held", "longest")
    count = f"{len(tally.uses):,}{' or more' if tally.uses.cut else ''}"
    note = f"Top {len(hot)} of {count}, by number of acquire requests."
    yield _table("Hot locks", head, hot, note=note)
    contended = [
        (name, use.waited_ms, use.waited_max_ms, use.queued, use.refused)
        for name, use in tally.uses.top(top, by=lambda use: use.waited_ms)
    ]
    columns = ("lock", "total wait", "longest", "queued", "refused")
    note = "By total time that clients spent waiting."
    yield _table("Contention", columns, contended, note=note)


def _longest(tally: Tally, top: int) -> Iterable[str]:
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
        yield _table(title, ("lock", "duration", "owner", "since", "outcome"), rows)


def _incidents(tally: Tally, top: int) -> Iterable[str]:
    expired = [(owner, count[0]) for owner, count in tally.expired_owners.top(top)]
    yield _table("Expired leases and offers by owner", ("owner", "count"), expired)
    forced = [
        (
            row["resource"], row.get("owner", ""), _moment(tally, row["time"]), row.get("reason", ""),
            row.get("when", ""), row.get("principal") or row.get("address") or "",
        )
        for row in reversed(tally.forced[-top:])
    ]  # fmt: skip
    head = ("lock", "holder", "time", "reason", "when", "by")
    yield _table(f"Forced releases ({tally.forced_count:,})", head, forced)
    denied = [(*key, count[0]) for key, count in tally.denied.top(top)]
    yield _table("Denied requests", ("operation", "status", "client", "host", "count"), denied)


def _moment(tally: Tally, time: str) -> str:
    """Format a row's time, omitting the date if the report covers a single day."""
    return time[11:19] if tally.first[:10] == tally.last[:10] else f"{time[:10]} {time[11:19]}"


def _table(
    title: str, head: Sequence[str], rows: Sequence[Sequence[Cell]], *, note: str = ""
) -> str:
    """Return a table. On a phone, each row becomes a paragraph of labelled values."""
    if not rows:
        return f"<h2>{escape(title)}</h2><p class='soft'>None.</p>"
    kinds = ["" if isinstance(cell, str) else " class='n'" for cell in rows[0]]
    heads = "".join(f"<th{kind}>{name}</th>" for name, kind in zip(head, kinds, strict=True))
    lines = []
    for row, words in zip(rows, in_words(rows), strict=True):
        cells = (
            f"<td data-as='{name}' class='{_kind(cell)}'>{escape(printable(text))}</td>"
            for name, cell, text in zip(head, row, words, strict=True)
        )
        lines.append(f"<tr>{''.join(cells)}</tr>")
    few = " class='few'" if len(head) == 2 else ""
    table = f"<table{few}><thead><tr>{heads}</tr></thead><tbody>{''.join(lines)}</tbody></table>"
    about = f"<p class='soft'>{note}</p>" if note else ""
    return f"<h2>{escape(title)}</h2>{about}{table}"


def _kind(cell: Cell) -> str:
    number = "" if isinstance(cell, str) else "n "
    return f"{number}{'' if cell else 'zero'}".strip()
