"""One watch over any number of shards: their changes as they come, in order for each name.

Its reader has one set of holders, and a reset empties all of it. So when one shard resets, the others begin again with
their holders too, and the watch is synced when all are.
"""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.router import Router, together
from raftlock.gateways.cluster.watch import DISCONNECTED, Batch, ShardWatch
from raftlock.gateways.core.errors import Forbidden, NotServed, Refused, WatchClosed
from raftlock_wire.requests import Watch
from raftlock_wire.watching import Change, Cursor, Reset, WatchEnd

REOPENS_MAX = 3
"""How often the watch of another shard moves to another node without getting a batch, before the whole watch ends."""

type Cursors = Sequence[Cursor]
"""One for each shard of a watch, in order."""


class Wanted(NamedTuple):
    """What to watch."""

    prefix: bool
    name: str
    after: Cursors
    """Empty to begin with the holders."""


class MergedBatch(NamedTuple):
    """A `Batch` of one shard, as part of the whole watch."""

    reset: str
    builds_holders: bool
    changes: Sequence[Change]
    cursors: Cursors
    """Where to resume after this batch. Empty until the holders of all shards are complete."""


class _Part:
    """The watch of one shard."""

    def __init__(
        self, router: Router, number: int, wanted: Wanted, caller: Caller, cursor: Cursor | None
    ) -> None:
        self._client = router.clients[number]
        self._label = router.label(number)
        self._reopens_max = 0 if number == router.own else REOPENS_MAX
        self._wanted = wanted
        self._caller = caller
        self.cursor = cursor
        """Follows the last batch that the reader got."""
        self.is_blank = cursor is None
        """Whether the reader knows nothing of this shard."""
        self.watch: ShardWatch | None = None

    async def open(self) -> ShardWatch:
        request = Watch(0, 0, self._wanted.prefix, self._wanted.name, self.cursor)
        self.watch = await self._client.watch(request, self._caller)
        return self.watch

    def close(self) -> None:
        if self.watch is not None:
            self.watch.close()
            self.watch = None

    async def next_batch(self) -> Batch | WatchClosed:
        """Return the next batch, or why there is none. A task that is discarded then leaves no error behind."""
        reopens = 0
        while True:
            try:
                return await (self.watch or await self.open()).next_batch()
            except WatchClosed as closed:
                if closed.cause == WatchEnd.FORBIDDEN or reopens == self._reopens_max:
                    why = self._label + closed.why.removeprefix(self._label)
                    return WatchClosed(closed.cause, why)
            except (Refused, NotServed) as error:
                cause = WatchEnd.FORBIDDEN.value if isinstance(error, Forbidden) else DISCONNECTED
                return WatchClosed(cause, error.why)
            reopens += 1
            self.close()


class MergedWatch:
    """A watch. Call `open` first and `close` last."""

    def __init__(
        self, router: Router, shards: Sequence[int], wanted: Wanted, caller: Caller
    ) -> None:
        fits = len(wanted.after) == len(shards)
        self._cause = Reset.UNKNOWN.value if wanted.after and not fits else ""
        """Overrides the cause of the first reset."""
        self._parts = [
            _Part(router, number, wanted, caller, wanted.after[at] if fits else None)
            for at, number in enumerate(shards)
        ]
        self._reading: dict[_Part, asyncio.Task[Batch | WatchClosed]] = {}
        """At most one batch of each shard is read ahead. The longest waiting first."""
        self._latest = self._parts[0]
        self._builds_holders = False

    async def open(self) -> None:
        """Open the watch on all its shards, or raise `Refused` or `NotServed`."""
        await together([part.open() for part in self._parts])

    def close(self) -> None:
        """End the watch."""
        for part in self._parts:
            self._stop(part)

    def _stop(self, part: _Part) -> None:
        if (task := self._reading.pop(part, None)) is not None:
            task.cancel()
        part.close()

    def cursors_after(self, change: Change) -> Cursors:
        """Return where to resume after a change of the latest batch, which does not build the holders."""
        latest = self._latest
        assert latest.watch is not None
        after = latest.watch.cursor_after(change)
        return [after if part is latest else part.cursor for part in self._parts if part.cursor]

    async def next_batch(self) -> MergedBatch:
        """Wait for the next batch of any shard, or raise `WatchClosed`."""
        part, batch = await self._next_of_any()
        if isinstance(batch, WatchClosed):
            raise WatchClosed(batch.cause, batch.why)
        reset = ""
        if batch.reset and not (part.is_blank and self._builds_holders):
            reset, self._cause, self._builds_holders = self._cause or batch.reset, "", True
            for other in self._parts:
                if other is not part and not other.is_blank:
                    self._stop(other)
                    other.cursor, other.is_blank = None, True
        self._latest, part.cursor, part.is_blank = part, batch.cursor, False
        builds_holders = self._builds_holders
        cursors = [one.cursor for one in self._parts if one.cursor]
        self._builds_holders = len(cursors) < len(self._parts)
        return MergedBatch(
            reset, builds_holders, batch.changes, () if self._builds_holders else cursors
        )

    async def _next_of_any(self) -> tuple[_Part, Batch | WatchClosed]:
        if len(self._parts) == 1:
            return self._latest, await self._latest.next_batch()
        for part in self._parts:
            if part not in self._reading:
                self._reading[part] = asyncio.create_task(part.next_batch())
        done, _ = await asyncio.wait(self._reading.values(), return_when=asyncio.FIRST_COMPLETED)
        part = next(part for part, task in self._reading.items() if task in done)
        return part, self._reading.pop(part).result()
