"""Jobs that read the audit log for a client or a peer, and the runner that executes them.

The server runs them on a dedicated thread. That thread shares the GIL with the event loop, so it
works in slices, and returns encoded answers that the loop only has to send.
"""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from raftlock.audit import AuditDamaged
from raftlock.audit.query.filter import Question
from raftlock.audit.query.pages import Bounds, Files, PageReader, Place
from raftlock.audit.segments.backfill import Part, read_part
from raftlock_wire.codec import array_header, pack
from raftlock_wire.errors import BadFrame
from raftlock_wire.status import Status

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LATEST_US = 253_402_300_799_999_999
"""The end of the year 9999, the latest time that datetime can represent."""


class RecordsJob(NamedTuple):
    """Read a page. Result: a RecordsRead."""

    request: tuple[Any, ...]
    """A validated AUDIT_READ request."""
    applied_index: int


class PartJob(NamedTuple):
    """Read a part of a finished segment for another member. Result: a Part."""

    first: int
    last: int
    offset: int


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
        """`pace` is called once per page, and returns that page's `Bounds.goes_on` callback."""
        self._files = files
        self._reader = PageReader(files) if files is not None else None
        self._pace = pace

    def run(self, job: RecordsJob | PartJob) -> RecordsRead | Part:
        """Run one job and return its result."""
        return self._part(job) if isinstance(job, PartJob) else self._page(job)

    def _part(self, job: PartJob) -> Part:
        if self._files is None:
            return Part()
        try:
            return read_part(self._files, *job)
        except OSError:
            # An unreadable audit file must not stop a node that serves locks.
            return Part()

    def _page(self, job: RecordsJob) -> RecordsRead:
        """Read a page.

        A read error becomes a refusal: it must not stop a node that serves locks.
        """
        _, request_id, index, position, *_, limit = job.request
        if self._reader is None:
            return refused(request_id, "no_audit", "this node keeps no audit")
        bounds = Bounds(records=limit, goes_on=self._pace())
        try:
            page = self._reader.read(question_of(job.request), Place(index, position), bounds)
        except (AuditDamaged, BadFrame, OSError) as error:
            return refused(request_id, "unreadable", str(error))
        head = (
            request_id, int(Status.OK), True, job.applied_index, page.spans, *page.next, page.complete,
        )  # fmt: skip
        encoded = b"".join(
            (
                array_header(1),
                array_header(len(head) + 1),
                *map(pack, head),
                array_header(len(page.rows)),
                *page.rows,
            )
        )
        return RecordsRead(Status.OK, encoded, len(page.rows), page.scanned)


def refused(request_id: int, cause: str, why: str) -> RecordsRead:
    """Return a REFUSED answer to a query."""
    answer = (request_id, int(Status.REFUSED), True, cause, why)
    return RecordsRead(Status.REFUSED, pack([answer]))


def question_of(request: tuple[Any, ...]) -> Question:
    """Return the filter that an AUDIT_READ request describes."""
    _, _, _, _, resource, prefix, owner, token, operation, since_us, until_us, _ = request
    return Question(
        resource=resource,
        prefix=prefix,
        owner=owner,
        token=token,
        operation=operation,
        since=_to_datetime(since_us),
        until=_to_datetime(until_us),
    )


def _to_datetime(wall_us: int | None) -> datetime | None:
    return None if wall_us is None else _EPOCH + timedelta(microseconds=min(wall_us, _LATEST_US))
