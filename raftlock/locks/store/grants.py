"""The current grant of each resource.

Grants are spread over many dicts, because one dict of millions would stall the event loop whenever
it grows. The hash is fixed, since a snapshot holds one chunk for each bucket.
"""

from collections.abc import Iterable
from zlib import crc32

from raftlock.locks.model import Grant
from raftlock.locks.store.encoding import Stored, decode, decode_all, encode
from raftlock.locks.store.ledger import ADDED, MODIFIED, REMOVED, Change, Ledger
from raftlock.locks.store.size import LOCK_SIZE, extra_size
from raftlock_wire.limits import LOGGED_RENEWAL_TTL_MS_DEFAULT

BUCKETS = 4_096


class Grants:
    """Grants by resource. Those of ended sessions stay until they are swept."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.buckets: list[dict[str, Stored]] = [{} for _ in range(BUCKETS)]
        self.count = 0
        self.logged_ttl_ms = LOGGED_RENEWAL_TTL_MS_DEFAULT
        """The setting `logged_renewal_ttl_ms`, which is fixed before the first grant."""
        self.logged_count = 0
        """How many leases are renewed through the log."""
        self.new_names: dict[str, None] | None = None
        """Where newly granted names are noted, while a list's index needs them."""
        # Commands read a grant and then change it, so the last name's hash is worth keeping.
        self._last_resource, self._last_bucket = "", self.buckets[self.number_of("")]

    def number_of(self, resource: str) -> int:
        """Return the number of a resource's bucket."""
        return crc32(resource.encode()) % BUCKETS

    def get(self, resource: str) -> Grant | None:
        """Return the grant of a resource."""
        self._last_resource = resource
        self._last_bucket = self.buckets[crc32(resource.encode()) % BUCKETS]
        stored = self._last_bucket.get(resource)
        return None if stored is None else decode(resource, stored)

    def stored(self, resources: Iterable[str]) -> list[Stored | None]:
        """Return the grants of resources in their stored form."""
        buckets = self.buckets
        return [buckets[crc32(name.encode()) % BUCKETS].get(name) for name in resources]

    def in_bucket(self, number: int) -> list[Grant]:
        """Return the grants of one bucket."""
        bucket = self.buckets[number]
        return decode_all(bucket, list(bucket.values())) if bucket else []

    def is_logged(self, grant: Grant) -> bool:
        """Return whether a lease is renewed through the log (L6). A detached one is not (L9)."""
        return grant.ttl_ms >= self.logged_ttl_ms and grant.ttl_ms > 0 and not grant.detached

    def add(self, grant: Grant) -> int:
        """Store the grant of a resource that has none. Return the `extra_size` of its texts."""
        resource = grant.resource
        self._bucket_to_change(resource, ADDED)[resource] = encode(grant)
        self.count += 1
        if grant.ttl_ms >= self.logged_ttl_ms:
            self.logged_count += self.is_logged(grant)
        if self.new_names is not None:
            self.new_names[resource] = None
        extra = extra_size(resource, grant.owner, grant.metadata)
        self._ledger.size += LOCK_SIZE + extra
        return extra

    def update(self, before: Grant, after: Grant) -> None:
        """Replace a grant by a version of it with another state or lease."""
        self._bucket_to_change(after.resource, MODIFIED)[after.resource] = encode(after)
        self.logged_count += self.is_logged(after) - self.is_logged(before)

    def remove(self, grant: Grant) -> None:
        """Remove the current grant of a resource."""
        resource = grant.resource
        del self._bucket_to_change(resource, REMOVED)[resource]
        self.count -= 1
        if grant.ttl_ms >= self.logged_ttl_ms:
            self.logged_count -= self.is_logged(grant)
        self._ledger.size -= LOCK_SIZE + extra_size(resource, grant.owner, grant.metadata)

    def _bucket_to_change(self, resource: str, change: Change) -> dict[str, Stored]:
        for observer in self._ledger.observers:
            observer.before_resource(resource, change)
        if resource is self._last_resource:
            return self._last_bucket
        return self.buckets[self.number_of(resource)]
