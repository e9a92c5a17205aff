"""The filters with which templates turn values into text."""

import math
from datetime import UTC, datetime
from urllib.parse import quote, urlencode

from markupsafe import Markup

NOTHING = "\N{EN DASH}"
ESCAPES_MARKED_MAX = 8
"""A text with more invisible characters than this is not worth an element for each."""
_UNITS = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))


def text(value: str) -> Markup:
    """Return a client's text, isolated from its surroundings, with invisible characters and spaces at its ends as escapes.

    Otherwise two names could look the same, or one could reverse the writing direction of the sentence around it.
    """
    if value.isprintable() and value == value.strip():
        return Markup('<bdi class="text">%s</bdi>') % value
    parts = [c if c.isprintable() else c.encode("unicode_escape").decode() for c in value]
    for end in (0, -1):
        parts[end] = parts[end].replace(" ", r"\x20")
    if sum(len(part) > 1 for part in parts) > ESCAPES_MARKED_MAX:
        return Markup('<bdi class="text escape">%s</bdi>') % "".join(parts)
    marked = (Markup('<span class="escape">%s</span>') % p if len(p) > 1 else p for p in parts)
    return Markup('<bdi class="text">%s</bdi>') % Markup().join(marked)


def link(**query: str | int) -> str:
    """Return the relative URL of a view. A name goes in the query, where browsers leave `..` and `//` alone."""
    given = {name: value for name, value in query.items() if value != ""}
    return "?" + urlencode(given, safe="/:", quote_via=quote)


def number(value: float | None) -> str:
    """Format a count or a rate."""
    if value is None:
        return NOTHING
    return f"{value:,.0f}" if value >= 10 else f"{round(value, 2):g}"


def duration(ms: float | None) -> str:
    """Format milliseconds in at most two units."""
    if ms is None:
        return NOTHING
    if ms < 999.5:
        return f"{number(max(0, round(ms, 1 if ms >= 1 else 2)))} ms"
    if ms < 10_000:
        return f"{round(ms / 1_000, 1):g} s"
    seconds = math.floor(ms / 1_000)
    at = next(at for at, (size, _) in enumerate(_UNITS) if seconds >= size)
    parts = []
    for size, unit in _UNITS[at : at + 2]:
        count, seconds = divmod(seconds, size)
        parts += [f"{count} {unit}"] if count else []
    return " ".join(parts)


def clock(wall_us: int, now_us: int) -> str:
    """Format a time in UTC, as the logs do. The date is left out if it is today's."""
    moment, now = (datetime.fromtimestamp(us // 1_000_000, UTC) for us in (wall_us, now_us))
    return f"{moment:%H:%M:%S}" if moment.date() == now.date() else f"{moment:%Y-%m-%d %H:%M:%S}"


def counted(count: int, noun: str) -> str:
    """Return a number with a noun whose plural ends in s."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"
