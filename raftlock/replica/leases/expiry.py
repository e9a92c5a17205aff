"""Choosing the Expire commands of one log entry: the earliest deadlines, within a bound on work.

What does not fit stays armed, and comes first in the next entry.
"""

from collections.abc import Container

from raftlock.locks import ClaimGrant, KeyLease, LockTable
from raftlock.replica.leases.renewal_groups import LockTimers
from raftlock.replica.leases.timers import TICK_US, Timers
from raftlock_wire.limits import DUE_STEPS_PER_ENTRY_MAX, EXPIRIES_PER_ENTRY_MAX
from raftlock_wire.requests import ExpireLock, ExpireSession

type Expire = ExpireLock | ExpireSession


def key_of(expire: Expire) -> int:
    """Return the key under which an Expire is in flight: a token, or a negated session id."""
    return expire.token if isinstance(expire, ExpireLock) else -expire.session


def expire_sessions(sessions: Timers[int], table: LockTable, now_us: int) -> list[Expire]:
    """Disarm the sessions that are due, and return their Expires."""
    due = sessions.take_due(now_us, min(EXPIRIES_PER_ENTRY_MAX, DUE_STEPS_PER_ENTRY_MAX))
    return [
        ExpireSession(0, session_id, session.rev)
        for session_id, _ in due
        if (session := table.session(session_id)) is not None and not session.ended
    ]


def expire_locks(
    locks: LockTimers, table: LockTable, now_us: int, *, used: int, renewing: Container[int]
) -> list[Expire]:
    """Disarm the leases that are due, and return their Expires.

    The entry already holds `used` other Expires. A lease in `renewing` has a renewal that waits, so
    it gets no Expire and comes due again shortly (L3).
    """
    expires: list[Expire] = []
    room = EXPIRIES_PER_ENTRY_MAX - used
    queues = table.queues.by_resource
    for due in locks.iter_due(now_us):
        taken, is_full = [], False
        for token, resource in due.items():
            if is_full := room <= 0:
                break
            # A handover counts as one more. Apply itself bounds those that serve many waiters.
            room -= 1 + (resource in queues)
            if token in renewing:
                locks.arm(token, resource, now_us + TICK_US)
                continue
            taken.append(token)
            if (grant := table.lookup(resource, token)) is not None and grant.token == token:
                expires.append(ExpireLock(0, resource, token, grant.rev))
                if isinstance(grant, KeyLease):
                    room -= table.keys.key_count_of(grant.lease)
                elif isinstance(grant, ClaimGrant):
                    room -= len(grant.claims) - 1
        locks.disarm_all(taken)
        if is_full:
            break
    return expires
