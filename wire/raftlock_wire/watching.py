"""Watches (P7) as a client sees them: cursors, changes, and how events become a stream of changes."""

from enum import StrEnum
from typing import NamedTuple, Self

from raftlock_wire.answers import WatchedEvent
from raftlock_wire.checks import check_cursor
from raftlock_wire.errors import BadField
from raftlock_wire.limits import SHARDS_MAX
from raftlock_wire.messages import Event
from raftlock_wire.reading import EVENTS, listing, row


class Kind(StrEnum):
    """What a change reports."""

    HOLDER = "holder"
    GRANTED = "granted"
    OFFERED = "offered"
    TAKEN_UP = "taken_up"
    METADATA = "metadata"
    ENDING = "ending"
    ENDED = "ended"

    # A client puts these two around the holders. No node sends them.
    RESET = "reset"
    SYNCED = "synced"


class Reset(StrEnum):
    """Why a watch gets the holders anew."""

    START = "start"
    TOO_OLD = "too_old"
    UNKNOWN = "unknown"
    SLOW = "slow"
    SNAPSHOT = "snapshot"


class WatchEnd(StrEnum):
    """Why a node closes a watch."""

    CUT_OFF = "cut_off"
    FORBIDDEN = "forbidden"


class Cursor(NamedTuple):
    """A place in a cluster's changes: after the first `position` changes of an entry."""

    cluster_id: str
    log_index: int
    position: int

    def __str__(self) -> str:
        return f"{self.cluster_id}:{self.log_index}:{self.position}"

    @classmethod
    def parse(cls, text: str, field: str = "after") -> Self:
        """Return the cursor that `str` has written. Raise BadField."""
        try:
            cluster_id, index, position = text.rsplit(":", 2)
            cursor = cls(cluster_id, int(index), int(position))
            check_cursor(tuple(cursor))
        except ValueError, BadField:
            raise BadField(field, f"{text[:60]!r} is not CLUSTER:INDEX:POSITION") from None
        return cursor


def cursors_in(text: str) -> list[Cursor]:
    """Return the shards' cursors that a watch's cursor consists of. Raise BadField."""
    if text.count(",") >= SHARDS_MAX:
        raise BadField("cursor", f"{text[:60]!r} has more than {SHARDS_MAX} parts")
    return [Cursor.parse(part, "cursor") for part in text.split(",")]


class Change(NamedTuple):
    """What happened to one claim of a grant, and the grant as it is afterwards."""

    kind: str
    resource: str = ""
    token: int = 0
    owner: str = ""
    cause: str = ""
    metadata: dict[str, str] | None = None
    weight: int = 0
    limit: int = 0
    state: int = 0
    offer: bool = False
    since_us: int = 0
    log_index: int = 0
    """With `position`, the cursor just after it. 0: a watch cannot resume from here."""
    position: int = 0


EVENTS[Event.WATCHED] = listing(WatchedEvent, "changes", row(Change, len(Change._fields)))


class WatchReader:
    """Turns the events of one watch, over any number of connections, into what its caller sees."""

    def __init__(self, cursor: Cursor | None = None) -> None:
        self.cursor = cursor
        """Follows everything that `read` has returned."""
        self._holders: dict[tuple[str, int], Change] | None = None
        """The holders so far, between a reset and the event that is synced."""
        self._cause = ""

    def resume(self) -> tuple[str, int, int] | None:
        """Start an attempt, and return the field `after` of its WATCH."""
        self._holders = None
        return None if self.cursor is None else (*self.cursor,)

    def read(self, event: WatchedEvent, cluster_id: str) -> list[Change]:
        """Return an event's changes, or RESET, all holders and SYNCED once they are complete."""
        changes: list[Change] = event.changes
        if event.synced:
            self.cursor = Cursor(cluster_id, event.index, event.position)
        if event.reset:
            self._holders, self._cause = {}, event.reset
        holders = self._holders
        if holders is None:
            return changes
        for change in changes:
            key = (change.resource, change.token)
            if change.kind == Kind.ENDED:
                holders.pop(key, None)
            elif change.kind == Kind.HOLDER:
                holders[key] = change
            else:
                holders[key] = change._replace(kind=Kind.HOLDER.value, log_index=0, position=0)
        if not event.synced:
            return []
        self._holders = None
        return [
            Change(Kind.RESET.value, cause=self._cause),
            *[holders[key] for key in sorted(holders)],
            Change(Kind.SYNCED.value, log_index=event.index, position=event.position),
        ]
