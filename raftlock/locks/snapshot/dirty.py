"""What has changed in a large table since its last snapshot began, for the next increment.

This is not part of the replicated state. It may name more than has changed, but never less.
"""

from collections import defaultdict
from collections.abc import Iterator
from itertools import batched, takewhile
from typing import NamedTuple

import lz4.block

from raftlock.locks.state import State
from raftlock.locks.store.ledger import ADDED, REMOVED, Change
from raftlock.locks.store.session import Session
from raftlock.locks.store.sessions import SESSION_BUCKETS
from raftlock.locks.versions import INCREMENTS_SINCE
from raftlock_wire.codec import unpack_own
from raftlock_wire.own import pack_own

LARGE_FROM = 20_000
"""A table with fewer locks, waiters and sessions is always saved in full, in some 10 ms."""
INCREMENTS_PERCENT = 50
"""An increment may name this share of the table, and a file may be this much larger than a full
snapshot would be, since a start loads all of it."""
PAGE_NAMES = 2_048
"""Names that are compressed together, and later make one chunk."""
RECENT_MAX = 8_192
"""Names that stay off the pages: more than a busy cluster grants before it gets their releases."""
GROWTH_MAX = 4
"""The size of a full snapshot is extrapolated from the last one, up to this many times its size."""


class FullSnapshot(NamedTuple):
    """The measures of a snapshot that is not an increment."""

    size: int
    """The bytes of its chunks."""
    item_count: int


class Changes:
    """An observer that notes which resources and sessions change."""

    def __init__(self, index: int, keyed_from: int) -> None:
        self.index = index
        """Of the snapshot that the changes are relative to."""
        self.keyed_from = keyed_from
        """The first page of keyed outcomes that may have got keys since."""
        self.base = FullSnapshot(0, 0)
        """The snapshot that its file begins with."""
        self.sessions: defaultdict[int, dict[int, None]] = defaultdict(dict)
        """Their ids, by bucket."""
        self.claimed_pages: set[int] = set()
        # A journal, in which a name may be on several pages. One set of millions of names would
        # miss the CPU cache on every change, and keep each name's object alive.
        self._pages: list[bytes] = []
        self._paged_count = 0
        self._recent: dict[str, bool] = {}
        """Names that are on no page yet, and whether getting a grant is all that happened to each."""

    @property
    def count(self) -> int:
        """Return about how many records an increment would have, beside claimed grants."""
        return self._paged_count + len(self._recent) + sum(map(len, self.sessions.values()))

    def before_resource(self, resource: str, change: Change, /) -> None:
        recent = self._recent
        if change is REMOVED and recent.get(resource):
            # It is as it was, so short-lived locks do not make the increment larger.
            del recent[resource]
            return
        recent[resource] = change is ADDED and resource not in recent
        if len(recent) >= RECENT_MAX:
            self._pages += (lz4.block.compress(pack_own(page)) for page in self._recent_pages())
            self._paged_count += len(recent)
            recent.clear()

    def before_page(self, number: int, /) -> None:
        self.claimed_pages.add(number)

    def before_session(self, session_id: int, _session: Session | None, /) -> None:
        self.sessions[session_id % SESSION_BUCKETS][session_id] = None

    def pages(self) -> Iterator[tuple[str, ...]]:
        """Yield the resources, a page at a time."""
        for page in self._pages:
            yield unpack_own(lz4.block.decompress(page))
        yield from self._recent_pages()

    def _recent_pages(self) -> Iterator[tuple[str, ...]]:
        return batched(self._recent, PAGE_NAMES, strict=False)


def tracked(state: State) -> Changes | None:
    """Return the changes that are being tracked."""
    return next((one for one in state.ledger.observers if isinstance(one, Changes)), None)


def stop_tracking(state: State) -> None:
    """Forget the changes, so that the next snapshot is a full one."""
    if changes := tracked(state):
        state.ledger.observers.remove(changes)


def start_tracking(state: State) -> Changes | None:
    """Track the changes from the current index on, unless the table is always saved in full."""
    stop_tracking(state)
    if state.version < INCREMENTS_SINCE or item_count(state) < LARGE_FROM:
        return None
    changes = Changes(state.applied_index, state.keyed.open_from)
    state.ledger.observers.append(changes)
    return changes


def increment_pays(state: State, file_size: int) -> bool:
    """Return whether to append the changes to the last snapshot, whose file has this size."""
    changes = tracked(state)
    if changes is None:
        return False
    count = item_count(state)
    full_size = changes.base.size * min(count / max(changes.base.item_count, 1), GROWTH_MAX)
    share = INCREMENTS_PERCENT / 100
    pages = state.grants.claimed.pages
    rewritten = sum([len(pages.get(number, ())) for number in changes.claimed_pages])
    keyed = takewhile(lambda page: page.number >= changes.keyed_from, reversed(state.keyed.pages))
    rewritten += sum([len(page.stored) for page in keyed]) + _rewritten(state)
    return changes.count + rewritten <= count * share and file_size <= full_size * (1 + share)


def item_count(state: State) -> int:
    """Return how many locks, waiters, sessions, keyed outcomes, runs and key records there are."""
    others = len(state.keyed.by_nonce) + _rewritten(state)
    return state.lock_count + state.waiter_count + state.session_count + others


def _rewritten(state: State) -> int:
    """Return how many records every increment has in full."""
    keys = len(state.keys.by_key) + len(state.keys.ring) + len(state.grants.key_leases)
    return keys + len(state.runs.by_job)
