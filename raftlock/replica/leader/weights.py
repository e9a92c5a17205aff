"""What a logged command costs beyond what its own fields show.

Twenty bytes can name a grant or a waiter that has 64 claims, and apply then works on each of them.
"""

from raftlock.locks import LockTable
from raftlock.locks.model import ClaimGrant, ClaimWaiter
from raftlock.replica.clients.frames import Frame
from raftlock_wire.codec import array_header, split_array
from raftlock_wire.limits import CLAIMS_MAX
from raftlock_wire.requests import (
    Acquire,
    AcquireClaims,
    Cancel,
    LeaseRequest,
    Request,
    WaitTimeout,
)


def hidden_names(table: LockTable, request: Request) -> int:
    """Return how many names a command may touch, beyond its first and those that it asks for."""
    if type(request) is Acquire:
        return _superseded(table, request) if table.queues.waiter_count else 0
    if type(request) is AcquireClaims:
        superseded = _superseded(table, request) if table.queues.waiter_count else 0
        return superseded + len(request.holding)
    if isinstance(request, LeaseRequest):
        if request.token > table.token:
            # No holder has been told this token, but it may be granted before the command applies.
            return CLAIMS_MAX - 1
        grant = table.grants.claimed.get(request.token)
        return 0 if grant is None else len(grant.claims) - 1
    if isinstance(request, Cancel | WaitTimeout) and (session := table.session(request.session)):
        last = session.slots.get(request.slot)
        if last is not None and isinstance(last.of, ClaimGrant | ClaimWaiter):
            return len(last.of.claims) - 1
    return 0


def _superseded(table: LockTable, request: Acquire | AcquireClaims) -> int:
    """Return the further names of the wait that an acquire ends by reusing its slot."""
    session = table.session(request.session)
    if session is None or request.slot not in session.waiting:
        return 0
    return len(session.waiter(request.slot).claims) - 1


def split(table: LockTable, frame: Frame, names_max: int) -> list[tuple[Frame, int]]:
    """Return a frame's logged requests in parts of about so many hidden names, with their number."""
    hidden = [hidden_names(table, request) for request in frame.logged]
    if (names := sum(hidden)) <= names_max:
        return [(frame, names)]
    parts = []
    encoded = split_array(array_header(len(hidden)) + frame.encode_logged())
    start = names = 0
    for end, count in enumerate(hidden, 1):
        names += count
        if names >= names_max or end == len(hidden):
            payload = array_header(end - start) + b"".join(encoded[start:end])
            parts.append((Frame(payload, frame.logged[start:end]), names))
            start, names = end, 0
    return parts
