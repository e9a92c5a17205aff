"""Finds the latest audit records of one lock.

The audit log can only be scanned forwards. So a search begins at its end, and reads ever larger stretches before that. It
is kept between refreshes, each of which reads the new records and, as far as the budget allows, some older ones.
"""

from collections import OrderedDict
from typing import Any

from raftlock.gateways.web.views.audit_budget import AuditBudget, wall_us
from raftlock.gateways.web.visit import Visit
from raftlock_wire.answers import AuditPage

type Row = dict[str, Any]

ROWS_MAX = 400
SEARCHES_KEPT_MAX = 16
FIRST_ENTRIES = 16
STRETCH_FIRST = 512
STRETCH_GROWTH = 4
STRETCH_MAX = 65_536
NEWER_READS_MAX = 3
"""Pages of new records in one refresh. A search that is still behind then begins again at the end of the log."""
OLDER_READS_MAX = 200
"""Pages of older records in all. The command line has no such limit."""
REFUSED = "refused"
"""The key under which a row counts the refusals that were merged into it."""


class Search:
    """The rows of one lock in a contiguous range of the log."""

    def __init__(self, name: str, index: int) -> None:
        self._name = name
        self.rows: list[Row] = []
        self.first = index
        """The range begins at this entry."""
        self.first_us: int | None = None
        """Its time, if the visitor may read the record."""
        self._next = (index, 0)
        self.is_behind = False
        self.has_gaps = False
        self.is_whole = False
        """Whether the range begins with the node's oldest record."""
        self._stretch = STRETCH_FIRST
        self._older: list[Row] = []
        self._older_from = self._older_reads = 0
        self._older_next: tuple[int, int] | None = None
        """The place within the stretch before `first`, while that is being read."""

    @property
    def is_full(self) -> bool:
        """Return whether older rows would not be kept."""
        return len(self.rows) >= ROWS_MAX

    @property
    def is_running(self) -> bool:
        """Return whether later refreshes will read older records."""
        is_over = self.is_whole or self.is_full or self.is_behind
        return not is_over and self._older_reads < OLDER_READS_MAX

    async def read_newer(self, visit: Visit, budget: AuditBudget) -> None:
        """Extend the range to the end of the log."""
        for _ in range(NEWER_READS_MAX):
            page = await self._read(visit, budget, self._next)
            self.rows = _condensed([*self.rows, *page.rows])
            self._next = (page.next_index, page.next_position)
            self.is_behind = not page.complete
            if page.complete or not budget.allows:
                return

    async def read_older(self, visit: Visit, budget: AuditBudget) -> None:
        """Extend the range backwards."""
        oldest_index = visit.status.get("audit_first_index", 1)
        first = self.first
        self.is_whole = first <= oldest_index
        while self.is_running and budget.allows:
            if self._older_next is None:
                self._older_from = max(oldest_index, self.first - self._stretch)
                self._older_next = (self._older_from, 0)
                self._stretch = min(STRETCH_MAX, self._stretch * STRETCH_GROWTH)
            page = await self._read(visit, budget, self._older_next)
            self._older_reads += 1
            self._older = _condensed(
                [*self._older, *(row for row in page.rows if row["index"] < self.first)]
            )
            self._older_next = (page.next_index, page.next_position)
            if page.next_index >= self.first:
                self.rows = _condensed(self._older + self.rows)
                self.first, self._older, self._older_next = self._older_from, [], None
                self.is_whole = self.first <= oldest_index
            elif page.complete:
                # The end of the stretch is applied, but not readable yet.
                break
        if self.first != first and visit.reads_all and not (self.is_whole or self.is_full):
            page = await budget.read(visit, (self.first, 0), limit=1)
            self.first_us = wall_us(page.rows[0]["time"]) if page.rows else None

    async def _read(self, visit: Visit, budget: AuditBudget, place: tuple[int, int]) -> AuditPage:
        page = await budget.read(visit, place, resource=self._name)
        self.has_gaps |= sum(last - first + 1 for first, last in page.spans) < (
            page.next_index - place[0]
        )
        return page


class Histories:
    """The searches of the locks that were looked at last."""

    def __init__(self, budget: AuditBudget) -> None:
        self._budget = budget
        self._searches: OrderedDict[tuple[str, str, bool], Search] = OrderedDict()

    async def advance(self, visit: Visit, name: str) -> Search:
        """Continue the search for a lock that the node has just described to the visitor."""
        budget = self._budget
        # A deadlock's record names other locks, but only to those who may read them all.
        key = (visit.status["cluster_id"], name, visit.reads_all)
        async with budget.lock:
            search, may_read = self._searches.pop(key, None), budget.allows
            if search is None or (search.is_behind and may_read):
                end = visit.status.get("audit_index") or visit.status["applied_index"]
                search = Search(name, max(1, end - FIRST_ENTRIES))
            self._searches[key] = search
            if len(self._searches) > SEARCHES_KEPT_MAX:
                self._searches.popitem(last=False)
            if may_read:
                await search.read_newer(visit, budget)
                await search.read_older(visit, budget)
        return search


def _condensed(rows: list[Row]) -> list[Row]:
    """Return the latest rows, with one for all refusals by one holder: polling clients would crowd out the rest."""
    kept: list[Row] = []
    refusals: dict[int, Row] = {}
    for row in rows:
        if row["operation"] != "acquire" or row["status"] != "HELD":
            kept.append(row)
        elif first := refusals.get(token := row.get("held_by_token", 0)):
            first[REFUSED] += row.get(REFUSED, 1)
        else:
            refusals[token] = {REFUSED: 1, **row}
            kept.append(refusals[token])
    return kept[-ROWS_MAX:]
