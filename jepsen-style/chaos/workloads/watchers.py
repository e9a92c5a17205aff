"""Watchers that record every change (P7). `streams.py` checks what they recorded.

A watcher keeps a watch open for up to ten seconds, in which the client resumes it across faults. Then it
opens the next from its cursor, on a node chosen at random.
"""

import asyncio
import contextlib
import json
from collections.abc import Iterator

from chaos.calls import CountingClient
from chaos.workloads import election, exclusive
from chaos.workloads.base import MIXED, Setting, Workload
from chaos.workloads.streams import RESUMED, Scope, Seen
from raftlock.client import Change, RaftlockError
from raftlock_wire.shards import shard_of
from raftlock_wire.watching import Cursor

SCOPES = (Scope(prefix=MIXED), Scope(prefix=exclusive.PREFIX), Scope(name=election.NAME))
WATCH_S = (0.3, 1.0, 10.0)
CHANGES_MAX = (1, 20, 1_000_000)
"""A watch that stops after a few changes often stops between two of one log entry."""


class Watcher(Workload):
    """Watches one scope. Its file for each shard has the scope, and then a line for each change."""

    def __init__(self, process: str, setting: Setting, scope: Scope) -> None:
        super().__init__(process, setting)
        self._scope = scope
        self._cursor: str | None = None
        numbers = range(self.shards) if scope.name is None else [shard_of(scope.name, self.shards)]
        self._paths = {n: self.folder / f"watch-{process}-{n}.jsonl" for n in numbers}
        for number, path in self._paths.items():
            path.write_text(json.dumps(scope._replace(shard=number, shards=self.shards)) + "\n")

    async def once(self, client: CountingClient) -> None:
        """See Workload."""
        cursor = None if self.rng.random() < 0.1 else self._cursor
        seconds, left = min(self.left_s, self.rng.choice(WATCH_S)), self.rng.choice(CHANGES_MAX)
        with (
            contextlib.ExitStack() as stack,
            client.watch(self._scope.name, prefix=self._scope.prefix, cursor=cursor) as watch,
        ):
            files = {
                n: stack.enter_context(p.open("a", buffering=1)) for n, p in self._paths.items()
            }
            for file in files.values() if cursor is not None else ():
                file.write(json.dumps(Seen(RESUMED)) + "\n")
            with contextlib.suppress(RaftlockError, TimeoutError):
                async with asyncio.timeout(seconds):
                    async for change in watch:
                        for number, seen in self._by_shard(change):
                            files[number].write(json.dumps(seen) + "\n")
                        left -= 1
                        if left <= 0 and change.cursor is not None:
                            break
            self._cursor = watch.cursor

    def _by_shard(self, change: Change) -> Iterator[tuple[int, Seen]]:
        """Yield a change with its place in its own shard's log. `reset` and `synced` concern every shard."""
        places = change.cursor.split(",") if change.cursor else [""] * len(self._paths)
        for number, place in zip(self._paths, places, strict=True):
            if not change.resource or shard_of(change.resource, self.shards) == number:
                yield number, _seen(change, place)


def _seen(change: Change, place: str) -> Seen:
    cursor = Cursor.parse(place) if place else Cursor("", 0, 0)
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
