"""Reads a backup from the leader, for `raftlock backup`."""

from collections.abc import Callable
from typing import Any, NamedTuple

from raftlock.client.async_client import AsyncClient
from raftlock.client.errors import BadRequest, ChangeRefused, RaftlockError, Unavailable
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
        except BadRequest as error:
            if error.field != "code":
                raise
            raise RaftlockError(
                "a node runs a release that cannot take backups: upgrade every node, and try again"
            ) from error
    raise Unavailable(f"the backup was interrupted {ATTEMPTS_MAX} times: {why}")


async def _read_pages(client: AsyncClient, on_progress: OnProgress) -> Contents:
    keys: list[tuple[Any, ...]] = []
    cursor = ""
    while True:
        values, settings, page, done, total, cursor = await _page(client, cursor)
        keys += page
        on_progress(done, total)
        if not cursor:
            return Contents(values, settings, keys)


async def _page(client: AsyncClient, cursor: str) -> tuple[Any, ...]:
    answer = await client._request(lambda i: (int(Op.BACKUP), i, cursor))
    return answer[3:9]
