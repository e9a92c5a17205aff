"""When a lease ends. All times are microseconds on the lease clock."""

from raftlock.locks import Grant, LockTable
from raftlock_wire.limits import OFFER_MS_MAX


def lease_end_us(table: LockTable, grant: Grant, since_us: int) -> int | None:
    """Return when a grant ends unless it is renewed, or None if it ends with its session.

    `since_us` is when this leader saw the lease start, or else its election (L5).
    """
    if grant.offer:  # L10
        session = table.session(grant.session)
        ttl_ms = grant.ttl_ms or (session.ttl_ms if session else OFFER_MS_MAX)
        return since_us + min(ttl_ms, OFFER_MS_MAX) * 1_000
    if not grant.ttl_ms:  # L9
        return None
    # The log holds every renewal of a long lease, so an election does not restart it (L6).
    start_us = grant.stamp_us if table.grants.is_logged(grant) else since_us
    return start_us + grant.ttl_ms * 1_000
