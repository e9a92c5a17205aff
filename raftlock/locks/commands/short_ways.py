"""What the hot path of apply does beside its two plain cases: it refuses a lock that is held, and releases one of a session.

It owns when these are simple. All else is left to `commands`, and it must not matter which way a command took. That general
path takes several times as long, mostly to unpack a grant's fields into a named record.
"""

from typing import TYPE_CHECKING, Any

from raftlock.locks.applied import Answer
from raftlock.locks.model import Grant, Outcome, PlainGrant, Session
from raftlock.locks.store.packing import fields_of
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.locks.state_machine import LockTable

_HELD = int(Status.HELD)
_TOKEN, _OWNER, _SESSION, _ADDRESS, _GRANTED_WALL_US = map(
    Grant._fields.index, ("token", "owner", "session", "address", "granted_wall_us")
)


def refuse(table: LockTable, session: Session, request: tuple[Any, ...]) -> Answer | None:
    """Record and return HELD for an acquire under a new key, whose slot has no waiter. None: nothing was done."""
    _, request_id, _, slot, n, resource, _, _, wait_ms, _ = request
    stored = None if wait_ms else table.stored(resource)
    if stored is None:
        return None
    held = fields_of(stored)
    # It may have died with its session, and is handed on first (decision 9).
    if held[_SESSION] in table.ending:
        return None
    holder = (held[_OWNER], held[_TOKEN], held[_GRANTED_WALL_US])
    table.record(session, slot, Outcome(n, Status.HELD, request[5:], holder))
    return (request_id, _HELD, True, session.count, *holder)


def leave_session(table: LockTable, held: PlainGrant, address: str) -> bool:
    """Take a lock out of the session that it lives with, for a release from `address`. False: nothing was done."""
    # A release over another connection is told to the session (L9), and a dead session's lock is nobody's.
    if held[_ADDRESS] != address:
        return False
    session = table.session_to_change(held[_SESSION])
    if session is None or session.ended:
        return False
    del session.locks[held[_TOKEN]]
    return True
