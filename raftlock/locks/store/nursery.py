"""When grants leave the nursery for their buckets, packed. Where a grant lies is no part of the state.

It owns how long they stay. That goes by how many are released young, as the tenuring of a generational collector does (Ungar
and Jackson, "Tenuring Policies for Generation-Based Storage Reclamation", OOPSLA 1988). Where nearly all outlive the nursery
they leave at once: they and their buckets are in the processor's cache then, and later they are not (bench: turnover).
Those that are there already stay until they are old. To pack them all at once would hold up every node at the same entry.
"""

from collections.abc import Callable
from itertools import islice, takewhile
from operator import itemgetter
from typing import Any

from raftlock.locks.applied import Applied
from raftlock.locks.model import Grant, PlainGrant
from raftlock.locks.store.packing import SETTLE_SLICE

NURSERY_MAX = 32_768
"""Grants that stay out of the buckets: a lock that is released before as many others are held is never packed."""
NURSERY_FEW = 4_096
NURSERY_US = 1_000_000
"""Beyond NURSERY_FEW, grants stay no longer than that: a nursery that is full of idle ones is in no cache either."""
AGED_SLICE = 1_000
"""Grants that leave at a time for their age alone: nothing has to keep up with those."""
CENSUS_GRANTS = 4_096
YOUNG_PERCENT = 25
"""After each so many grants: the nursery pays if at least so many in a hundred ended young meanwhile."""
_stamp_us: Callable[[Any], int] = itemgetter(Grant._fields.index("stamp_us"))


class Tenuring:
    """Which grants of a nursery are to leave it."""

    def __init__(self, nursery: dict[str, PlainGrant]) -> None:
        self._nursery = nursery
        self._pays = True
        self._made_count = self._young_count = 0
        self._room = NURSERY_MAX
        """How many may stay. Where it does not pay, that is those from before."""
        self._oldest_us = 0
        """No grant in it is older. To look for the oldest one passes over all that left before it."""

    def applied(self, applied: Applied, *, token: int, held: int) -> None:
        """Count what an entry granted and ended. `token` is the last one, and `held` how many grants the table has."""
        if held <= NURSERY_MAX:
            self._pays, self._room = True, NURSERY_MAX
            return
        self._made_count += len(applied.made)
        enough = CENSUS_GRANTS * YOUNG_PERCENT / 100
        if self._young_count < enough:
            # By their tokens, and not by where they lay: else a nursery that is kept empty could never pay again.
            old = token - NURSERY_MAX
            self._young_count += len([ended for ended in applied.ended if ended > old])
        if self._made_count >= CENSUS_GRANTS:
            self._pays = self._young_count >= enough
            self._made_count = self._young_count = 0
        before = max(0, len(self._nursery) - len(applied.made))
        self._room = NURSERY_MAX if self._pays else min(self._room, before)

    @property
    def _excess(self) -> int:
        return len(self._nursery) - self._room

    @property
    def _beyond_few(self) -> int:
        return len(self._nursery) - (NURSERY_FEW if self._pays else 0)

    def has_due(self, stamp_us: int) -> bool:
        """Return whether `due` would name any grant."""
        if self._excess > 0:
            return True
        if self._beyond_few <= 0 or stamp_us - self._oldest_us <= NURSERY_US:
            return False
        self._oldest_us = _stamp_us(next(iter(self._nursery.values())))
        return stamp_us - self._oldest_us > NURSERY_US

    def due(self, stamp_us: int) -> list[str]:
        """Return the resources whose grants are too many or too old: a slice a call."""
        nursery = self._nursery
        if not self.has_due(stamp_us):
            return []
        if self._excess > 0:
            leaving = iter(nursery) if self._pays else reversed(nursery)
            return list(islice(leaving, min(self._excess, SETTLE_SLICE)))
        oldest = islice(nursery, min(self._beyond_few, AGED_SLICE))
        return list(
            takewhile(lambda name: stamp_us - _stamp_us(nursery[name]) > NURSERY_US, oldest)
        )
