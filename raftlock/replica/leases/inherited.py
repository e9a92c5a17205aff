"""Arming what a new leader finds in the table: sessions, leases and waits (L5, L6, R5).

Nothing can expire before it is armed, and every deadline counts from the election or from the log.
So the work is spread over many turns, and leases that end much later are left for a later scan.
"""

from collections.abc import Container, Iterator

from raftlock.locks import ClaimWaiter, Grant, LockTable
from raftlock.replica.leases.lease_end import lease_end_us
from raftlock.replica.leases.renewal_groups import LockTimers
from raftlock.replica.leases.suspects import Suspects
from raftlock.replica.leases.timers import NEVER_US, Timers
from raftlock.replica.leases.waits import wait_key
from raftlock_wire.messages import GrantState
from raftlock_wire.requests import WaitTimeout

ARM_SLICE = 2_000
"""Sessions, leases and waits that one turn looks at."""
FIRST_SLICE = 100
FIRST_US = 250_000
"""Slices are smaller for this long after the election, while all clients wait to be served."""
AHEAD_US = 60_000_000
"""A lease is armed at least this long before it ends. Scans are at least this far apart."""


class InheritedLeases:
    """The scans of the table in one leadership."""

    def __init__(
        self,
        *,
        locks: LockTimers,
        sessions: Timers[int],
        waits: Timers[WaitTimeout],
        suspects: Suspects,
        expiring: Container[int],
        elected_us: int,
    ) -> None:
        """`expiring` holds the tokens and negated session ids whose Expire is in flight."""
        self._locks, self._sessions, self._waits = locks, sessions, waits
        self._suspects = suspects
        self._expiring = expiring
        self.elected_us = elected_us
        self.last_token = 0
        """The last token issued before this leadership. Later ones are armed when granted."""
        self.next_scan_us = NEVER_US
        """When the leases that were deferred must be looked at again."""
        self._scan: Iterator[int] | None = None
        """The scan under way. Each step yields how many records it has looked at."""

    def start(self, table: LockTable) -> None:
        """Begin the first scan. The table must hold every entry of earlier terms."""
        self.last_token = table.token
        self._scan = self._arm_all(table)

    def stop(self) -> None:
        """Abandon the scan, whose frame refers to this object and would keep the table alive."""
        self._scan = None

    @property
    def is_scanning(self) -> bool:
        """Return whether a scan is under way."""
        return self._scan is not None

    def arm_slice(self, table: LockTable, now_us: int) -> bool:
        """Continue the scan, or begin one if it is time. Return whether it is unfinished."""
        if self._scan is None:
            if now_us < self.next_scan_us:
                return False
            # A time in the past would be reported as overdue work for as long as the scan takes.
            self.next_scan_us = NEVER_US
            self._scan = self._arm_locks(table, now_us)
        left = min(FIRST_SLICE, ARM_SLICE) if now_us < self.elected_us + FIRST_US else ARM_SLICE
        for count in self._scan:
            left -= count
            if left <= 0:
                return True
        self._scan = None
        return False

    def deferred_end_us(self, table: LockTable, grant: Grant) -> int | None:
        """Return the end of an inherited lease whose arming may be deferred, and None for others."""
        # The renewal of an ENDING lease arms nothing, yet must be told how much time is left.
        if grant.token > self.last_token or grant.state is not GrantState.HELD:
            return None
        return lease_end_us(table, grant, self.elected_us)

    def _arm_all(self, table: LockTable) -> Iterator[int]:
        for session in table.sessions:
            key = session.session_id
            if not (session.ended or key in self._sessions or -key in self._expiring):
                self._sessions.arm(key, key, self.elected_us + session.ttl_ms * 1_000)
            yield 1
        yield from self._arm_locks(table, self.elected_us)
        for waiter in table.iter_waiters():
            key = wait_key(waiter.session, waiter.slot)
            if key not in self._waits:
                timeout = WaitTimeout(0, waiter.session, waiter.slot, waiter.n)
                self._waits.arm(key, timeout, self.elected_us + waiter.wait_ms * 1_000)
                if isinstance(waiter, ClaimWaiter) and waiter.holding:
                    self._suspects.add(waiter.session, waiter.slot, waiter.n, self.elected_us)
            yield 1

    def _arm_locks(self, table: LockTable, now_us: int) -> Iterator[int]:
        """Arm the leases that end soon, and plan the next scan for the others.

        Arming ten million leases that last for hours would keep a new leader busy for a minute. The
        interval between scans doubles with the age of the leadership, so a day has eleven of them.
        """
        # The second AHEAD_US keeps scans apart even if some lease ends at every moment.
        horizon_us = now_us + max(AHEAD_US, now_us - self.elected_us) + AHEAD_US
        earliest_us = NEVER_US
        for grants in table.grants.slices():
            for grant in grants:
                token, end_us = grant.token, self.deferred_end_us(table, grant)
                if end_us is not None and end_us > horizon_us:
                    earliest_us = min(earliest_us, end_us)
                elif token > self.last_token or token in self._locks or token in self._expiring:
                    continue
                elif end_us := end_us or lease_end_us(table, grant, self.elected_us):
                    self._locks.arm(token, grant.resource, end_us)
            yield 1 + len(grants)
        if earliest_us < NEVER_US:
            self.next_scan_us = earliest_us - AHEAD_US
