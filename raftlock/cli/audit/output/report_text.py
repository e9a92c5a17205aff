"""How the report writes counts, durations and outcomes, in a terminal and on its page."""

from collections.abc import Sequence

from raftlock.audit.analysis.report import OPEN

type Cell = str | int | float
"""A table cell: text, a count (int) or milliseconds (float)."""

UNITS = ((86_400_000, "d", 1), (3_600_000, "h", 1), (60_000, "min", 1), (1_000, "s", 3))
"""Duration units as (milliseconds, name, decimals). A unit is used from ten times its size."""
_OUTCOMES = {
    "its wait was over": "timed out",
    "its session ended": "session ended",
    "its client closed it": "session closed",
    "it was cancelled": "cancelled",
    "a later acquire took its place": "replaced by a later acquire",
}
"""Labels for the reasons in records, which are part of the shipped format and cannot be reworded."""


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
