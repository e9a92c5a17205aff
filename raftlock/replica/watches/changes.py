"""Encodes what a watch reports of a grant, and collects it into the changes of one event."""

from msgspec import Raw
from msgspec.msgpack import encode

from raftlock.locks.model import Grant, claim_on
from raftlock_wire import limits
from raftlock_wire.codec import array_header
from raftlock_wire.messages import Transition
from raftlock_wire.requests import Claim
from raftlock_wire.watching import Change, Kind

type Place = tuple[int, int]
"""A cursor in this cluster: a log index, and how many changes of that entry precede it."""

_WORDS = {
    Transition.GRANTED: (Kind.GRANTED, ""),
    Transition.OFFERED: (Kind.OFFERED, ""),
    Transition.TAKEN_UP: (Kind.TAKEN_UP, ""),
    Transition.METADATA_CHANGED: (Kind.METADATA, ""),
    Transition.ENDING: (Kind.ENDING, ""),
    **{end: (Kind.ENDED, end.name.lower()) for end in Transition if end.is_end},
}


def encode_change(transition: Transition, grant: Grant, claim: Claim, place: Place) -> bytes:
    """Return the change that a transition is for one of the grant's names."""
    kind, cause = _WORDS[transition]
    return _encode(kind, cause, grant, claim, place)


def encode_holder(grant: Grant, resource: str) -> bytes:
    """Return the change that shows a grant as a holder of one of its names."""
    claim = claim_on(resource, grant)
    assert claim is not None
    return _encode(Kind.HOLDER, "", grant, claim, (0, 0))


def _encode(kind: Kind, cause: str, grant: Grant, claim: Claim, place: Place) -> bytes:
    index, position = place
    change = Change(
        kind=kind,
        resource=claim.resource,
        token=grant.token,
        owner=grant.owner,
        cause=cause,
        metadata=grant.metadata,
        weight=claim.weight,
        limit=claim.limit,
        state=grant.state,
        offer=grant.offer,
        since_us=grant.granted_wall_us,
        log_index=index,
        position=position,
    )
    return encode(change)


class ChangeBatch:
    """The changes of one event, and the work that it took to find them."""

    def __init__(self, size_max: int) -> None:
        self.changes: list[bytes] = []
        self.room = limits.WATCH_CHANGES_MAX
        """How many more changes it takes. 0 also once it has `size_max` bytes."""
        self.work = 0
        """In units of about a microsecond."""
        self._size_left = size_max

    def add(self, change: bytes) -> None:
        """Append an encoded change."""
        self.changes.append(change)
        self._size_left -= len(change)
        self.room = self.room - 1 if self._size_left > 0 else 0

    def encoded(self) -> Raw:
        """Return the array of its changes."""
        return Raw(array_header(len(self.changes)) + b"".join(self.changes))
