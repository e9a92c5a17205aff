"""Reads a backup from each shard's leader, for `raftlock backup`."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any, NamedTuple

from raftlock.client.async_client import AsyncClient
from raftlock.client.errors import ChangeRefused, Unavailable
from raftlock.client.values import Shards
from raftlock_wire.answers import BackupPage
from raftlock_wire.messages import Op

ATTEMPTS_MAX = 5
"""A backup starts again when the leader changes."""

type OnProgress = Callable[[int, int], None]
"""Is told after each page how many keys, locks and sessions are done, and how many there are."""


class Contents(NamedTuple):
    """What the pages of one backup hold together. The protocol describes the fields."""

    values: dict[str, Any]
    settings: dict[str, Any]
    keys: list[tuple[Any, ...]]


async def read_shards(client: AsyncClient, on_progress: OnProgress) -> list[Contents]:
    """Return the state of every shard. Raise RaftlockError, which names those that are missing."""
    shards = await client.shards()
    progress: dict[int, tuple[int, int]] = {}

    def add_up(number: int, done: int, total: int) -> None:
        progress[number] = (done, total)
        dones, totals = zip(*progress.values(), strict=True)
        on_progress(sum(dones), sum(totals))

    return await on_shards(
        shards,
        range(len(shards.shards)),
        lambda n: read_backup(client.shard(n), partial(add_up, n)),
    )


async def on_shards[Value](
    shards: Shards, numbers: Iterable[int], call: Callable[[int], Awaitable[Value]]
) -> list[Value]:
    """Call for these shards of a set at once. If several are unavailable, the error names each."""
    results = await asyncio.gather(*map(call, numbers), return_exceptions=True)
    errors = [result for result in results if isinstance(result, BaseException)]
    if errors and all(isinstance(error, Unavailable) for error in errors):
        whys = [str(error) for error in errors]
        if len(shards.shards) > 1 and not shards.set_id:
            whys.insert(0, f"shard {shards.connected} had not joined a set, and its log says why")
        raise Unavailable("; ".join(whys))
    if errors:
        raise errors[0]
    return [result for result in results if not isinstance(result, BaseException)]


async def read_backup(client: AsyncClient, on_progress: OnProgress) -> Contents:
    """Return the cluster's state at one log index after this call began. Raise RaftlockError."""
    why = ""
    for _ in range(ATTEMPTS_MAX):
        try:
            return await _read_pages(client, on_progress)
        except ChangeRefused as refused:
            if refused.cause != "expired":
                raise
            why = refused.why
    raise Unavailable(f"the backup was interrupted {ATTEMPTS_MAX} times: {why}")


async def _read_pages(client: AsyncClient, on_progress: OnProgress) -> Contents:
    keys: list[tuple[Any, ...]] = []
    runs: list[Any] = []
    cursor = ""
    while True:
        page = await client._dispatcher.request(BackupPage, Op.BACKUP, cursor)
        keys += page.keys
        runs += page.values.get("runs", ())
        on_progress(page.done, page.total)
        if not (cursor := page.cursor):
            values = {**page.values, "runs": runs} if runs else dict(page.values)
            return Contents(values, dict(page.settings), keys)
