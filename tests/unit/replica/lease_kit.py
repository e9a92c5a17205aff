"""A leader's leases beside a table, for tests of both."""

from raftlock.replica.leases.deadlines import Deadlines
from tests.unit.locks.kit import Log

ELECTED_US = 5_000_000
S = 1_000_000


def table_with(*, own_ms: int = 1_000) -> tuple[Log, int]:
    """Return a log with one lease `r` of its own, token 1,001, and its session."""
    log = Log()
    session = log.open(ttl_ms=10_000)
    log.acquire(session, "r", ttl_ms=own_ms)
    return log, session


def elected(log: Log, *, armed: bool = True) -> Deadlines:
    """Return the leases of a leader that was elected at ELECTED_US, all armed if so."""
    leases = Deadlines()
    leases.begin(ELECTED_US)
    leases.start_arming(log.table)
    while armed and leases.arm_slice(log.table, ELECTED_US):
        pass
    return leases


def applied(leases: Deadlines, log: Log, now_us: int) -> None:
    """Let a leader take in what the last entry did."""
    if log.last.made:
        leases.made(log.last.made)
    leases.granted(log.table, log.last.granted, now_us)
    leases.ended(log.last.ended)
    leases.waits_changed(log.last.queued, log.last.unqueued, now_us)
