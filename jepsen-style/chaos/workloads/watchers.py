"""Watchers that record every change (P7). `streams.py` checks what they recorded.

A watcher keeps a watch open for up to ten seconds, in which the client resumes it across faults. Then it
opens the next from its cursor, on a node chosen at random.
"""

import asyncio
import contextlib
import json

from chaos.calls import CountingClient
from chaos.workloads import election, exclusive
from chaos.workloads.base import MIXED, Setting, Workload
from chaos.workloads.streams import RESUMED, Scope, Seen
from raftlock.client import Change, RaftlockError
from raftlock_wire.watching import Cursor

SCOPES = (Scope(prefix=MIXED), Scope(prefix=exclusive.PREFIX), Scope(name=election.NAME))
WATCH_S = (0.3, 1.0, 10.0)
CHANGES_MAX = (1, 20, 1_000_000)
"""A watch that stops after a few changes often stops between two of one log entry."""


class Watcher(Workload):
    """Watches one scope. Its file has the scope, and then a line for each change."""

    def __init__(self, process: str, setting: Setting, scope: Scope) -> None:
        super().__init__(process, setting)
        self._scope = scope
        self._cursor: str | None = None
        self._path = self.folder / f"watch-{process}.jsonl"
        self._path.write_text(json.dumps(scope) + "\n")

    async def once(self, client: CountingClient) -> None:
        """See Workload."""
        cursor = None if self.rng.random() < 0.1 else self._cursor
        seconds, left = min(self.left_s, self.rng.choice(WATCH_S)), self.rng.choice(CHANGES_MAX)
        with (
            self._path.open("a", buffering=1) as file,
            client.watch(self._scope.name, prefix=self._scope.prefix, cursor=cursor) as watch,
        ):
            if cursor is not None:
                file.write(json.dumps(Seen(RESUMED)) + "\n")
            with contextlib.suppress(RaftlockError, TimeoutError):
                async with asyncio.timeout(seconds):
                    async for change in watch:
                        file.write(json.dumps(_seen(change)) + "\n")
                        left -= 1
                        if left <= 0 and change.cursor is not None:
                            break
            self._cursor = watch.cursor


def _seen(change: Change) -> Seen:
    cursor = Cursor.parse(change.cursor) if change.cursor else Cursor("", 0, 0)
    return Seen(
        kind=change.kind,
        log_index=cursor.log_index,
        position=cursor.position,
        resource=change.resource,
        token=change.token,
        owner=change.owner,
        weight=change.weight,
        limit=change.limit or 0,
        offer=change.offer,
        cause=change.cause,
        value=change.metadata.get("value", ""),
    )
