"""The commands that a leader writes when something falls due: expiries, timeouts, sweeps, deadlocks."""

from collections.abc import Sequence
from enum import Enum, auto
from typing import Any

from raftlock.locks import LockTable, open_sweeps
from raftlock.locks.commands.sweeps import Swept, sweep_steps
from raftlock.replica.leader.batcher import Batcher, Group
from raftlock.replica.leader.read_index import RenewItem
from raftlock.replica.leader.renewals import Renewals
from raftlock.replica.leader.weights import hidden_names
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.timers import NEVER_US
from raftlock.telemetry.counters import Counters
from raftlock_wire.limits import DUE_STEPS_PER_ENTRY_MAX, TIMEOUTS_PER_ENTRY_MIN
from raftlock_wire.requests import ExpireSession, Request, SweepSession, WaitTimeout

TIMEOUTS_AT_ONCE = 32
"""Timeouts that are taken before their names are counted."""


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


def _weight(table: LockTable, commands: Sequence[Request]) -> int:
    return len(commands) + sum([hidden_names(table, command) for command in commands])


class DueCommands:
    """Proposes the commands that are due, and tracks the leader's commands until they are applied."""

    def __init__(
        self, *, leases: Deadlines, renewals: Renewals, batcher: Batcher, counters: Counters | None
    ) -> None:
        self._leases = leases
        self._renewals = renewals
        self._batcher = batcher
        self._counters = counters
        self.end()

    def end(self) -> None:
        """Forget everything, after a loss of leadership."""
        self._in_flight = self._sweeps_in_flight = 0
        """Unapplied expiries, timeouts and sweeps, and the sweeps alone."""
        self._begun: dict[Swept, None] = {}
        """What has had a sweep and may need more, the least recent first."""
        self._sweeps_wait = False
        """Whether the last sweeps left another one without a turn."""

    def propose(self, table: LockTable, now_us: int, handled_until_us: int) -> None:
        """Add the commands that are due to the next batch.

        Leases expire only up to `handled_until_us`, the time up to which all input is handled. An
        expiry thus never overtakes a renewal that arrived in time and is still queued (L3).
        """
        handled_until_us = self._renewals.handled_until_us(handled_until_us)
        until_us = min(now_us, handled_until_us)
        due = self._leases.due(table, until_us, self._renewals.blocked_tokens)
        room = max(DUE_STEPS_PER_ENTRY_MAX - len(due), TIMEOUTS_PER_ENTRY_MIN)
        waits = self._timeouts(table, now_us, room)
        if due:
            self._batcher.commands(due, Hook.EXPIRE)
        if waits:
            self._batcher.commands(waits, Hook.TIMEOUT)
        if self._counters is not None and (due or waits):
            sessions = [table.session(one.session) for one in due if type(one) is ExpireSession]
            self._counters.expiries["session"] += len(sessions)
            self._counters.expiries["session_lock"] += sum([len(s.locks) for s in sessions if s])
            self._counters.expiries["lock"] += len(due) - len(sessions)
            self._counters.expiries["wait"] += len(waits)
        for deadlock in self._leases.suspects.search(table, now_us):
            self._batcher.command(deadlock)
        self._in_flight += len(due) + len(waits)
        steps = 0 if self._sweeps_in_flight else self._sweep(table)
        # Clients are held back only for commands whose application brings the next proposal.
        if self._in_flight and self._is_behind(until_us, now_us):
            self._batcher.pace(steps + _weight(table, due) + _weight(table, waits))
        else:
            self._batcher.pace(None)

    def _timeouts(self, table: LockTable, now_us: int, room: int) -> list[WaitTimeout]:
        """Return the timeouts that are due, of about so many names."""
        waits: list[WaitTimeout] = []
        while room > 0 and (some := self._leases.waits_due(now_us, min(room, TIMEOUTS_AT_ONCE))):
            waits += some
            room -= _weight(table, some)
        return waits

    def _sweep(self, table: LockTable) -> int:
        """Propose the next sweeps. Return their steps."""
        if not has_sweeps(table):
            self._sweeps_wait = False
            return 0
        ending, queues = table.sessions.ending, table.queues.pending_handoff
        self._begun = {one: None for one in self._begun if one in ending or one in queues}
        sweeps, steps = open_sweeps(table, self._begun), 0
        for sweep in sweeps:
            swept = sweep.session if isinstance(sweep, SweepSession) else sweep.resource
            self._begun.pop(swept, None)
            self._begun[swept] = None
            steps += sweep_steps(table, swept)
        self._batcher.commands(sweeps, Hook.SWEEP)
        self._sweeps_in_flight = len(sweeps)
        self._in_flight += len(sweeps)
        self._sweeps_wait = len(ending) + len(queues) > len(sweeps)
        if self._counters is not None:
            self._counters.sweeps += len(sweeps)
        return steps

    def _is_behind(self, until_us: int, now_us: int) -> bool:
        """Return whether something that is due did not fit into the commands in flight."""
        leases = self._leases
        due = (leases.locks, until_us), (leases.sessions, until_us), (leases.waits, now_us)
        return self._sweeps_wait or any((timers.next_us() or NEVER_US) <= us for timers, us in due)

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
                self._in_flight -= 1
            elif isinstance(hook, RenewItem):
                self._renewals.logged(table, hook, result, now_us)
            elif hook is Hook.SWEEP:
                self._sweeps_in_flight -= 1
                self._in_flight -= 1
        self._in_flight -= len(expiries)
        return self._leases.expires_applied(table, expiries, ended, now_us) if expiries else []
