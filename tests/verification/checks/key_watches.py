"""Checks the one event of each watch of keys against every change of the run.

An event must hold exactly the changes from its watch's start to where the next watch starts. A
client that continues from there thus gets each change once, in order, and in whole revisions.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec import convert

from raftlock.locks import LockTable
from raftlock_wire.keys import KeysWatched, KeyWatchEnd
from tests.verification.checks.invariants import Violation
from tests.verification.checks.model import ModelChecks, plain
from tests.verification.model import Answer, Request
from tests.verification.model.key_space import Change, Keys, covers
from tests.verification.sim.world.world import World


class _Watch(NamedTuple):
    key: bytes
    range_end: bytes
    start: int
    prev_kv: bool
    table: LockTable
    """Its node's when it was opened. Installing a snapshot replaces it."""
    log_index: int
    floor: int


class KeyWatchChecks:
    """Every change of a key, from the model, and the open watches by address and id."""

    def __init__(self, world: World, models: ModelChecks) -> None:
        self._world = world
        self._models = models
        self._log: list[Change] = []
        self._watches: dict[tuple[str, int], _Watch] = {}

    def applied(self, changes: Sequence[Change]) -> None:
        """Record the changes of the newest entry."""
        self._log += changes

    def between(self, key: bytes, range_end: bytes, start: int, stop: int | None) -> list[Change]:
        """Return the changes of a range from one revision on, and before another."""
        later = self._log[bisect_left(self._log, start, key=lambda change: change.pair.mod) :]
        return [
            change
            for change in later
            if covers(key, range_end, change.pair.key) and (stop is None or change.pair.mod < stop)
        ]

    def opened(
        self, address: str, request: Request, revision: int, table: LockTable, index: int
    ) -> None:
        """Record a watch that was answered with `revision`, and arrived when its node was at `index`."""
        _, _, watch, key, range_end, start, prev_kv, _ = request
        if revision not in [keys.revision for keys in self._states(index, table)]:
            raise Violation("stale reads", f"{address}: {request} was answered with {revision}")
        opened = _Watch(
            key, range_end, start or revision + 1, prev_kv, table, index, table.keys.ring.floor
        )
        self._watches[address, watch] = opened

    def _states(self, index: int, table: LockTable) -> list[Keys]:
        return [state.keys for state in self._models.states(index, table.applied_index)]

    def watched(self, address: str, message: Answer, table: LockTable) -> None:
        """Check an event that a node with this table sends."""
        event = convert(message, KeysWatched)
        watch = self._watches.pop((address, event.watch), None)
        problem = next(self._problems(watch, event, table), "") if watch else "it is not open"
        if problem:
            raise Violation("key watches are exact", f"{address}: {watch} got {event}: {problem}")
        assert watch is not None
        for situation in self._situations(watch, event, table):
            self._world.saw(situation)

    def relayed(self, key: bytes, range_end: bytes, start: int, event: KeysWatched) -> None:
        """Check a batch that a gateway passes on, which may come from a later watch on another node."""
        due = [change.pair for change in self.between(key, range_end, start, event.next_start)]
        if [plain(one.kv) for one in event.events] != due:
            text = f"a gateway relays {event} from revision {start}, but the changes are {due}"
            raise Violation("key watches are exact", text)

    def _problems(self, watch: _Watch, event: KeysWatched, table: LockTable) -> Iterator[str]:
        states = self._states(watch.log_index, table)
        if event.end is KeyWatchEnd.COMPACTED:
            if event.floor <= watch.start or event.floor not in [keys.floor for keys in states]:
                yield "its start is not below the floor"
            is_idle = not self.between(watch.key, watch.range_end, watch.start, event.floor)
            if is_idle and table is watch.table and watch.floor <= watch.start:
                yield "it has missed nothing"
            return
        due = self.between(watch.key, watch.range_end, watch.start, event.next_start)
        shown = [change if watch.prev_kv else change._replace(previous=None) for change in due]
        if list(plain(event.events)) != shown:
            yield f"the changes before its next start are {shown}"
        if not watch.start <= event.next_start <= max(watch.start, states[-1].revision + 1):
            yield "the next watch would repeat or skip revisions"
        if event.end is None:
            if self.between(watch.key, watch.range_end, event.next_start, event.revision + 1):
                yield "its revision runs ahead of its events"
            if due and event.revision < due[-1].pair.mod:
                yield "its revision is behind its events"

    @staticmethod
    def _situations(watch: _Watch, event: KeysWatched, table: LockTable) -> Iterator[str]:
        revisions = [one.kv.mod_revision for one in event.events]
        if event.wants_ack:
            yield "a gateway must acknowledge events"
        if event.end is not None:
            yield f"a watch of keys ends as {event.end}"
        elif not revisions:
            yield "a watch of keys reports its progress"
        elif watch.start < event.floor and not watch.range_end:
            yield "a watch of one key works from below the floor"
        if len(set(revisions)) < len(revisions):
            yield "a watch gets several keys of one revision"
        if len(set(revisions)) > 1:
            yield "a watch gets several revisions at once"
        if revisions and table is not watch.table:
            yield "a watch of keys goes on from an installed snapshot"
