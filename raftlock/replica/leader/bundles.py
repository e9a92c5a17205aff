"""The renew requests of a link's frame, which the leader handles as one.

A gateway's callers each renew a few leases, and seldom the same ones twice. So their leases form no
group and nothing of them is cached: each keeps its own timer, and the table is read for all at once.
"""

from collections.abc import Collection, Iterator, Sequence
from itertools import compress, islice

from msgspec import Struct

from raftlock.locks import Grant
from raftlock.locks.store.encoding import Stored
from raftlock.replica.clients.connection import ClientConnection
from raftlock_wire.answers import LeaseState, Renewed
from raftlock_wire.requests import Renew
from raftlock_wire.status import Status

LEASES_MAX = 1_000
"""Of a bundle, which one turn handles as a whole."""
_OK = int(Status.OK)


class Bundle(Struct):
    """Requests of different senders. `grants` and `stored` have an element for each of their leases."""

    origin: ClientConnection
    receipt_us: int
    requests: list[Renew]
    size: int
    """The number of leases."""
    grants: Sequence[Grant] = ()
    """As they were when their leases were extended. Empty until then."""
    stored: Sequence[Stored | None] = ()
    """Their stored forms, which differ after any change."""

    def leases(self) -> list[tuple[str, int]]:
        """Return the resource and the token of each lease."""
        return [lease for request in self.requests for lease in request.leases]

    def may_extend(self, grants: Sequence[Grant | None], waiting: Collection[int]) -> list[bool]:
        """Return for each lease whether it has a grant, of its sender (R8), that need not wait (L3)."""
        sender_of, each = self.origin.sender_of, iter(grants)
        return [
            grant is not None and grant.principal == principal and grant.token not in waiting
            for request in self.requests
            for principal in (sender_of(request.id).principal,)
            for grant in islice(each, request.lease_count)
        ]

    def split(self, fits: Sequence[bool]) -> tuple[Bundle, Bundle | None]:
        """Return the requests whose leases all fit, and the others if there are any."""
        if all(fits):
            return self, None
        each = iter(fits)
        whole = [False not in tuple(islice(each, one.lease_count)) for one in self.requests]
        return self._only(whole), self._only([not one for one in whole])

    def _only(self, wanted: Sequence[bool]) -> Bundle:
        pairs = zip(wanted, self.requests, strict=True)
        leases = [is_wanted for is_wanted, request in pairs for _ in request.leases]
        return Bundle(
            self.origin,
            self.receipt_us,
            list(compress(self.requests, wanted)),
            sum(leases),
            list(compress(self.grants, leases)),
            list(compress(self.stored, leases)),
        )

    def answers(self, left_ms: dict[int, int]) -> list[Renewed]:
        """Return OK for every lease, given the time that is left of each TTL."""
        items = iter(
            [
                LeaseState(
                    status=_OK,
                    count=None,
                    rev=grant.rev,
                    ttl_ms=grant.ttl_ms,
                    expires_in_ms=left_ms[grant.ttl_ms],
                )
                for grant in self.grants
            ]
        )
        return [
            Renewed(id=request.id, items=list(islice(items, request.lease_count)))
            for request in self.requests
        ]


def bundles(origin: ClientConnection, requests: list[Renew], receipt_us: int) -> Iterator[Bundle]:
    """Divide the renew requests of a frame into as few bundles as their bound allows."""
    bundle = Bundle(origin, receipt_us, [], 0)
    for request in requests:
        if bundle.size and bundle.size + request.lease_count > LEASES_MAX:
            yield bundle
            bundle = Bundle(origin, receipt_us, [], 0)
        bundle.requests.append(request)
        bundle.size += request.lease_count
    yield bundle
