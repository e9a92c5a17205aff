"""Locks, queues and forced releases as text."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache

from raftlock.cli.commands.locks.lock_json import CACHED_TEXTS_MAX, STATE_NAMES, to_json, utc
from raftlock.cli.output import printable
from raftlock.client import Description, LockInfo

LIST_COLUMNS = ("resource", "state", "owner", "token", "ttl", "waiters", "age", "kind")


@lru_cache(CACHED_TEXTS_MAX)
def age_text(seconds: float) -> str:
    """Format an age by its two largest units, such as 45s, 3m20s or 2d5h."""
    minutes, whole = divmod(int(seconds), 60)
    hours, minutes = divmod(minutes, 60)
    days, hours = divmod(hours, 24)
    if days:
        return f"{days}d{hours}h"
    if hours:
        return f"{hours}h{minutes}m"
    return f"{minutes}m{whole}s" if minutes else f"{whole}s"


def details_text(found: Description) -> str:
    """Return the fields of a sole holder or a table of several, the queue and the forced releases."""
    sections = []
    if len(found.holders) == 1:
        sections.append(_fields(found.holders[0]))
    elif found.holders:
        used = f", weight {found.weight} of {found.limit}" if found.limit else ""
        names = ["owner", "state", "token", "ttl", "age", "kind", "metadata"]
        title = f"holders ({len(found.holders)}{used}):"
        sections.append(_section(title, table(found.holders, names)))
    if found.queue:
        names = ["owner", "waiting", "kind", "metadata"]
        sections.append(_section(f"queue ({len(found.queue)}):", table(found.queue, names)))
    if found.forcings:
        lines = (f"{utc(f.time)}  {f.owner} (token {f.token}) was {f}" for f in found.forcings)
        sections.append(_section("forced out:", map(printable, lines)))
    return "\n\n".join(sections)


def _section(title: str, lines: Iterable[str]) -> str:
    return "\n  ".join([title, *lines])


def _kind(info: LockInfo) -> str:
    """Return the kind, which stands for the weight, the limit and the names too."""
    if (claim := info.claim) is None:
        return "-"
    text: str = claim.kind
    if text == "semaphore":
        text += f" {claim.weight}/{claim.limit}"
    return f"{text}, one of {info.names} names" if info.names > 1 else text


@lru_cache(CACHED_TEXTS_MAX)
def _seconds(seconds: float | None, otherwise: str) -> str:
    return otherwise if seconds is None else f"{seconds:g}s"


_CELLS: dict[str, Callable[[LockInfo], str]] = {
    "resource": lambda info: printable(info.resource),
    "state": lambda info: STATE_NAMES[info.state],
    "owner": lambda info: printable(info.owner),
    "token": lambda info: str(info.token or "-"),
    "ttl": lambda info: _seconds(info.ttl, "session"),
    "expires_in": lambda info: _seconds(info.expires_in, "-"),
    "age": lambda info: age_text(info.age // 1),
    "waiting": lambda info: age_text(info.age // 1),
    "kind": _kind,
    "waiters": lambda info: str(info.waiters),
    "metadata": lambda info: printable(str(info.metadata or "-")),
}
"""The fields for people, by the name of their column."""


def _fields(info: LockInfo) -> str:
    values = to_json(info)
    del values["weight"], values["limit"], values["names"]
    cells = {
        name: _CELLS[name](info) if name in _CELLS else printable(str(value))
        for name, value in values.items()
    }
    if not info.metadata:
        cells["metadata"] = "{}"
    width = max(map(len, cells)) + 1
    return "\n".join(f"{name + ':':<{width}} {cell}" for name, cell in cells.items())


class Table:
    """Locks as aligned lines. No line is known until the widest cell is, so all cells are kept."""

    def __init__(self, names: Sequence[str] = LIST_COLUMNS) -> None:
        self._names = names
        self._widths = [len(name) for name in names]
        self._pages = [names]
        """Each column of a page is one string with a cell on each line, which saves memory."""

    def add(self, page: Sequence[LockInfo]) -> None:
        """Add a row for each lock."""
        if page:
            columns = [[*map(_CELLS[name], page)] for name in self._names]
            widest = (max(map(len, column)) for column in columns)
            self._widths = [*map(max, self._widths, widest, strict=True)]
            self._pages.append([*map("\n".join, columns)])

    def pages(self) -> Iterator[list[str]]:
        """Yield the lines, a page at a time. The first page is the heading."""
        template = "  ".join(f"%-{width}s" for width in self._widths)
        for columns in self._pages:
            rows = zip(*(column.split("\n") for column in columns), strict=True)
            yield [(template % row).rstrip() for row in rows]


def table(found: Sequence[LockInfo], names: Sequence[str] = LIST_COLUMNS) -> list[str]:
    """Return locks as aligned lines."""
    rows = Table(names)
    rows.add(found)
    return [line for page in rows.pages() for line in page]
