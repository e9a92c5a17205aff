"""Makes one stream of changes, with one cursor, of the watches of any number of shards.

A `reset` tells the reader to forget every holder, not those of one shard. So when one shard starts
anew, all do, and the reader gets all their holders between one `reset` and one `synced`.
"""

from collections.abc import Sequence
from dataclasses import replace

from raftlock.client.core.changes import Change
from raftlock_wire.watching import Cursor, Kind

type _Holders = dict[tuple[str, int], Change]


class Merger:
    """Merges streams that are numbered from 0. Each is what a `Subscription` yields."""

    def __init__(self, cursors: Sequence[Cursor | None]) -> None:
        """`cursors` are where the streams resume. Either all have one, or none."""
        self._cursors = [str(cursor) for cursor in cursors]
        self._reset: Change | None = None
        self._holders: dict[int, _Holders] | None = None if all(cursors) else {}
        """While the streams start anew: the holders of those that have."""

    @property
    def cursor(self) -> str | None:
        """Follows what `add` has returned. None while the streams start anew."""
        return ",".join(self._cursors) if self._holders is None else None

    def add(
        self, stream: int, changes: list[Change], cursor: str | None
    ) -> tuple[list[Change], list[int]]:
        """Take a stream's changes. Return the reader's, and the streams to start again without a cursor."""
        stale: list[int] = []
        if changes and changes[0].kind == Kind.RESET:
            if self._holders is None:
                self._holders = {}
                stale = [other for other in range(len(self._cursors)) if other != stream]
            self._reset = self._reset or changes[0]
            self._holders[stream] = {}
        if self._holders is None:
            changes = [self._stamped(stream, change) for change in changes]
        if cursor is not None:
            self._cursors[stream] = cursor
        if self._holders is not None:
            changes = self._gathered(self._holders, stream, changes)
        return changes, stale

    def _stamped(self, stream: int, change: Change) -> Change:
        if change.cursor is None:
            return change
        self._cursors[stream] = change.cursor
        return (
            change if (cursor := self.cursor) == change.cursor else replace(change, cursor=cursor)
        )

    def _gathered(
        self, gathered: dict[int, _Holders], stream: int, changes: list[Change]
    ) -> list[Change]:
        """Fold changes into a stream's holders, so that waiting for a slow shard takes no more memory."""
        for change in changes:
            key = (change.resource, change.token)
            if change.kind == Kind.ENDED:
                gathered[stream].pop(key, None)
            elif change.kind == Kind.HOLDER:
                gathered[stream][key] = change
            elif change.kind not in (Kind.RESET, Kind.SYNCED):
                gathered[stream][key] = replace(change, kind=Kind.HOLDER.value, cursor=None)
        if len(gathered) < len(self._cursors):
            return []
        reset, self._reset, self._holders = self._reset, None, None
        assert reset is not None
        # A name belongs to one shard, so equal tokens of two shards do not collide.
        holders = {key: change for own in gathered.values() for key, change in own.items()}
        synced = replace(reset, kind=Kind.SYNCED.value, cause="", cursor=self.cursor)
        return [reset, *(holders[key] for key in sorted(holders)), synced]
