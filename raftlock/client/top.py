"""Asks every shard who has the most, and merges the answers, for `raftlock top` and the web page."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from raftlock.client.errors import (
    BadRequest,
    OutcomeUnknown,
    Overloaded,
    RaftlockError,
    Unavailable,
)
from raftlock_wire.messages import Op
from raftlock_wire.quotas import NEAR_RATIO
from raftlock_wire.top import Group, Ranking, Rankings

if TYPE_CHECKING:
    from raftlock.client.async_client import AsyncClient

BY = ("principal", "owner", "prefix")
FIGURES = ("locks", "waiters", "sessions", "requests_per_second")
ROWS_IN_SUMMARY, ROWS_MAX = 10, 50
POLL_S = 0.05
OLD_MS = 2_000
"""A node reuses the result of a large table for some seconds."""
TOO_OLD = "a node's release is too old for top"
STILL_COUNTING = "it is still counting"

type Ask = Callable[[int], Awaitable[Rankings | str]]
"""Sends one TOP to a shard. Returns the answer, or why there is none."""


class Figure(NamedTuple):
    """A number of all shards together."""

    value: int | None
    is_estimate: bool
    limit: int | None = None
    """The quota, which each shard applies by itself."""
    used: float | None = None
    """The share of that quota, on the shard where it is highest."""

    def __str__(self) -> str:
        return "" if self.value is None else f"{'~' if self.is_estimate else ''}{self.value:,}"


class Row(NamedTuple):
    """One principal, owner or prefix."""

    name: str
    figures: dict[str, Figure]

    @property
    def used(self) -> float:
        """Return the largest share that it uses of any quota."""
        return max(figure.used or 0 for figure in self.figures.values())

    @property
    def quota(self) -> str:
        """Describe the quota that it is closest to, if it has any."""
        shares = [(f.used, name, f) for name, f in self.figures.items() if f.used is not None]
        if not shares:
            return ""
        used, name, figure = max(shares)
        about = "~" if figure.is_estimate else ""
        return f"{about}{used:.0%} of {figure.limit:,} {name.replace('_', ' ')}"


class Report(NamedTuple):
    """The result. It is partial if a shard is `missing`."""

    tables: dict[str, list[Row]]
    floors: dict[str, int]
    """For each table: about how many locks a row needs to show in the sample, or 0."""
    missing: dict[int, str]
    """Why each of these shards is left out."""
    age_ms: int

    @property
    def note(self) -> str:
        """Explain the estimates, and say if the figures are not fresh."""
        rows = [row for table in self.tables.values() for row in table]
        is_marked = any(figure.is_estimate for row in rows for figure in row.figures.values())
        note = "~ marks an estimate." if is_marked else ""
        if floor := max(self.floors.values()):
            note += f" The sample may miss rows with fewer than about {floor:,} locks."
        if self.age_ms >= OLD_MS:
            note += f" The count began {self.age_ms // 1_000} s ago."
        return note.strip()


async def read(client: AsyncClient, by: str | None, prefix: str, timeout_s: float) -> Report:
    """Ask all shards that can have the prefix. Raise RaftlockError if none answers."""
    dispatcher, prefixes = client._dispatcher, (prefix,) if prefix else ()
    await dispatcher.placed()
    shards = dispatcher.shards_of(prefix)

    async def ask(shard: int) -> Rankings | str:
        channel = dispatcher.router.channel(shard)
        try:
            return await dispatcher.request(Rankings, Op.TOP, prefixes, to=channel)
        except BadRequest as error:
            if error.field != "code":
                raise
            return TOO_OLD
        except (Unavailable, OutcomeUnknown, Overloaded) as error:
            if len(shards) == 1:
                raise
            return str(error).removeprefix(f"shard {shard}: ")

    report = await collect(shards, ask, by, timeout_s)
    if len(report.missing) == len(shards):
        why = report.missing[shards[0]]
        raise RaftlockError(why) if why == TOO_OLD else Unavailable(f"no shard has answered: {why}")
    return report


async def collect(shards: Iterable[int], ask: Ask, by: str | None, within_s: float) -> Report:
    """Return one long table, or without `by` a short one of each kind."""
    loop = asyncio.get_running_loop()
    until_s = loop.time() + within_s

    async def result_of(shard: int) -> tuple[int, Rankings | str]:
        while isinstance(answer := await ask(shard), Rankings) and not answer.rankings:
            if loop.time() >= until_s:
                return shard, STILL_COUNTING
            await asyncio.sleep(POLL_S)
        return shard, answer

    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(result_of(shard)) for shard in shards]
    except ExceptionGroup as failures:
        raise failures.exceptions[0] from None
    return merge(dict(task.result() for task in tasks), by)


def merge(results: Mapping[int, Rankings | str], by: str | None) -> Report:
    """Add up the shards' answers."""
    answers = [one for one in results.values() if isinstance(one, Rankings)]
    rankings = {
        kind: [answer.rankings[at] for answer in answers]
        for at, kind in enumerate(BY)
        if by in (None, kind)
    }
    count = ROWS_MAX if by else ROWS_IN_SUMMARY
    return Report(
        tables={kind: _largest(_rows(some), count) for kind, some in rankings.items()},
        floors={kind: sum(one.floor for one in some) for kind, some in rankings.items()},
        missing={shard: why for shard, why in results.items() if isinstance(why, str)},
        age_ms=max((answer.age_ms for answer in answers), default=0),
    )


def _rows(rankings: Sequence[Ranking]) -> list[Row]:
    groups: dict[str, dict[int, Group]] = {}
    for shard, ranking in enumerate(rankings):
        for group in ranking.groups:
            groups.setdefault(group.name, {})[shard] = group
    sampled = [any(one.sampled[at] for one in rankings) for at in range(3)] + [False]
    rows = []
    for name, found in groups.items():
        # A shard that has left the group out may have some of it all the same.
        is_short = any(not (n in found or one.is_complete) for n, one in enumerate(rankings))
        figures = {
            figure: _figure(found.values(), at, is_estimate=is_short or sampled[at])
            for at, figure in enumerate(FIGURES)
        }
        rows.append(Row(name, figures))
    return rows


def _figure(groups: Iterable[Group], at: int, *, is_estimate: bool) -> Figure:
    values, shares = [], []
    for group in groups:
        if (value := (group.locks, group.waiters, group.sessions, group.rate)[at]) is not None:
            values.append(value)
            if group.limits and (limit := group.limits[at]) is not None:
                shares.append((value / limit if limit else float(value > 0), limit))
    if not values:
        return Figure(None, is_estimate=False)
    used, limit = max(shares, default=(None, None))
    return Figure(sum(values), is_estimate, limit, used)


def _largest(rows: Sequence[Row], count: int) -> list[Row]:
    """Return the rows with the most locks. Those near a quota, and the leader by each other figure, are among them."""

    def order(row: Row) -> tuple[list[int], str]:
        return [-(figure.value or 0) for figure in row.figures.values()], row.name

    ordered, chosen = sorted(rows, key=order), {}
    for figure in FIGURES[1:]:
        values = [row.figures[figure].value or 0 for row in ordered]
        if any(values):
            first = ordered[values.index(max(values))]
            chosen[first.name] = first
    near = [row for row in ordered if row.used >= NEAR_RATIO]
    for row in sorted(near, key=lambda row: -row.used)[: count // 2] + ordered:
        if len(chosen) < count:
            chosen[row.name] = row
    return sorted(chosen.values(), key=order)
