"""The model's key space, and what one operation reads and writes in it, with the semantics of etcd.

A `Keys` is never changed. An operation works on a copy, so a refusal has nothing to undo.
"""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from msgspec import convert

from raftlock.locks.keys.ring import EVENT_SIZE
from raftlock.locks.keys.space import KEY_SIZE
from raftlock.locks.versions import LARGE_REVISIONS_SINCE
from raftlock_wire import keys as wire
from raftlock_wire import limits
from raftlock_wire.keys import CompareResult, CompareTarget, Problem, SortOrder, SortTarget
from raftlock_wire.status import Status
from tests.verification.model.records import Answer

RANGE, PUT, DELETE, TXN = range(4)
"""The first element of each kind of result."""


class Pair(NamedTuple):
    """A key and its value. With version 0, it stands for the key's absence."""

    key: bytes
    value: bytes = b""
    create: int = 0
    mod: int = 0
    version: int = 0
    lease: int = 0


class Change(NamedTuple):
    """An event of the key space."""

    pair: Pair
    previous: Pair | None

    def size(self, version: int) -> int:
        """Return what it takes of the ring."""
        if version >= LARGE_REVISIONS_SINCE:
            return EVENT_SIZE + (len(self.pair.key + self.pair.value) if self.pair.version else 0)
        before = self.previous.value if self.previous else b""
        return EVENT_SIZE + len(self.pair.key + self.pair.value + before)


class Lease(NamedTuple):
    """A lease of the key space."""

    token: int
    ttl_ms: int
    principal: str
    rev: int
    stamp_us: int


class Refused(Exception):
    """A request cannot be carried out."""

    def __init__(self, problem: Problem) -> None:
        self.answer: Answer = (Status.REFUSED, True, problem)


def covers(key: bytes, range_end: bytes, name: bytes) -> bool:
    """Return whether a name is in a range."""
    if range_end == b"":
        return name == key
    return name >= key if range_end == b"\0" else key <= name < range_end


class Keys(NamedTuple):
    """Keys, leases and recent events at one index of the log."""

    revision: int = 1
    pairs: Mapping[bytes, Pair] = {}
    leases: Mapping[int, Lease] = {}
    """By id, oldest first."""
    ring: tuple[Change, ...] = ()
    floor: int = -1
    writers: Mapping[bytes, str] = {}
    """By key: the principal that wrote it last, if that is known."""

    @property
    def size(self) -> int:
        """Return what the keys take of their quota."""
        return sum(KEY_SIZE + len(pair.key + pair.value) for pair in self.pairs.values())

    def written_by(self, principal: str) -> Keys:
        """Return the keys that count towards a principal's share."""
        own = {k: pair for k, pair in self.pairs.items() if self.writers.get(k, "") == principal}
        return Keys(pairs=own)

    def keys_of(self, lease_id: int) -> list[bytes]:
        """Return the keys of a lease, in order."""
        return sorted(pair.key for pair in self.pairs.values() if pair.lease == lease_id)

    def id_of(self, token: int) -> int:
        """Return the id of the lease that has this token, or 0."""
        return next((id_ for id_, lease in self.leases.items() if lease.token == token), 0)

    def own(self, lease_id: int, principal: str) -> Lease:
        """Return a principal's lease. Raise Refused."""
        if lease_id not in self.leases:
            raise Refused(Problem.LEASE_NOT_FOUND)
        if self.leases[lease_id].principal != principal:
            raise Refused(Problem.FOREIGN_LEASE)
        return self.leases[lease_id]

    def compacted(self, floor: int) -> Keys:
        """Return the key space without the events before a revision."""
        return self._replace(floor=floor, ring=tuple(c for c in self.ring if c.pair.mod >= floor))

    def after(self, changes: Iterable[Change]) -> Keys:
        """Return the key space after the changes of one revision."""
        keys = self
        for change in changes:
            pairs = {**keys.pairs, change.pair.key: change.pair}
            keys = keys._replace(
                revision=change.pair.mod,
                pairs={key: pair for key, pair in pairs.items() if pair.version},
                ring=(*keys.ring, change),
            )
        return keys

    def trimmed(self, version: int) -> Keys:
        """Return the key space without the oldest revisions that the ring has no room for."""
        keys = self
        while sum(change.size(version) for change in keys.ring) > limits.KEY_EVENTS_SIZE_MAX:
            if version >= LARGE_REVISIONS_SINCE and keys.ring[0].pair.mod == keys.revision:
                break
            keys = keys.compacted(keys.ring[0].pair.mod + 1)
        return keys

    # Reads

    def read(self, operation: Any) -> Answer:
        """Return the answer to a READ_KEYS."""
        try:
            return (Status.OK, True, self.revision, Draft(self, 0, "").run(operation))
        except Refused as refused:
            return refused.answer

    def read_lease(self, lease_id: int, principal: str, left_ms: Any, *, with_keys: bool) -> Answer:
        """Return the answer to a READ_LEASE."""
        try:
            ttl_ms = self.own(lease_id, principal).ttl_ms
        except Refused as refused:
            return refused.answer
        keys = tuple(self.keys_of(lease_id)) if with_keys else ()
        return (Status.OK, True, self.revision, ttl_ms, left_ms, keys)

    def list_leases(self, principal: str) -> Answer:
        """Return the answer to a LIST_LEASES."""
        own = tuple(id_ for id_, lease in self.leases.items() if lease.principal == principal)
        return (Status.OK, True, self.revision, own)


class Draft:
    """One request's changes. Its work is counted too, because clients can observe that limit."""

    def __init__(
        self, keys: Keys, revision: int, principal: str, *, values_count: bool = True
    ) -> None:
        """`revision` is the one that its changes get. With `values_count`, comparing them is work."""
        self._values_count = values_count
        self._before = self.keys = keys
        self._revision = revision
        self._principal = principal
        self.changes: list[Change] = []
        self.work = 1

    def run(self, operation: Any) -> Answer:
        """Return the result of an operation, given as a record or in its wire form. Raise Refused."""
        return self._do(self._chosen(convert(operation, wire.KeyOperation)))

    def delete(self, keys: Iterable[bytes]) -> None:
        """Delete keys that exist."""
        for key in keys:
            self._change(Pair(key, mod=self._revision))

    def _change(self, pair: Pair) -> None:
        self.changes.append(Change(pair, self.keys.pairs.get(pair.key)))
        self.keys = self.keys.after(self.changes[-1:])

    def _spend(self, work: int) -> None:
        if self.work + work > limits.KEY_WORK_MAX:
            raise Refused(Problem.TOO_MUCH_WORK)
        self.work += work

    def _shown(self, pairs: list[Pair]) -> tuple[Pair, ...]:
        self._spend(sum(len(pair.key + pair.value) for pair in pairs) // limits.KEY_BYTES_PER_WORK)
        return tuple(pairs)

    def _compare_values(self, pairs: list[Pair]) -> None:
        if self._values_count:
            self._spend(
                sum(len(pair.value) for pair in pairs) // limits.KEY_COMPARED_BYTES_PER_WORK
            )

    def _within(self, key: bytes, range_end: bytes) -> list[Pair]:
        return sorted(pair for pair in self.keys.pairs.values() if covers(key, range_end, pair.key))

    def _chosen(self, operation: wire.KeyOperation) -> Any:
        """Replace each transaction by (succeeded, its operations), before anything is written."""
        if not isinstance(operation, wire.Txn):
            return operation
        succeeded = all(self._holds(compare) for compare in operation.compares)
        path = operation.success if succeeded else operation.failure
        return (succeeded, [self._chosen(inner) for inner in path])

    def _holds(self, compare: wire.Compare) -> bool:
        pairs = self._within(compare.key, compare.range_end)
        self._spend(1 + len(pairs))
        found: list[Any] = [
            getattr(pair, compare.target.name.lower()) for pair in pairs or [Pair(b"")]
        ]
        wanted: Any = compare.number
        if compare.target is CompareTarget.VALUE:
            if not pairs:
                return False
            self._compare_values(pairs)
            wanted = compare.value
        holds: dict[CompareResult, bool] = {
            CompareResult.EQUAL: set(found) == {wanted},
            CompareResult.NOT_EQUAL: wanted not in found,
            CompareResult.GREATER: min(found) > wanted,
            CompareResult.LESS: max(found) < wanted,
        }
        return holds[compare.result]

    def _do(self, step: Any) -> Answer:
        if isinstance(step, wire.Range):
            return self._range(step)
        if isinstance(step, wire.Put):
            return self._put(step)
        if isinstance(step, wire.Delete):
            return self._delete(step)
        succeeded, steps = step
        return (TXN, succeeded, tuple(self._do(inner) for inner in steps))

    def _range(self, asked: wire.Range) -> Answer:
        if asked.revision > self._before.revision:
            raise Refused(Problem.FUTURE_REVISION)
        if asked.revision > 0 and asked.revision != self.keys.revision:
            raise Refused(Problem.COMPACTED)
        pairs = self._within(asked.key, asked.range_end)
        count, limit = len(pairs), asked.limit if asked.limit > 0 else len(pairs)
        bounds = {
            "mod": (asked.min_mod_revision, asked.max_mod_revision),
            "create": (asked.min_create_revision, asked.max_create_revision),
        }
        if asked.count_only:
            pairs = []
        # In the order of the keys, and without filters, one key beyond the limit is enough.
        stops_early = asked.sort_target is SortTarget.KEY and not any(map(any, bounds.values()))
        self._spend(min(len(pairs), limit + 1) if stops_early else len(pairs))
        for field, (low, high) in bounds.items():
            pairs = [pair for pair in pairs if not low or getattr(pair, field) >= low]
            pairs = [pair for pair in pairs if not high or getattr(pair, field) <= high]
        if asked.sort_target is SortTarget.VALUE:
            self._compare_values(pairs)
        pairs.sort(
            key=lambda pair: getattr(pair, asked.sort_target.name.lower()),
            reverse=asked.sort_order is SortOrder.DESCEND,
        )
        page = [pair._replace(value=b"") if asked.keys_only else pair for pair in pairs[:limit]]
        self._spend(1)
        return (RANGE, self.keys.revision, self._shown(page), len(pairs) > limit, count)

    def _put(self, asked: wire.Put) -> Answer:
        previous = self.keys.pairs.get(asked.key)
        if previous is None and (asked.ignore_value or asked.ignore_lease):
            raise Refused(Problem.KEY_NOT_FOUND)
        if asked.lease:
            self.keys.own(asked.lease, self._principal)
            if len({asked.key, *self.keys.keys_of(asked.lease)}) > limits.KEYS_PER_LEASE_MAX:
                raise Refused(Problem.NO_SPACE)
        self._spend(limits.KEY_CHANGE_WORK)
        pair = previous or Pair(asked.key, create=self._revision)
        pair = pair._replace(mod=self._revision, version=pair.version + 1)
        if not asked.ignore_value:
            pair = pair._replace(value=asked.value)
        if not asked.ignore_lease:
            pair = pair._replace(lease=asked.lease)
        self._change(pair)
        shown = self._shown([previous] if previous and asked.prev_kv else [])
        return (PUT, self._revision, shown[0] if shown else None)

    def _delete(self, asked: wire.Delete) -> Answer:
        pairs = self._within(asked.key, asked.range_end)
        self._spend(1 + limits.KEY_CHANGE_WORK * len(pairs))
        self.delete(pair.key for pair in pairs)
        return (DELETE, self.keys.revision, len(pairs), self._shown(pairs if asked.prev_kv else []))
