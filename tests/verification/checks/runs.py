"""Checks that a job runs to success once in each period, from the table's answers alone."""

from raftlock.locks import Result
from raftlock.locks.state import State
from raftlock_wire.answers import RunPeriod
from raftlock_wire.requests import BeginRun, FinishRun, Request
from raftlock_wire.status import Status
from tests.verification.checks.invariants import Violation
from tests.verification.sim.world.world import World


class RunChecks:
    """Remembers every period that was begun or has succeeded."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._begun: dict[tuple[str, int, int], int] = {}
        """The start of the period, by resource, period and token."""
        self._succeeded: set[tuple[str, int, int]] = set()
        """(resource, period, start)"""
        self._repeats_until_us = 0
        """Periods up to this time may come again, because the clock was set back from it."""
        self._calendar_us = 0

    def entry(self, table: State) -> None:
        """Follow the clock."""
        if table.calendar_us < self._calendar_us:
            self._repeats_until_us = max(self._repeats_until_us, self._calendar_us)
        self._calendar_us = table.calendar_us

    def command(self, table: State, request: Request, answer: Result) -> None:
        """Check the answer to a command."""
        self.entry(table)
        if type(request) is FinishRun and answer.status == Status.OK and not request.exit_code:
            job = request.resource, request.period_ms
            self._succeeded.add((*job, self._begun[*job, request.token]))
        if not (type(request) is BeginRun and type(answer) is RunPeriod):
            return
        period = request.resource, request.period_ms, answer.start_us
        may_repeat = answer.start_us <= self._repeats_until_us + request.period_ms * 500
        if not answer.due:
            self._world.saw("a job is skipped, because its period is done")
            if period not in self._succeeded:
                raise Violation("once a period", f"{period} is skipped, but has not succeeded")
        elif period in self._succeeded and not may_repeat:
            raise Violation("once a period", f"token {request.token} runs {period} again")
        else:
            self._begun[request.resource, request.period_ms, request.token] = answer.start_us
