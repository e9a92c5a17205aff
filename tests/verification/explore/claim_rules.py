"""Rules P1 to P4 as properties of one node's table.

What an acquire claimed, and its place in the order, are read from the log, so the table's own
records of them are not trusted.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from raftlock.locks import Grant, LockTable, Waiter, open_sweeps
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.requests import Acquire, AcquireClaims

type Key = tuple[int, int, int]
"""(session, slot, n)"""
type Share = tuple[int, int]
"""The weight and the limit of a claim."""

FIT = "claims fit"


class Broken(NamedTuple):
    """A property that does not hold."""

    invariant: str
    text: str


def fit_together(shares: Iterable[Share]) -> bool:
    """Return whether claims on one name may all be held at once (P1)."""
    weights, limits = zip(*shares, strict=True)
    return all(sum(weights) <= limit for limit in limits if limit)


class ClaimRules:
    """The holders and queues of a table, beside the acquires of the log that it has applied."""

    def __init__(self, table: LockTable, log: Sequence[Entry]) -> None:
        self._is_sweeping = bool(open_sweeps(table))
        self._asked = _acquires(table, log)
        self._order = list(self._asked)
        names = sorted({name for claims in self._asked.values() for name in claims})
        self._holders = {name: _keys(table.grants.holders(name)) for name in names}
        self._queues = {name: _keys(table.waiters(name)) for name in names}

    def broken(self) -> Iterator[Broken]:
        """Yield every violation."""
        yield from self._partial(self._holders, "holds")
        yield from self._partial(self._queues, "waits for")
        for name, holders in self._holders.items():
            queue = self._queues[name]
            if holders and not self._fit(name, holders):
                yield Broken(FIT, f"{name} is held by {holders}, beyond a limit")
            if holders + queue != sorted(holders + queue, key=self._order.index):
                yield Broken(
                    "first in first out", f"{name} is held by {holders}, and its queue is {queue}"
                )
            if queue and not self._is_sweeping and self._is_due(queue[0]):
                yield Broken("queue served", f"{queue[0]} is first for {name}, fits, and waits")

    def _partial(self, by_name: dict[str, list[Key]], verb: str) -> Iterator[Broken]:
        for key, claims in self._asked.items():
            found = [name for name, keys in by_name.items() if key in keys]
            if found and found != sorted(claims):
                yield Broken("all or nothing", f"{key} claimed {list(claims)}, but {verb} {found}")

    def _fit(self, name: str, keys: list[Key]) -> bool:
        return fit_together(self._asked[key][name] for key in keys)

    def _is_due(self, key: Key) -> bool:
        return all(
            self._queues[name][:1] == [key] and self._fit(name, [*self._holders[name], key])
            for name in self._asked[key]
        )


def _keys(records: Iterable[Grant | Waiter]) -> list[Key]:
    return [(record.session, record.slot, record.n) for record in records]


def _acquires(table: LockTable, log: Sequence[Entry]) -> dict[Key, dict[str, Share]]:
    """Return the claims of each applied acquire, in the order of their first attempts."""
    return {
        (request.session, request.slot, request.n): {
            claim.resource: (claim.weight, claim.limit) for claim in request.claims
        }
        for entry in log[: table.applied_index]
        if entry.kind is EntryKind.BATCH
        for group in table.decode(entry.data)
        for request in group
        if isinstance(request, Acquire | AcquireClaims)
    }
