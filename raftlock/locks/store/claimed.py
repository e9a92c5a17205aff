"""The grants that list their claims: shared locks, semaphores, and grants of several names.

They are kept by token, in pages, which is how snapshots hold them. The holders of each resource
are an index over these pages, and are rebuilt when a snapshot is loaded.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable

from sortedcontainers import SortedList

from raftlock.locks.model import ClaimGrant
from raftlock.locks.store.holders import Holders
from raftlock.locks.store.ledger import Ledger

PAGE_TOKENS = 256


class ClaimedGrants:
    """Grants by token and by resource. `Grants` accounts for their size."""

    def __init__(self, ledger: Ledger, number_of: Callable[[str], int]) -> None:
        self._ledger = ledger
        self._number_of = number_of
        self.pages: dict[int, dict[int, ClaimGrant]] = {}
        """By token // PAGE_TOKENS. None of them is empty."""
        self.page_numbers = SortedList()
        self.buckets: defaultdict[int, dict[str, Holders]] = defaultdict(dict)
        self.count = 0
        self.name_count = 0

    def holders(self, resource: str) -> Holders | None:
        """Return the holders of a resource, if it has any."""
        return self.buckets[self._number_of(resource)].get(resource)

    def get(self, token: int) -> ClaimGrant | None:
        """Return the grant with this token, if it is one of these."""
        page = self.pages.get(token // PAGE_TOKENS)
        return page.get(token) if page else None

    def add(self, grant: ClaimGrant) -> None:
        """Store a grant that is newer than all other holders of its resources."""
        self._page_to_change(grant.token)[grant.token] = grant
        self.count += 1
        for claim in grant.claims:
            bucket = self.buckets[self._number_of(claim.resource)]
            holders = bucket.get(claim.resource)
            if holders is None:
                holders = bucket[claim.resource] = Holders()
                self.name_count += 1
            holders.add(grant, claim)

    def update(self, grant: ClaimGrant) -> None:
        """Replace a grant by another version of it."""
        self._page_to_change(grant.token)[grant.token] = grant
        for claim in grant.claims:
            self.buckets[self._number_of(claim.resource)][claim.resource].update(grant)

    def remove(self, grant: ClaimGrant) -> None:
        """Remove a grant from all its resources."""
        page = self._page_to_change(grant.token)
        del page[grant.token]
        if not page:
            del self.pages[grant.token // PAGE_TOKENS]
            self.page_numbers.remove(grant.token // PAGE_TOKENS)
        self.count -= 1
        for claim in grant.claims:
            bucket = self.buckets[self._number_of(claim.resource)]
            holders = bucket[claim.resource]
            if len(holders.grants) > 1:
                holders.remove(grant.token, claim)
            else:
                del bucket[claim.resource]
                self.name_count -= 1

    def load_page(self, number: int, grants: Iterable[ClaimGrant]) -> None:
        """Make a page hold exactly these grants, which are in token order."""
        before = self.pages.get(number, {}).copy()
        for grant in grants:
            if before.pop(grant.token, None) is None:
                self.add(grant)
            else:
                self.update(grant)
        for grant in before.values():
            self.remove(grant)

    def _page_to_change(self, token: int) -> dict[int, ClaimGrant]:
        number = token // PAGE_TOKENS
        for observer in self._ledger.observers:
            observer.before_page(number)
        if number not in self.pages:
            self.pages[number] = {}
            self.page_numbers.add(number)
        return self.pages[number]
