"""Plain-text tables."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

LATENCY_COLUMNS = {"p50_ms": "p50 ms", "p99_ms": "p99 ms", "max_ms": "max ms"}


def table(heads: Sequence[str], rows: Iterable[Sequence[Any]]) -> str:
    """Format rows under their headings, with text aligned left and numbers right."""
    cells = [[cell(value) for value in row] for row in rows]
    widths = [max(len(head), *(len(row[i]) for row in cells), 1) for i, head in enumerate(heads)]
    left = [i for i in range(len(heads)) if not all(_is_number(row[i]) for row in cells)]
    lines = []
    for row in [list(heads), *cells]:
        padded = [
            text.ljust(width) if i in left else text.rjust(width)
            for i, (text, width) in enumerate(zip(row, widths, strict=True))
        ]
        lines.append("  ".join(padded).rstrip())
    return "\n".join(lines)


def records_table(columns: Mapping[str, str], records: Iterable[Mapping[str, Any]]) -> str:
    """Format one row for each record. `columns` maps a record's keys to their headings."""
    return table(list(columns.values()), [[one.get(key) for key in columns] for one in records])


def cell(value: Any) -> str:
    """Format a value: three significant digits for a small float, a dash for None."""
    if isinstance(value, float):
        return f"{value:,.0f}" if abs(value) >= 1_000 else f"{value:,.3g}" if value else "0"
    if isinstance(value, int):
        return f"{value:,}"
    if isinstance(value, Mapping):
        return ", ".join(f"{k} {v:,}" for k, v in value.items()) or "none"
    return "-" if value is None else str(value)


def _is_number(text: str) -> bool:
    return text == "-" or text.replace(",", "").replace(".", "").replace("-", "").isdigit()
