"""The current grants of each resource.

An exclusive lock is stored as bytes, under its name. These are spread over many dicts, because one
dict of millions would stall the event loop whenever it grows. The hash is fixed, since a snapshot
holds one chunk for each bucket. All other grants are in `claimed`. No resource has both kinds.

The leases of the key space are kept here too, as the grants of the empty resource, which no client
can name.
"""

from collections.abc import Iterable, Iterator
from itertools import batched, chain
from zlib import crc32

from raftlock.locks.model import ClaimGrant, Grant, KeyLease
from raftlock.locks.store.claimed import ClaimedGrants
from raftlock.locks.store.encoding import Stored, decode, decode_all, encode
from raftlock.locks.store.holders import EXCLUSIVE, FREE, Holders, Load
from raftlock.locks.store.ledger import ADDED, MODIFIED, REMOVED, Change, Ledger
from raftlock.locks.store.size import CLAIM_SIZE, LOCK_SIZE, claims_size, extra_size
from raftlock_wire.limits import LOGGED_RENEWAL_TTL_MS_DEFAULT

BUCKETS = 4_096
SLICE_LEASES = 256


def number_of(resource: str) -> int:
    """Return the number of a resource's bucket."""
    return crc32(resource.encode()) % BUCKETS


def grant_size(grant: Grant) -> int:
    """Return a grant's share of the table's size."""
    size = LOCK_SIZE + extra_size(grant.resource, grant.owner, grant.metadata)
    return size + claims_size(grant.claims, CLAIM_SIZE) if type(grant) is ClaimGrant else size


class Grants:
    """Grants by resource. Those of ended sessions stay until they are swept."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.buckets: list[dict[str, Stored]] = [{} for _ in range(BUCKETS)]
        self.count = 0
        """How many grants the buckets hold."""
        self.claimed = ClaimedGrants(ledger, number_of)
        self.key_leases: dict[int, KeyLease] = {}
        """By token, in ascending order."""
        self.logged_ttl_ms = LOGGED_RENEWAL_TTL_MS_DEFAULT
        """The setting `logged_renewal_ttl_ms`, which is fixed before the first grant."""
        self.logged_count = 0
        """How many leases are renewed through the log."""
        self.new_names: dict[str, None] | None = None
        """Where newly granted names are noted, while a list's index needs them."""
        # Commands read a grant and then change it, so the last name's hash is worth keeping.
        self._last_resource, self._last_bucket = "", self.buckets[number_of("")]

    def __iter__(self) -> Iterator[Grant]:
        """Iterate over the grants of locks."""
        return (grant for grant in chain.from_iterable(self.slices()) if grant.resource)

    @property
    def name_count(self) -> int:
        """Return how many resources have a holder."""
        return self.count + self.claimed.name_count

    def load(self, resource: str) -> Load:
        """Return the weight and the limit of a resource's holders."""
        number = crc32(resource.encode()) % BUCKETS
        self._last_resource, self._last_bucket = resource, self.buckets[number]
        if resource in self._last_bucket:
            return EXCLUSIVE
        return self.claimed.buckets[number].get(resource, FREE) if self.claimed.count else FREE

    def get(self, resource: str, token: int = 0) -> Grant | None:
        """Return the grant of a resource that has this token, or else its oldest."""
        number = crc32(resource.encode()) % BUCKETS
        self._last_resource, self._last_bucket = resource, self.buckets[number]
        stored = self._last_bucket.get(resource)
        if stored is not None:
            return decode(resource, stored)
        if self.claimed.count and (holders := self.claimed.buckets[number].get(resource)):
            return holders.grants.get(token) or next(holders.after(0))
        return None if resource else self.key_leases.get(token)

    def holder_count(self, resource: str) -> int:
        """Return how many grants a resource has."""
        load = self.load(resource)
        return len(load.grants) if type(load) is Holders else load.weight

    def holders(self, resource: str, after: int = 0) -> Iterator[Grant]:
        """Iterate over the grants of a resource whose tokens exceed `after`, oldest first."""
        if self.claimed.count and (holders := self.claimed.holders(resource)):
            return holders.after(after)
        grant = self.get(resource)
        return iter((grant,) if grant is not None and grant.token > after else ())

    def stored(self, resources: Iterable[str]) -> list[Stored | None]:
        """Return the plain grants of resources in their stored form."""
        buckets = self.buckets
        return [buckets[crc32(name.encode()) % BUCKETS].get(name) for name in resources]

    def slices(self) -> Iterator[list[Grant]]:
        """Iterate over all grants and leases, a few at a time. One that exists throughout is not missed."""
        for bucket in self.buckets:
            yield decode_all(bucket, list(bucket.values())) if bucket else []
        # The pages come last, because a change of metadata moves a grant there.
        for page in list(self.claimed.pages.values()):
            yield list(page.values())
        for tokens in batched(list(self.key_leases), SLICE_LEASES, strict=False):
            yield list(filter(None, map(self.key_leases.get, tokens)))

    def is_logged(self, grant: Grant) -> bool:
        """Return whether a lease is renewed through the log (L6). A detached one is not (L9)."""
        return grant.ttl_ms >= self.logged_ttl_ms and grant.ttl_ms > 0 and not grant.detached

    def add(self, grant: Grant) -> int:
        """Store a grant that fits. Return the `extra_size` of its texts."""
        resource = grant.resource
        extra = extra_size(resource, grant.owner, grant.metadata)
        self._ledger.size += LOCK_SIZE + extra
        if self._ledger.meter is not None:
            self._ledger.meter.grant(grant, 1)
        if type(grant) is ClaimGrant:
            self.claimed.add(grant)
            self._ledger.size += claims_size(grant.claims, CLAIM_SIZE)
        elif not resource and type(grant) is KeyLease:
            self.key_leases[grant.token] = grant
        else:
            self._bucket_to_change(resource, ADDED)[resource] = encode(grant)
            self.count += 1
        if grant.ttl_ms >= self.logged_ttl_ms:
            self.logged_count += self.is_logged(grant)
        if self.new_names is not None:
            for claim in grant.claims:
                self.new_names[claim.resource] = None
        return extra

    def update(self, before: Grant, after: Grant) -> None:
        """Replace a grant by a version of it with another state, lease or metadata."""
        if type(before) is not type(after):
            self.remove(before)
            self.add(after)
            return
        if type(after) is ClaimGrant:
            self.claimed.update(after)
        elif type(after) is KeyLease:
            self.key_leases[after.token] = after
        else:
            self._bucket_to_change(after.resource, MODIFIED)[after.resource] = encode(after)
        self.logged_count += self.is_logged(after) - self.is_logged(before)
        if after.metadata is not before.metadata:
            self._ledger.size += grant_size(after) - grant_size(before)

    def remove(self, grant: Grant) -> None:
        """Remove a current grant."""
        resource = grant.resource
        if type(grant) is ClaimGrant:
            self.claimed.remove(grant)
            self._ledger.size -= claims_size(grant.claims, CLAIM_SIZE)
        elif not resource:
            del self.key_leases[grant.token]
        else:
            del self._bucket_to_change(resource, REMOVED)[resource]
            self.count -= 1
        if grant.ttl_ms >= self.logged_ttl_ms:
            self.logged_count -= self.is_logged(grant)
        self._ledger.size -= LOCK_SIZE + extra_size(resource, grant.owner, grant.metadata)
        if self._ledger.meter is not None:
            self._ledger.meter.grant(grant, -1)

    def _bucket_to_change(self, resource: str, change: Change) -> dict[str, Stored]:
        for observer in self._ledger.observers:
            observer.before_resource(resource, change)
        if resource is self._last_resource:
            return self._last_bucket
        return self.buckets[number_of(resource)]
