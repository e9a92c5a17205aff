"""Carries out one operation on the key space, with the semantics of etcd.

A refusal can come after some of an operation's writes, such as when its results grow too large. The
caller then undoes them, so that a refused request changes nothing.
"""

import operator
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Any, NamedTuple

from msgspec.structs import replace

from raftlock.locks.model import KeyLease
from raftlock.locks.state import State
from raftlock.locks.versions import ENTRY_STEPS_SINCE, KEY_SHARES_SINCE
from raftlock_wire import limits
from raftlock_wire.keys import (
    Compare,
    CompareResult,
    CompareTarget,
    Delete,
    DeleteResult,
    KeyEvent,
    KeyOperation,
    KeyResult,
    KeyValue,
    Problem,
    Put,
    PutResult,
    Range,
    RangeResult,
    SortOrder,
    SortTarget,
    Txn,
    TxnResult,
)

_ABSENT = KeyValue(b"", b"", 0, 0, 0, 0)
_COMPARED: dict[CompareTarget, Callable[[KeyValue], Any]] = {
    CompareTarget.VERSION: operator.attrgetter("version"),
    CompareTarget.CREATE: operator.attrgetter("create_revision"),
    CompareTarget.MOD: operator.attrgetter("mod_revision"),
    CompareTarget.VALUE: operator.attrgetter("value"),
    CompareTarget.LEASE: operator.attrgetter("lease"),
}
_HOLDS: dict[CompareResult, Callable[[Any, Any], bool]] = {
    CompareResult.EQUAL: operator.eq,
    CompareResult.GREATER: operator.gt,
    CompareResult.LESS: operator.lt,
    CompareResult.NOT_EQUAL: operator.ne,
}
_SORTED_BY = {target: _COMPARED[CompareTarget[target.name]] for target in SortTarget if target}


class Refusal(Exception):
    """An operation cannot be carried out."""

    def __init__(self, problem: Problem) -> None:
        super().__init__(problem)
        self.problem = problem


def own_lease(state: State, lease: int, principal: str) -> KeyLease:
    """Return a lease of this principal (R8). Raise Refusal."""
    found = state.key_lease(lease)
    if found is None:
        raise Refusal(Problem.LEASE_NOT_FOUND)
    if found.principal != principal:
        raise Refusal(Problem.FOREIGN_LEASE)
    return found


class _Path(NamedTuple):
    """A transaction whose compares are decided."""

    succeeded: bool
    steps: Sequence[Range | Put | Delete | _Path]


class Transaction:
    """The reads and writes of one request. Later ones see the earlier ones."""

    def __init__(self, state: State, principal: str) -> None:
        self._state = state
        self._space = state.keys
        self._principal = principal
        self.writer = principal if state.version >= KEY_SHARES_SINCE else ""
        """Keys of earlier versions all count as the anonymous principal's."""
        self.next_revision = state.token + 1
        """That of its changes, if it makes any."""
        self.events: list[KeyEvent] = []
        self._previous_writers: list[str] = []
        """One for each event."""
        self.work = 1

    def run(self, operation: KeyOperation) -> KeyResult:
        """Return the result of an operation. Raise Refusal."""
        return self._step(self._decide(operation) if isinstance(operation, Txn) else operation)

    def undo(self) -> None:
        """Take back all writes."""
        while self.events:
            event = self.events.pop()
            self._space.replace(event.kv.key, event.previous, self._previous_writers.pop())

    def delete_key(self, key: bytes) -> None:
        """Delete a key that exists."""
        self._write(KeyValue(key, b"", 0, self.next_revision, 0, 0))

    def _write(self, kv: KeyValue) -> None:
        self._previous_writers.append(self._space.writers.get(kv.key, ""))
        previous = self._space.replace(kv.key, kv if kv.version else None, self.writer)
        self.events.append(KeyEvent(kv, previous))

    @property
    def _revision(self) -> int:
        return self.next_revision if self.events else self._space.revision

    def _spend(self, work: int) -> None:
        self.work += work
        if self.work > limits.KEY_WORK_MAX:
            # The work is refused before it is done, so no more than the limit is charged.
            self.work -= work
            raise Refusal(Problem.TOO_MUCH_WORK)

    def _returned(self, kvs: Sequence[KeyValue]) -> Sequence[KeyValue]:
        self._spend(sum([len(kv.key) + len(kv.value) for kv in kvs]) // limits.KEY_BYTES_PER_WORK)
        return kvs

    def _compare_values(self, kvs: Sequence[KeyValue]) -> None:
        if self._state.version >= ENTRY_STEPS_SINCE:
            self._spend(sum([len(kv.value) for kv in kvs]) // limits.KEY_COMPARED_BYTES_PER_WORK)

    def _decide(self, txn: Txn) -> _Path:
        """Choose the path. Nested compares, too, see the state before the first write."""
        succeeded = all(map(self._holds, txn.compares))
        chosen = txn.success if succeeded else txn.failure
        return _Path(
            succeeded, [self._decide(one) if isinstance(one, Txn) else one for one in chosen]
        )

    def _holds(self, compare: Compare) -> bool:
        self._spend(1 + self._space.count(compare.key, compare.range_end))
        kvs = list(self._space.between(compare.key, compare.range_end))
        of_value = compare.target is CompareTarget.VALUE
        if of_value:
            if not kvs:
                return False
            self._compare_values(kvs)
        field, holds = _COMPARED[compare.target], _HOLDS[compare.result]
        wanted = compare.value if of_value else compare.number
        return all(holds(field(kv), wanted) for kv in kvs or (_ABSENT,))

    def _step(self, step: Range | Put | Delete | _Path) -> KeyResult:
        match step:
            case Range():
                return self._range(step)
            case Put():
                return self._put(step)
            case Delete():
                return self._delete(step)
        return TxnResult(step.succeeded, [self._step(inner) for inner in step.steps])

    def _range(self, asked: Range) -> RangeResult:
        if asked.revision > self._space.revision:
            raise Refusal(Problem.FUTURE_REVISION)
        if 0 < asked.revision < self._revision:
            raise Refusal(Problem.COMPACTED)
        count = self._space.count(asked.key, asked.range_end)
        kvs = [] if asked.count_only else self._select(asked, count)
        if more := 0 < asked.limit < len(kvs):
            del kvs[asked.limit :]
        if asked.keys_only:
            kvs = [replace(kv, value=b"") for kv in kvs]
        self._spend(1)
        return RangeResult(self._revision, self._returned(kvs), more, count)

    def _select(self, asked: Range, count: int) -> list[KeyValue]:
        """Return the matching keys in order: all, or enough to tell that they exceed the limit."""
        descending = asked.sort_order is SortOrder.DESCEND
        sorted_by = _SORTED_BY.get(asked.sort_target)
        is_filtered = (
            asked.min_mod_revision
            or asked.max_mod_revision
            or asked.min_create_revision
            or asked.max_create_revision
        )
        if asked.limit > 0 and not (sorted_by or is_filtered):
            count = min(count, asked.limit + 1)
        self._spend(count)
        found = self._space.between(
            asked.key, asked.range_end, reverse=descending and not sorted_by
        )
        kvs = list(islice(found, count))
        if is_filtered:
            kvs = [kv for kv in kvs if _passes(kv, asked)]
        if asked.sort_target is SortTarget.VALUE:
            self._compare_values(kvs)
        if sorted_by:
            kvs.sort(key=sorted_by, reverse=descending)
        return kvs

    def _put(self, asked: Put) -> PutResult:
        previous = self._space.get(asked.key)
        if previous is None and (asked.ignore_value or asked.ignore_lease):
            raise Refusal(Problem.KEY_NOT_FOUND)
        before = previous or _ABSENT
        if asked.lease:
            own_lease(self._state, asked.lease, self._principal)
            is_full = self._space.key_count_of(asked.lease) >= limits.KEYS_PER_LEASE_MAX
            if is_full and asked.lease != before.lease:
                raise Refusal(Problem.NO_SPACE)
        self._spend(limits.KEY_CHANGE_WORK)
        kv = KeyValue(
            asked.key,
            before.value if asked.ignore_value else asked.value,
            before.create_revision or self.next_revision,
            self.next_revision,
            before.version + 1,
            before.lease if asked.ignore_lease else asked.lease,
        )
        self._write(kv)
        if previous is None or not asked.prev_kv:
            return PutResult(self._revision, None)
        self._returned((previous,))
        return PutResult(self._revision, previous)

    def _delete(self, asked: Delete) -> DeleteResult:
        self._spend(1 + limits.KEY_CHANGE_WORK * self._space.count(asked.key, asked.range_end))
        kvs = list(self._space.between(asked.key, asked.range_end))
        for kv in kvs:
            self.delete_key(kv.key)
        return DeleteResult(self._revision, len(kvs), self._returned(kvs) if asked.prev_kv else ())


def _passes(kv: KeyValue, asked: Range) -> bool:
    """Return whether a key is within the filters of a range. A bound of 0 is none."""
    return asked.min_mod_revision <= kv.mod_revision <= (
        asked.max_mod_revision or kv.mod_revision
    ) and asked.min_create_revision <= kv.create_revision <= (
        asked.max_create_revision or kv.create_revision
    )
