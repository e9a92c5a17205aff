"""Locks, queues and forced releases as text and as JSON."""

import time
from collections.abc import Iterable, Sequence
from typing import Any

from raftlock.cli.output import printable
from raftlock.client import Description, Forcing, LockInfo


def utc(wall_s: float) -> str:
    """Format a time to the second."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(wall_s))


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


def to_json(info: LockInfo) -> dict[str, Any]:
    """Return a lock's JSON form."""
    claim = info.claim
    return {
        "resource": info.resource,
        "state": info.state.name.lower(),
        "owner": info.owner,
        "token": info.token,
        "ttl": info.ttl,
        "expires_in": info.expires_in,
        "since": utc(info.since),
        "age": round(info.age, 3),
        "kind": claim and claim.kind,
        "weight": claim and claim.weight,
        "limit": claim and claim.limit,
        "names": claim and info.names,
        "waiters": info.waiters,
        "session": info.session,
        "principal": info.principal,
        "address": info.address,
        "metadata": info.metadata,
    }


def details_json(found: Description) -> dict[str, Any]:
    """Return all holders of a name, its queue and its forced releases."""
    return {
        "holders": [*map(to_json, found.holders)],
        "queue": [*map(to_json, found.queue)],
        "forcings": [*map(_forcing_json, found.forcings)],
    }


def _forcing_json(forcing: Forcing) -> dict[str, Any]:
    return {
        "token": forcing.token,
        "owner": forcing.owner,
        "principal": forcing.principal,
        "address": forcing.address,
        "reason": forcing.reason,
        "time": utc(forcing.time),
    }


def details_text(found: Description) -> str:
    """Return the fields of a sole holder or a table of several, the queue and the forced releases."""
    sections = []
    if len(found.holders) == 1:
        sections.append(_fields(found.holders[0]))
    elif found.holders:
        used = f", weight {found.weight} of {found.limit}" if found.limit else ""
        names = ["owner", "state", "token", "ttl", "age", "kind", "metadata"]
        title = f"holders ({len(found.holders)}{used}):"
        sections.append(_section(title, _table(names, found.holders)))
    if found.queue:
        names = ["owner", "waiting", "kind", "metadata"]
        sections.append(_section(f"queue ({len(found.queue)}):", _table(names, found.queue)))
    if found.forcings:
        lines = (f"{utc(f.time)}  {f.owner} (token {f.token}) was {f}" for f in found.forcings)
        sections.append(_section("forced out:", map(printable, lines)))
    return "\n\n".join(sections)


def table(found: Iterable[LockInfo]) -> str:
    """Return locks as aligned lines."""
    names = ("resource", "state", "owner", "token", "ttl", "waiters", "age", "kind")
    return "\n".join(_table(names, found))


def _section(title: str, lines: Iterable[str]) -> str:
    return "\n  ".join([title, *lines])


def _cells(info: LockInfo) -> dict[str, Any]:
    """Return the fields for people. `kind` stands for the weight, the limit and the names too."""
    cells = to_json(info)
    weight, limit, names = cells.pop("weight"), cells.pop("limit"), cells.pop("names")
    if cells["kind"] == "semaphore":
        cells["kind"] += f" {weight}/{limit}"
    if names and names > 1:
        cells["kind"] += f", one of {names} names"
    return cells | {
        "token": info.token or None,
        "ttl": "session" if info.ttl is None else f"{info.ttl:g}s",
        "expires_in": None if info.expires_in is None else f"{info.expires_in:g}s",
        "age": age_text(info.age),
    }


def _shown(value: Any) -> str:
    return "-" if value is None else printable(str(value))


def _fields(info: LockInfo) -> str:
    cells = _cells(info)
    if info.offer:
        cells["state"] += " (its waiter may already be using it)"
    width = max(map(len, cells)) + 1
    return "\n".join(f"{name + ':':<{width}} {_shown(value)}" for name, value in cells.items())


def _table(names: Sequence[str], found: Iterable[LockInfo]) -> list[str]:
    rows = [list(names)]
    for info in found:
        cells = _cells(info)
        cells |= {"waiting": cells["age"], "metadata": info.metadata or None}
        rows.append([_shown(cells[name]) for name in names])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(map(str.ljust, row, widths, strict=True)).rstrip() for row in rows]
