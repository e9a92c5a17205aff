"""The commands that a leader writes when something falls due: expiries, timeouts, sweeps, deadlocks."""

from collections.abc import Sequence
from enum import Enum, auto
from operator import countOf
from typing import Any

from raftlock.locks import LockTable, open_sweeps
from raftlock.replica.leader.batcher import Batcher, Group
from raftlock.replica.leader.read_index import RenewItem
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.renewals import Renewals
from raftlock.telemetry.counters import Counters
from raftlock_wire.limits import DUE_STEPS_PER_ENTRY_MAX, TIMEOUTS_PER_ENTRY_MIN
from raftlock_wire.requests import ExpireSession


class Hook(Enum):
    """Marks a command of the leader that something waits for."""

    EXPIRE = auto()
    """Renewals of its lease wait (L3)."""
    TIMEOUT = auto()
    """Further timeouts wait, if very many are due."""
    SWEEP = auto()
    """Further sweeps wait."""


def has_sweeps(table: LockTable) -> bool:
    """Return whether a session or a queue awaits a sweep."""
    return bool(table.sessions.ending or table.queues.pending_handoff)


class DueCommands:
    """Proposes the commands that are due, and tracks the leader's commands until they are applied."""

    def __init__(
        self, *, leases: Deadlines, renewals: Renewals, batcher: Batcher, counters: Counters | None
    ) -> None:
        self._leases = leases
        self._renewals = renewals
        self._batcher = batcher
        self._counters = counters
        self.sweeps_in_flight = 0

    def propose(self, table: LockTable, now_us: int, handled_until_us: int) -> None:
        """Add the commands that are due to the next batch.

        Leases expire only up to `handled_until_us`, the time up to which all input is handled. An
        expiry thus never overtakes a renewal that arrived in time and is still queued (L3).
        """
        handled_until_us = self._renewals.handled_until_us(handled_until_us)
        due = self._leases.due(table, min(now_us, handled_until_us), self._renewals.blocked_tokens)
        room = max(DUE_STEPS_PER_ENTRY_MAX - len(due), TIMEOUTS_PER_ENTRY_MIN)
        waits = self._leases.waits_due(now_us, room)
        if due:
            self._batcher.commands(due, Hook.EXPIRE)
        if waits:
            self._batcher.commands(waits, Hook.TIMEOUT)
        if self._counters is not None and (due or waits):
            sessions = countOf(map(type, due), ExpireSession)
            self._counters.expiries["session"] += sessions
            self._counters.expiries["lock"] += len(due) - sessions
            self._counters.expiries["wait"] += len(waits)
        for deadlock in self._leases.suspects.search(table, now_us):
            self._batcher.command(deadlock)
        if has_sweeps(table) and not self.sweeps_in_flight:
            for command in open_sweeps(table):
                self.sweeps_in_flight += 1
                if self._counters is not None:
                    self._counters.sweeps += 1
                self._batcher.command(command, Hook.SWEEP)

    def applied(
        self, table: LockTable, group: Group, results: Sequence[Any], ended: list[int], now_us: int
    ) -> list[int]:
        """Run the hooks of the leader's applied commands.

        Return the keys whose expiry is no longer in flight: tokens, and negated session ids.
        """
        expiries: list[Any] = []
        expire = Hook.EXPIRE
        for command, hook, result in zip(group.requests, group.hooks, results, strict=True):
            if hook is expire:
                expiries.append(command)
            elif hook is Hook.TIMEOUT:
                self._leases.timeouts_in_flight -= 1
            elif isinstance(hook, RenewItem):
                self._renewals.logged(table, hook, result, now_us)
            elif hook is Hook.SWEEP:
                self.sweeps_in_flight -= 1
        return self._leases.expires_applied(table, expiries, ended, now_us) if expiries else []
