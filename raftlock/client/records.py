"""Audit log queries: the filter, its request, and a page of results."""

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from raftlock.client import arguments
from raftlock.client.errors import RaftlockError
from raftlock_wire import answers, limits
from raftlock_wire.checks import check_request
from raftlock_wire.messages import Op

type Record = dict[str, Any]


class RecordsMissing(RaftlockError):
    """The node's audit log lacks the log indexes from `first` to `last`.

    Another node or the object store may have them. To skip the gap, pass `from_index=last + 1`.
    """

    def __init__(self, first: int, last: int) -> None:
        super().__init__(first, last)
        self.first, self.last = first, last

    def __str__(self) -> str:
        return f"this node lacks the audit records from index {self.first} to {self.last}; try another node or the object store"


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditQuestion:
    """A filter for audit records. A field that is None matches everything."""

    resource: str | None = None
    """The lock's exact name."""
    prefix: str | None = None
    """The start of the lock's name."""
    owner: str | None = None
    """The holder's label."""
    token: int | None = None
    """The fencing token."""
    operation: str | None = None
    """For example `acquire`, `release` or `expire`."""
    since: datetime | None = None
    """Records at or after this time."""
    until: datetime | None = None
    """Records before this time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditPage:
    """One page of a node's audit log."""

    applied_index: int
    """The last log index that the node had applied when the read began."""
    spans: tuple[tuple[int, int], ...]
    """The first and last index of each range that the node has and searched."""
    next_index: int
    """The `from_index` of the next page."""
    next_position: int
    """The `from_position` of the next page."""
    complete: bool
    """Whether the page reaches the current end of the audit log."""
    records: tuple[Record, ...]
    """The matching records, in log order. A page can be empty without being the last."""


def audit_fields(
    question: AuditQuestion, from_index: int, from_position: int, limit: int
) -> tuple[Any, ...]:
    """Return the fields of an AUDIT_READ. Raise ValueError or BadField if they are invalid."""
    fields: tuple[Any, ...] = (
        from_index, from_position, question.resource, question.prefix, question.owner, question.token,
        question.operation, _microseconds("since", question.since), _microseconds("until", question.until), limit,
    )  # fmt: skip
    fields = tuple(map(arguments.plain, fields))
    check_request((int(Op.AUDIT_READ), 1, *fields))
    since, until = question.since, question.until
    if since is not None and until is not None and until.timestamp() <= since.timestamp():
        raise ValueError(f"until: {until} is not later than since, {since}")
    return fields


def audit_page(page: answers.AuditPage) -> AuditPage:
    """Convert the answer to AUDIT_READ."""
    return AuditPage(
        applied_index=page.applied_index,
        spans=tuple(page.spans),
        next_index=page.next_index,
        next_position=page.next_position,
        complete=page.complete,
        records=tuple(page.rows),
    )


def check_no_gap(page: AuditPage, from_index: int) -> None:
    """Raise RecordsMissing for a gap before or within a page.

    A read from index 1 may start anywhere, since that means "from the oldest record".
    """
    behind = from_index - 1
    for first, last in page.spans:
        if 0 < behind < first - 1:
            raise RecordsMissing(behind + 1, first - 1)
        behind = last


def _microseconds(name: str, moment: datetime | None) -> int | None:
    if moment is None:
        return None
    if not isinstance(moment, datetime):
        raise ValueError(f"{name}: {moment!r} is not a datetime")
    return max(0, min(round(moment.timestamp() * 1_000_000), limits.NUMBER_MAX))
