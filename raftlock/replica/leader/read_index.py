"""Unlogged requests, which wait for a ReadIndex round and are answered from the state then (L4)."""

from collections import deque
from collections.abc import Iterable, Sequence
from itertools import compress
from typing import Any, NamedTuple

from msgspec import Raw

from raftlock.locks import Terms
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.leader.bundles import Bundle
from raftlock.replica.leases.renewal_groups import RenewalGroup
from raftlock.replica.scheduler import wake_nobody
from raftlock_wire.answers import LeaseAnswer, Renewed
from raftlock_wire.codec import array_header
from raftlock_wire.own import pack_own
from raftlock_wire.requests import Renew, Request
from raftlock_wire.status import Status

_UNDECIDED = frozenset({int(Status.UNKNOWN), int(Status.NO_QUORUM)})
_UNANSWERED = LeaseAnswer(status=int(Status.UNKNOWN))


class Renewal:
    """A renew request, whose leases are answered one by one."""

    __slots__ = ("items", "missing", "origin", "principal", "request")

    def __init__(self, origin: ClientConnection, request: Renew) -> None:
        self.origin = origin
        self.principal = origin.sender_of(request.id).principal
        self.request = request
        self.items = [_UNANSWERED] * request.lease_count
        self.missing = len(self.items)

    @property
    def size(self) -> int:
        """Return the number of leases."""
        return len(self.items)

    def lease(self, position: int, receipt_us: int, *, rev: int = 0) -> RenewItem:
        """Return one lease, to be renewed from `receipt_us`."""
        resource, token = self.request.leases[position]
        return RenewItem(self, position, resource, token, receipt_us, rev)

    def answer(self, position: int, item: LeaseAnswer) -> bool:
        """Set the answer of one lease. Return whether it was the last one missing."""
        self.items[position] = item
        self.missing -= 1
        return self.missing == 0

    def answer_all(self, positions: Sequence[int], items: Sequence[LeaseAnswer]) -> bool:
        """Set the answers of several leases. Return whether they were the last ones missing."""
        for position, item in zip(positions, items, strict=True):
            self.items[position] = item
        self.missing -= len(items)
        return self.missing == 0

    def result(self) -> Renewed:
        """Return the whole answer."""
        final = _UNDECIDED.isdisjoint([item.status for item in self.items])
        return Renewed(id=self.request.id, final=final, items=self.items)

    def encoded(self, items: Iterable[bytes]) -> bytes:
        """Return an encoded array of the whole answer, given the encodings of final items."""
        array: Any = Raw(array_header(len(self.items)) + b"".join(items))
        return pack_own([Renewed(id=self.request.id, items=array)])


class RenewItem(NamedTuple):
    """One lease of a renewal in progress."""

    renewal: Renewal
    position: int
    resource: str
    token: int
    receipt_us: int
    rev: int
    """The lease's rev at the receipt. If it has changed by the answer, the renewal starts over."""


class GroupRenewal(NamedTuple):
    """Leases of a renewal that are handled together, as parallel sequences."""

    renewal: Renewal
    receipt_us: int
    positions: Sequence[int]
    """Their positions in the request, ascending."""
    tokens: Sequence[int]
    terms: Sequence[Terms]
    """As they were at the receipt."""
    group: RenewalGroup
    """The group whose timer they share."""

    def only(self, wanted: Sequence[object]) -> GroupRenewal:
        """Return the leases whose element of `wanted` is true."""
        if all(wanted):
            return self
        return self._replace(
            positions=list(compress(self.positions, wanted)),
            tokens=list(compress(self.tokens, wanted)),
            terms=list(compress(self.terms, wanted)),
        )

    def items(self) -> list[RenewItem]:
        """Return each lease as if it had been re-armed alone."""
        return [
            self.renewal.lease(position, self.receipt_us, rev=terms.rev)
            for position, terms in zip(self.positions, self.terms, strict=True)
        ]


def items_of(bundle: Bundle) -> list[RenewItem]:
    """Return each lease of a bundle as if it had been handled alone."""
    revs = (grant.rev for grant in bundle.grants)
    return [
        renewal.lease(position, bundle.receipt_us, rev=next(revs, 0))
        for renewal in [Renewal(bundle.origin, request) for request in bundle.requests]
        for position in range(len(renewal.items))
    ]


class Read(NamedTuple):
    """A request that is answered from the state once its round is confirmed."""

    origin: ClientConnection
    request: Request
    receipt_us: int


type Renewing = RenewItem | GroupRenewal | Bundle
type Waiting = Read | Renewing


class Reads:
    """The requests that wait for ReadIndex rounds, in order."""

    def __init__(self) -> None:
        self._fresh: list[Waiting] = []
        self._asked: deque[tuple[int, list[Waiting]]] = deque()
        self.is_urgent = False
        """Whether the next round is urgent. A keep-alive is not: it counts from when it was sent."""
        self.wake = wake_nobody
        """Called when a round is wanted."""

    def add(self, waiting: Waiting, *, urgent: bool = True) -> None:
        """Queue a request for the next round that starts."""
        self._fresh.append(waiting)
        self.is_urgent |= urgent
        if len(self._fresh) == 1 or urgent:
            self.wake()

    def __len__(self) -> int:
        return len(self._fresh) + sum(len(batch) for _, batch in self._asked)

    @property
    def wants_round(self) -> bool:
        """Return whether a round may begin: one is wanted, and none is under way."""
        return bool(self._fresh) and not self._asked

    def round_begins(self, number: int) -> None:
        """Bind all queued requests to a round that is about to be sent."""
        self._asked.append((number, self._fresh))
        self._fresh, self.is_urgent = [], False

    def confirmed(self, number: int) -> list[Waiting]:
        """Remove and return what waited for rounds up to `number`."""
        ready: list[Waiting] = []
        while self._asked and self._asked[0][0] <= number:
            ready += self._asked.popleft()[1]
        if self._fresh:
            self.wake()
        return ready

    def drain(self) -> list[Waiting]:
        """Remove and return everything, after a loss of leadership."""
        everything = [waiting for _, batch in self._asked for waiting in batch] + self._fresh
        self._asked.clear()
        self._fresh, self.is_urgent = [], False
        return everything
