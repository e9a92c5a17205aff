"""The watches that have caught up, indexed by range so that a change finds those that it wakes.

They are sorted by their first key and kept in blocks, each of which knows how far its ranges reach.
All changes of a turn are matched in one pass, which skips the blocks that none of them falls into.
So the cost grows with the sum of changes and watches, and not with their product.
"""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Sequence
from itertools import batched
from typing import NamedTuple

from raftlock.replica.watches.keys.watcher import KeyWatcher
from raftlock_wire.keys import KeyEvent

BLOCK_WATCHES = 32
"""A block is split when it has twice as many."""


class _Entry(NamedTuple):
    key: bytes
    serial: int
    """It is unique, so comparisons end here."""
    end: bytes
    watcher: KeyWatcher


class _Block:
    __slots__ = ("entries", "reach")

    def __init__(self, entries: Sequence[_Entry]) -> None:
        self.entries = list(entries)
        self.reach = max([entry.end for entry in entries])
        """None of its ranges ends after this."""


def _first(block: _Block) -> _Entry:
    return block.entries[0]


class _RangeMinima:
    """A sparse table: row `r` has the minimum of every run of `2 ** r` values."""

    def __init__(self, values: list[int]) -> None:
        self._rows = [values]

    def of(self, low: int, high: int) -> int:
        """Return the minimum of `values[low:high]`. A row is built when it is first needed."""
        rows, row = self._rows, (high - low).bit_length() - 1
        while len(rows) <= row:
            rows.append(list(map(min, rows[-1], rows[-1][1 << len(rows) - 1 :], strict=False)))
        return min(rows[row][low], rows[row][high - (1 << row)])


class IdleWatchers:
    """A set of watchers that wait for a change."""

    def __init__(self) -> None:
        self._blocks: list[_Block] = []
        self._entries: dict[KeyWatcher, _Entry] = {}
        self._serial = 0

    def add(self, watcher: KeyWatcher) -> None:
        """Let a watcher wait."""
        self._serial += 1
        entry = _Entry(watcher.request.key, self._serial, watcher.end, watcher)
        self._entries[watcher] = entry
        if not self._blocks:
            self._blocks.append(_Block([entry]))
            return
        at = max(0, bisect_right(self._blocks, entry, key=_first) - 1)
        block = self._blocks[at]
        insort(block.entries, entry)
        block.reach = max(block.reach, entry.end)
        if len(block.entries) >= 2 * BLOCK_WATCHES:
            self._blocks[at : at + 1] = _blocks_of(block.entries)

    def remove(self, watcher: KeyWatcher) -> bool:
        """Remove a watcher, and return whether it was here."""
        entry = self._entries.pop(watcher, None)
        if entry is None:
            return False
        at = bisect_right(self._blocks, entry, key=_first) - 1
        entries = self._blocks[at].entries
        del entries[bisect_left(entries, entry)]
        if not entries:
            del self._blocks[at]
        return True

    def take_all(self) -> list[KeyWatcher]:
        """Remove and return all watchers."""
        watchers = list(self._entries)
        self._blocks, self._entries = [], {}
        return watchers

    def take_changed(self, events: Sequence[KeyEvent]) -> list[tuple[KeyWatcher, int]]:
        """Remove the watchers of these events. Return each with the revision of its first one."""
        if not self._entries:
            return []
        first_changes = {event.kv.key: event.kv.mod_revision for event in reversed(events)}
        keys = sorted(first_changes)
        revisions = _RangeMinima([first_changes[key] for key in keys])
        woken: list[tuple[KeyWatcher, int]] = []
        blocks: list[_Block] = []
        for block in self._blocks:
            low = bisect_left(keys, block.entries[0].key)
            if low == len(keys) or keys[low] >= block.reach:
                blocks.append(block)
                continue
            kept = []
            for entry in block.entries:
                low = bisect_left(keys, entry.key, low)
                if low == len(keys) or keys[low] >= entry.end:
                    kept.append(entry)
                    continue
                high = bisect_left(keys, entry.end, low)
                woken.append((entry.watcher, revisions.of(low, high)))
                del self._entries[entry.watcher]
            if kept:
                blocks.append(_Block(kept))
        # Removals leave small blocks, and a pass pays for each block.
        if len(blocks) > 1 + 4 * len(self._entries) // BLOCK_WATCHES:
            blocks = _blocks_of([entry for block in blocks for entry in block.entries])
        self._blocks = blocks
        return woken


def _blocks_of(entries: Sequence[_Entry]) -> list[_Block]:
    return [_Block(some) for some in batched(entries, BLOCK_WATCHES, strict=False)]
