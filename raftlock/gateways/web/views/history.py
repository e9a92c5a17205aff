"""Finds the audit records of one lock: the latest, or those before a place in the log.

The audit log can only be scanned forwards. So a search begins at its end, and reads ever larger stretches before that. It
is kept between refreshes, each of which reads the new records and, as far as the budget allows, some older ones.
"""

from collections import OrderedDict
from collections.abc import Hashable, Sequence
from typing import Any

from raftlock.gateways.web.views.audit_budget import AuditBudget, wall_us
from raftlock.gateways.web.visit import Visit
from raftlock_wire.answers import AuditPage

type Row = dict[str, Any]
type Place = tuple[int, int]
"""An entry's index, and a position among its rows."""

ROWS_MAX = 400
"""Rows of holds and waits that are over. As many again are kept of those that go on."""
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
_ENDS_HOLD = frozenset({"release", "expire", "end"})
_ENDS_WAIT = frozenset({"grant", "offer", "timeout", "wait_end"})


class Search:
    """The rows of one lock in a contiguous range of the log."""

    def __init__(self, name: str, index: int, before: Place | None = None) -> None:
        self._name = name
        self._before = before
        self.rows: list[Row] = []
        self._cut_at: Place | None = None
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
        self._older_next: Place | None = None
        """The place within the stretch before `first`, while that is being read."""

    @property
    def is_full(self) -> bool:
        """Return whether older rows would not be kept."""
        return self._cut_at is not None

    @property
    def start(self) -> Place:
        """Return the place from which no end of a hold or a wait is missing."""
        return self._cut_at or (self.first, 0)

    @property
    def is_running(self) -> bool:
        """Return whether later refreshes will read older records."""
        is_over = self.is_whole or self.is_full or self.is_behind
        return not is_over and self._older_reads < OLDER_READS_MAX

    async def read_newer(self, visit: Visit, budget: AuditBudget) -> None:
        """Extend the range to the end of the log, or up to `before`."""
        before = self._before
        for _ in range(NEWER_READS_MAX):
            if before and self._next >= before:
                return
            page = await self._read(visit, budget, self._next)
            newer = [row for row in page.rows if not before or place_of(row) < before]
            self._keep(self.rows + newer)
            self._next = (page.next_index, page.next_position)
            self.is_behind = not (page.complete or before)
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
            older = [row for row in page.rows if row["index"] < self.first]
            self._older, _ = _trimmed(_condensed(self._older + older), self.rows)
            self._older_next = (page.next_index, page.next_position)
            if page.next_index >= self.first:
                self._keep(self._older + self.rows)
                self.first, self._older, self._older_next = self._older_from, [], None
                self.is_whole = self.first <= oldest_index
            elif page.complete:
                # The end of the stretch is applied, but not readable yet.
                break
        if self.first != first and visit.reads_all and not (self.is_whole or self.is_full):
            page = await budget.read(visit, (self.first, 0), limit=1)
            self.first_us = wall_us(page.rows[0]["time"]) if page.rows else None

    def _keep(self, rows: list[Row]) -> None:
        self.rows, self._cut_at = _trimmed(_condensed(rows))

    async def _read(self, visit: Visit, budget: AuditBudget, place: Place) -> AuditPage:
        page = await budget.read(visit, place, resource=self._name)
        self.has_gaps |= sum(last - first + 1 for first, last in page.spans) < (
            page.next_index - place[0]
        )
        return page


class Histories:
    """The searches of the locks that were looked at last."""

    def __init__(self, budget: AuditBudget) -> None:
        self._budget = budget
        self._searches: OrderedDict[tuple[str, str, bool, Place | None], Search] = OrderedDict()

    async def advance(self, visit: Visit, name: str, before: Place | None) -> Search:
        """Continue the search for a lock that the node has just described to the visitor."""
        budget = self._budget
        # A deadlock's record names other locks, but only to those who may read them all.
        key = (visit.status["cluster_id"], name, visit.reads_all, before)
        async with budget.lock:
            search, may_read = self._searches.pop(key, None), budget.allows
            if search is None or (search.is_behind and may_read):
                end = visit.status.get("audit_index") or visit.status["applied_index"]
                first = min(end, before[0]) if before else end - FIRST_ENTRIES
                search = Search(name, max(1, first), before)
            self._searches[key] = search
            if len(self._searches) > SEARCHES_KEPT_MAX:
                self._searches.popitem(last=False)
            if may_read:
                await search.read_newer(visit, budget)
                await search.read_older(visit, budget)
        return search


def place_of(row: Row) -> Place:
    """Return where in the log a row is."""
    return row["index"], row["position"]


def _wait_of(row: Row) -> Hashable:
    return row.get("session"), row.get("slot"), row.get("n")


def _subject_of(row: Row) -> Hashable:
    """Return the token of the hold that a row is about, or else its wait."""
    return row.get("token") or row.get("held_by_token") or _wait_of(row)


def _condensed(rows: list[Row]) -> list[Row]:
    """Return the first of each kind of row about a hold or a wait: renewals, retries and polls would crowd out the rest."""
    kept: dict[Hashable, Row] = {}
    for row in rows:
        operation, status = row["operation"], row["status"]
        if (operation, status) == ("acquire", "HELD"):
            first = kept.setdefault((REFUSED, row.get("held_by_token")), {**row, REFUSED: 0})
            first[REFUSED] += row.get(REFUSED, 1)
        elif status in ("OK", "QUEUED") and operation != "cancel" and not row.get("repeated"):
            kept.setdefault((operation, _subject_of(row), row.get("when"), row.get("reason")), row)
    return list(kept.values())


def _trimmed(rows: list[Row], later: Sequence[Row] = ()) -> tuple[list[Row], Place | None]:
    """Return the rows to keep and, if they are as many as allowed, the place of the first that is over.

    What is still going on has a limit of its own, so that a long queue does not hide the holds before it.
    """
    every = [*rows, *later]
    over = {_subject_of(row) for row in every if row["operation"] in _ENDS_HOLD}
    over |= {_wait_of(row) for row in every if row["operation"] in _ENDS_WAIT}
    past = [row for row in rows if _subject_of(row) in over][-ROWS_MAX:]
    ongoing = [row for row in rows if _subject_of(row) not in over][:ROWS_MAX]
    cut_at = place_of(past[0]) if len(past) == ROWS_MAX else None
    return sorted(past + ongoing, key=place_of), cut_at
