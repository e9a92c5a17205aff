"""The outcomes of keyed acquires that have no session, by nonce and in the order of their last request.

They are kept on numbered pages. A request puts its key on the last page, and the first page is
forgotten as a whole once its time is over, so no key needs a timer or a command of its own.

Only the last page changes in place. A snapshot therefore needs no observer, and an increment only
the pages from the one that was last at the previous snapshot.
"""

from collections import deque
from collections.abc import Iterable
from itertools import islice
from typing import Any

from msgspec import Struct
from msgspec.msgpack import Decoder, Encoder

from raftlock.locks.store.ledger import Ledger
from raftlock.locks.store.nonces import Nonces
from raftlock.locks.store.size import KEYED_SIZE
from raftlock_wire.limits import KEYED_TTL_MS
from raftlock_wire.status import Status

# Apply depends on these, so changing one needs a new version of the state machine.
PAGE_KEYS_MAX = 256
PAGE_OPEN_US = 1_000_000
"""How long a page takes keys."""
PAGE_KEPT_US = PAGE_OPEN_US + KEYED_TTL_MS * 1_000 + 1_000_000
"""The extra second is for a retry that arrives in time and then waits for its entry."""
FORGOTTEN_PAGES_MAX = 8
"""Pages that one entry forgets, in about a millisecond."""


class KeyedOutcome(Struct, array_like=True, gc=False, forbid_unknown_fields=True):
    """How a keyed acquire was answered. It is stored as its msgpack encoding."""

    principal: str
    content: bytes
    """A short hash of what was asked for."""
    status: Status
    detail: tuple[Any, ...]
    """OK: (token,). Otherwise as in `Outcome`."""


class Page(Struct, gc=False, eq=False):
    """The keys whose last request came at about the same time."""

    number: int
    opened_us: int
    """On the lease clock."""
    stored: dict[bytes, bytes]
    """By nonce."""


_encode = Encoder().encode
decode = Decoder(KeyedOutcome).decode


def page_size(page: Page) -> int:
    """Return a page's share of the table's size."""
    return KEYED_SIZE * len(page.stored) + sum(map(len, page.stored.values()))


class KeyedOutcomes:
    """The pages, and an index over them."""

    __slots__ = ("_ledger", "by_nonce", "first", "pages")

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.pages: deque[Page] = deque()
        self.first = 0
        """The number of the first page, which is how many were forgotten."""
        self.by_nonce: Nonces[Page] = Nonces()

    @property
    def open_from(self) -> int:
        """Return the number of the first page that may still get keys."""
        return self.pages[-1].number if self.pages else self.first

    def get(self, nonce: bytes) -> KeyedOutcome | None:
        """Return the outcome of a key, if it is remembered."""
        page = self.by_nonce.get(nonce)
        return None if page is None else decode(page.stored[nonce])

    def add(self, nonce: bytes, outcome: KeyedOutcome, stamp_us: int) -> None:
        """Remember the outcome of a new key."""
        page, stored = self._open_page(stamp_us), _encode(outcome)
        page.stored[nonce] = stored
        self.by_nonce[nonce] = page
        self._ledger.size += KEYED_SIZE + len(stored)
        if self._ledger.meter is not None:
            self._ledger.meter.keyed(page.number, (stored,), 1)

    def replace(self, nonce: bytes, outcome: KeyedOutcome) -> None:
        """Change the outcome of a key that `keep` has just put on the last page."""
        page = self.pages[-1]
        before, page.stored[nonce] = page.stored[nonce], _encode(outcome)
        self._ledger.size += len(page.stored[nonce]) - len(before)

    def keep(self, nonce: bytes, stamp_us: int) -> None:
        """Restart the time for which a key is remembered."""
        old, new = self.by_nonce[nonce], self._open_page(stamp_us)
        stored = old.stored[nonce]
        self._put(nonce, stored, new)
        if self._ledger.meter is not None:
            self._ledger.meter.keyed(old.number, (stored,), -1)
            self._ledger.meter.keyed(new.number, (stored,), 1)

    def _open_page(self, stamp_us: int) -> Page:
        pages = self.pages
        if pages:
            page = pages[-1]
            if len(page.stored) < PAGE_KEYS_MAX and stamp_us < page.opened_us + PAGE_OPEN_US:
                return page
        pages.append(Page(self.first + len(pages), stamp_us, {}))
        return pages[-1]

    def _put(self, nonce: bytes, stored: bytes, page: Page) -> None:
        old = self.by_nonce.get(nonce, page)
        if old is not page:
            # A snapshot may be reading the dict.
            old.stored = old.stored.copy()
            del old.stored[nonce]
        page.stored[nonce] = stored
        self.by_nonce[nonce] = page

    def has_overdue(self, stamp_us: int) -> bool:
        """Return whether the first page's time is over."""
        return bool(self.pages) and self.pages[0].opened_us + PAGE_KEPT_US <= stamp_us

    def forget_overdue(self, stamp_us: int) -> int:
        """Forget as many of the pages whose time is over as one entry may. Return how many keys."""
        count, until = 0, self.first + FORGOTTEN_PAGES_MAX
        while self.has_overdue(stamp_us) and self.first < until:
            page = self._drop_first()
            count += len(page.stored)
            self._ledger.size -= page_size(page)
            if self._ledger.meter is not None:
                self._ledger.meter.keyed(page.number, page.stored.values(), -1)
        return count

    def _drop_first(self) -> Page:
        page = self.pages.popleft()
        self.first += 1
        for nonce in page.stored:
            del self.by_nonce[nonce]
        return page

    # Snapshots. Their first chunk states the table's size, so loading does not count it.

    def copy_pages(self, since: int) -> list[Page]:
        """Return the pages from this number on as they are now, whenever they are read."""
        wanted = islice(self.pages, max(0, since - self.first), None)
        pages = [Page(page.number, page.opened_us, page.stored) for page in wanted]
        if pages:
            pages[-1].stored = pages[-1].stored.copy()
        return pages

    def load_first(self, first: int) -> None:
        """Drop the pages before this one."""
        while self.pages and self.first < first:
            self._drop_first()
        self.first = first

    def load_page(self, number: int, opened_us: int, stored: Iterable[tuple[bytes, bytes]]) -> None:
        """Add the next page, or complete the last one. Its keys leave earlier pages."""
        if number == self.first + len(self.pages):
            self.pages.append(Page(number, opened_us, {}))
        page = self.pages[-1]
        if page.number != number:
            raise ValueError(f"page {number} of keyed outcomes follows page {page.number}")
        for nonce, outcome in stored:
            self._put(nonce, outcome, page)

    def parts(self) -> list[Any]:
        """Return the large containers, to be freed a slice at a time."""
        # The last are freed first, and the index must not be what keeps a full page alive.
        return [self.pages, *self.by_nonce.buckets, *(page.stored for page in self.pages)]
