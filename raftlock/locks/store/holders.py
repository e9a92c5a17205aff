"""The holders of one resource, and the two numbers that decide what else fits (P1)."""

from bisect import bisect_right, insort
from collections import OrderedDict
from collections.abc import Iterator

from raftlock.locks.model import ClaimGrant
from raftlock.locks.store.holder_set import HolderSet
from raftlock_wire import limits
from raftlock_wire.requests import Claim

NO_LIMIT = limits.NUMBER_MAX
HOLDER_SET_MIN = 16
"""From this many holders on, a resource has an index of them."""


class Load:
    """What the holders of a resource weigh together, and the most that they allow."""

    __slots__ = ("limit", "weight")

    def __init__(self, weight: int, limit: int) -> None:
        self.weight = weight
        self.limit = limit


FREE = Load(0, NO_LIMIT)
EXCLUSIVE = Load(1, 1)


class Holders(Load):
    """The grants that claim a resource. No operation takes longer because there are many."""

    __slots__ = ("_limits", "grants", "holder_set")

    def __init__(self) -> None:
        self.weight, self.limit = 0, NO_LIMIT
        self.grants: OrderedDict[int, ClaimGrant] = OrderedDict()
        """By token, oldest first. A dict would find its first entry only after all deleted ones."""
        self._limits: list[int] = []
        """The limit of each holder that has stated one, in ascending order."""
        self.holder_set: HolderSet | None = None

    @property
    def stated_limit(self) -> int:
        """Return the smallest limit that a holder has stated, or 0."""
        return self._limits[0] if self._limits else 0

    def add(self, grant: ClaimGrant, claim: Claim) -> None:
        """Add the newest holder."""
        self.grants[grant.token] = grant
        if self.holder_set is not None:
            self.holder_set.add(grant)
        elif len(self.grants) >= HOLDER_SET_MIN:
            self.holder_set = HolderSet(self.grants.values())
        self.weight += claim.weight
        if claim.limit:
            insort(self._limits, claim.limit)
        self._set_limit()

    def update(self, grant: ClaimGrant) -> None:
        """Replace a holder by another version of it."""
        before = self.grants[grant.token]
        self.grants[grant.token] = grant
        if self.holder_set is not None and before.ttl_ms != grant.ttl_ms:
            self.holder_set.remove(before)
            self.holder_set.add(grant)

    def remove(self, token: int, claim: Claim) -> None:
        """Remove a holder."""
        grant = self.grants.pop(token)
        if self.holder_set is not None:
            self.holder_set.remove(grant)
        self.weight -= claim.weight
        if claim.limit:
            # The last of equal limits, so that usually nothing has to move.
            del self._limits[bisect_right(self._limits, claim.limit) - 1]
        self._set_limit()

    def _set_limit(self) -> None:
        if len(self.grants) >= limits.HOLDERS_PER_RESOURCE_MAX:
            self.limit = self.weight
        else:
            self.limit = self._limits[0] if self._limits else NO_LIMIT

    def after(self, token: int) -> Iterator[ClaimGrant]:
        """Iterate over the holders with a larger token."""
        if not token:
            return iter(self.grants.values())
        # The dict beneath has the same keys, and is listed ten times as fast.
        keys = dict.keys(self.grants)
        tokens = self.holder_set.after(token, keys) if self.holder_set else self.grants
        return map(self.grants.__getitem__, filter(token.__lt__, tokens))
