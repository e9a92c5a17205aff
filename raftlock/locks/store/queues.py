"""The waiters of each resource that has any."""

from collections import defaultdict

from raftlock.locks.model import ClaimWaiter, Place, Waiter
from raftlock.locks.store.grants import number_of
from raftlock.locks.store.ledger import MODIFIED, Ledger
from raftlock.locks.store.size import (
    CLAIM_SIZE,
    WAITER_SIZE,
    claims_size,
    extra_size,
    remembered_size,
)
from raftlock.locks.store.wait_queue import WaitQueue


def waiter_size(waiter: Waiter) -> int:
    """Return a waiter's share of the table's size."""
    size = WAITER_SIZE + extra_size(waiter.resource, waiter.owner, waiter.metadata)
    if type(waiter) is ClaimWaiter:
        size += claims_size(waiter.claims, CLAIM_SIZE)
        size += remembered_size(resource for resource, _ in waiter.holding)
    return size


class Queues:
    """Queues by resource. The waiters of ended sessions stay until they are swept."""

    __slots__ = ("_ledger", "by_resource", "names_by_bucket", "pending_handoff", "waiter_count")

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.by_resource: dict[str, WaitQueue] = {}
        """None of them is empty."""
        self.names_by_bucket: defaultdict[int, dict[str, None]] = defaultdict(dict)
        """The same names, for a snapshot, which goes through the table by bucket."""
        self.pending_handoff: dict[str, None] = {}
        """Resources whose queue a command had no steps left to serve, oldest first."""
        self.waiter_count = 0

    def length(self, resource: str) -> int:
        """Return how many wait for a resource."""
        return len(self.by_resource.get(resource, ()))

    def append(self, waiter: Waiter) -> None:
        """Add a waiter at the end of the queue of each resource that it claims."""
        is_plain = type(waiter) is Waiter
        queued = waiter if is_plain else Place(waiter.session, waiter.slot, waiter.wall_us)
        for claim in waiter.claims:
            self._notify(claim.resource)
            if claim.resource not in self.by_resource:
                self.put(claim.resource, WaitQueue())
            self.by_resource[claim.resource].append(queued)
        self.waiter_count += 1
        self._ledger.size += waiter_size(waiter)
        if self._ledger.meter is not None:
            self._ledger.meter.waiter(waiter, 1)

    def remove(self, waiter: Waiter) -> None:
        """Remove a waiter from anywhere in its queues."""
        for claim in waiter.claims:
            self._notify(claim.resource)
            queue = self.by_resource[claim.resource]
            queue.remove(waiter)
            if not queue:
                self.drop(claim.resource)
        self.waiter_count -= 1
        self._ledger.size -= waiter_size(waiter)
        if self._ledger.meter is not None:
            self._ledger.meter.waiter(waiter, -1)

    def put(self, resource: str, queue: WaitQueue) -> None:
        """Set the queue of a resource, without accounting for its waiters."""
        self.by_resource[resource] = queue
        self.names_by_bucket[number_of(resource)][resource] = None

    def drop(self, resource: str) -> None:
        """Forget the queue of a resource, without accounting for its waiters."""
        del self.by_resource[resource]
        bucket = number_of(resource)
        del self.names_by_bucket[bucket][resource]
        if not self.names_by_bucket[bucket]:
            del self.names_by_bucket[bucket]
        self.pending_handoff.pop(resource, None)

    def _notify(self, resource: str) -> None:
        for observer in self._ledger.observers:
            observer.before_resource(resource, MODIFIED)
