"""Jobs that read the audit log for a client or a peer, and the runner that executes them.

The server runs them on a dedicated thread. That thread shares the GIL with the event loop, so it
works in slices, and returns encoded answers that the loop only has to send.
"""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from msgspec import Raw

from raftlock.audit import AuditDamaged
from raftlock.audit.query.filter import RowFilter
from raftlock.audit.query.pages import Bounds, Files, PageReader, Place
from raftlock.audit.segments.backfill import Part, read_block, read_part
from raftlock_wire.answers import AuditPage, Refused
from raftlock_wire.errors import BadFrame
from raftlock_wire.own import pack_own
from raftlock_wire.requests import AuditRead
from raftlock_wire.status import Status

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LATEST_US = 253_402_300_799_999_999
"""The end of the year 9999, the latest time that datetime can represent."""


class RecordsJob(NamedTuple):
    """Read a page. Result: a RecordsRead."""

    request: AuditRead
    applied_index: int
    cycles: bool = True
    """Whether the client may see the cycles of deadlocks, which name other locks."""


class PartJob(NamedTuple):
    """Read a part of a finished segment for another member. Result: a Part."""

    first: int
    last: int
    offset: int


class BlockJob(NamedTuple):
    """Read a part of a block for another member. Result: a Part."""

    first: int
    number: int
    offset: int


type QueryJob = RecordsJob | PartJob | BlockJob


class RecordsRead(NamedTuple):
    """An encoded page of records, or a refusal."""

    status: Status
    encoded: bytes
    """A msgpack array that holds the one answer."""
    records: int = 0
    scanned: int = 0
    """Bytes of entries and results scanned."""


class RecordsRunner:
    """Reads one audit directory. `files` is None if this node keeps no audit log."""

    def __init__(
        self, files: Files | None, *, pace: Callable[[], Callable[[], bool]] = lambda: lambda: True
    ) -> None:
        """`pace` is called once per page, and returns that page's `Bounds.should_continue` callback."""
        self._files = files
        self._reader = PageReader(files) if files is not None else None
        self._pace = pace

    def run(self, job: QueryJob) -> RecordsRead | Part:
        """Run one job and return its result."""
        return self._page(job) if isinstance(job, RecordsJob) else self._part(job)

    def _part(self, job: PartJob | BlockJob) -> Part:
        if self._files is None:
            return Part()
        try:
            return (read_part if isinstance(job, PartJob) else read_block)(self._files, *job)
        except OSError:
            # An unreadable audit file must not stop a node that serves locks.
            return Part()

    def _page(self, job: RecordsJob) -> RecordsRead:
        """Read a page.

        A read error becomes a refusal: it must not stop a node that serves locks.
        """
        request = job.request
        if self._reader is None:
            return refused(request.id, "no_audit", "this node keeps no audit")
        bounds = Bounds(records=request.limit, should_continue=self._pace())
        start = Place(request.from_index, request.from_position)
        try:
            page = self._reader.read(question_of(request, cycles=job.cycles), start, bounds)
        except (AuditDamaged, BadFrame, OSError) as error:
            return refused(request.id, "unreadable", str(error))
        next_index, next_position = page.next
        answer = AuditPage(
            id=request.id,
            applied_index=job.applied_index,
            spans=page.spans,
            next_index=next_index,
            next_position=next_position,
            complete=page.complete,
            rows=[Raw(row) for row in page.rows],
        )
        return RecordsRead(Status.OK, pack_own([answer]), len(page.rows), page.scanned)


def refused(request_id: int, cause: str, why: str) -> RecordsRead:
    """Return a REFUSED answer to a query."""
    return RecordsRead(Status.REFUSED, pack_own([Refused(id=request_id, cause=cause, why=why)]))


def question_of(request: AuditRead, *, cycles: bool) -> RowFilter:
    """Return the filter that a request describes."""
    return RowFilter(
        resource=request.resource,
        prefix=request.prefix,
        owner=request.owner,
        token=request.token,
        operation=request.operation,
        since=_to_datetime(request.since_us),
        until=_to_datetime(request.until_us),
        cycles=cycles,
    )


def _to_datetime(wall_us: int | None) -> datetime | None:
    return None if wall_us is None else _EPOCH + timedelta(microseconds=min(wall_us, _LATEST_US))
