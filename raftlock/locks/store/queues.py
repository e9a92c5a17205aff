"""The waiters of each resource that has any."""

from raftlock.locks.model import Waiter
from raftlock.locks.store.ledger import MODIFIED, Ledger
from raftlock.locks.store.size import WAITER_SIZE, extra_size
from raftlock.locks.store.wait_queue import WaitQueue


def waiter_size(waiter: Waiter) -> int:
    """Return a waiter's share of the table's size."""
    return WAITER_SIZE + extra_size(waiter.resource, waiter.owner, waiter.metadata)


class Queues:
    """Queues by resource. The waiters of ended sessions stay until they are swept."""

    __slots__ = ("_ledger", "by_resource", "pending_handoff", "waiter_count")

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.by_resource: dict[str, WaitQueue] = {}
        """None of them is empty."""
        self.pending_handoff: dict[str, None] = {}
        """Resources with a queue but no grant, oldest first. A sweep goes on handing them over."""
        self.waiter_count = 0

    def length(self, resource: str) -> int:
        """Return how many wait for a resource."""
        return len(self.by_resource.get(resource, ()))

    def append(self, waiter: Waiter) -> None:
        """Add a waiter at the end of its resource's queue."""
        self._notify(waiter.resource)
        if waiter.resource not in self.by_resource:
            self.by_resource[waiter.resource] = WaitQueue()
        self.by_resource[waiter.resource].append(waiter)
        self.waiter_count += 1
        self._ledger.size += waiter_size(waiter)

    def pop(self, resource: str) -> Waiter:
        """Remove and return the oldest waiter of a resource that has a queue."""
        self._notify(resource)
        waiter = self.by_resource[resource].pop()
        self._removed(waiter)
        return waiter

    def remove(self, waiter: Waiter) -> None:
        """Remove a waiter from anywhere in its queue."""
        self._notify(waiter.resource)
        self.by_resource[waiter.resource].remove(waiter)
        self._removed(waiter)

    def _removed(self, waiter: Waiter) -> None:
        self.waiter_count -= 1
        self._ledger.size -= waiter_size(waiter)
        if not self.by_resource[waiter.resource]:
            del self.by_resource[waiter.resource]
            self.pending_handoff.pop(waiter.resource, None)

    def _notify(self, resource: str) -> None:
        for observer in self._ledger.observers:
            observer.before_resource(resource, MODIFIED)
