"""Tables, sizes and dollars as `raftlock plan` and `raftlock audit estimate` print them."""

from collections.abc import Sequence


def aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    """Return the rows as lines, with their cells in columns."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    ]


def dollars(value: float) -> str:
    """Format an amount, with cents if it is small."""
    return f"${value:,.2f}" if value < 100 else f"${value:,.0f}"


def size(value: float) -> str:
    """Format a size in decimal units, as storage is priced."""
    for unit in ("B", "kB", "MB", "GB", "TB"):
        if value < 999.5:
            return f"{value:.3g} {unit}"
        value /= 1_000
    return f"{value:.3g} PB"
