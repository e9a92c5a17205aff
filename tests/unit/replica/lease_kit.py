"""A leader's leases beside a table, for tests of both."""

from raftlock.locks import Applied, LockTable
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
    """Update the deadlines by what the log's last entry did."""
    take_in(leases, log.table, log.last, now_us)


def take_in(leases: Deadlines, table: LockTable, entry: Applied, now_us: int) -> None:
    """Update the deadlines by what an entry did."""
    leases.made(table, entry.new_grants)
    leases.granted(table, entry.updated_grants, now_us)
    leases.ended(entry.ended)
    leases.waits_changed(entry.queued, entry.dequeued, now_us)
