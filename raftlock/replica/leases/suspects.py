"""When the leader searches for deadlocks (P6): once for each waiter that holds other grants."""

from raftlock.locks import LockTable
from raftlock.locks.deadlocks import SEARCH_STEPS_MAX, Search
from raftlock.replica.leases.timers import Timers
from raftlock.replica.leases.waits import wait_key
from raftlock_wire.requests import EndDeadlock

SEARCH_AFTER_US = 50_000
"""Most waits are over by then, and need no search."""
STEPS_PER_SUSPECT = 5
"""What a suspect costs before its search has taken a step."""


class Suspects:
    """The waiters that may have closed a cycle, and have not been searched from yet."""

    def __init__(self) -> None:
        self.timers: Timers[tuple[int, int, int]] = Timers()

    def add(self, session: int, slot: int, n: int, since_us: int) -> None:
        """Plan a search from the acquire with this key."""
        self.timers.arm(wait_key(session, slot), (session, slot, n), since_us + SEARCH_AFTER_US)

    def search(self, table: LockTable, now_us: int) -> list[EndDeadlock]:
        """Make the searches that are due, within one turn's work. Return the cycles found."""
        found: list[EndDeadlock] = []
        steps = 0
        while steps < SEARCH_STEPS_MAX and (due := self.timers.take_due(now_us, 1)):
            ((_, (session, slot, n)),) = due
            steps += STEPS_PER_SUSPECT
            if (waiter := table.waiting(session, slot, n)) is None:
                continue
            search = Search(table, waiter)
            if cycle := search.cycle():
                found.append(EndDeadlock(0, cycle))
                # This cycle may be broken before the command is applied, while another remains.
                self.add(session, slot, n, now_us)
            steps += search.steps
        return found
