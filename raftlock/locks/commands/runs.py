"""Jobs that run to success once in each period (P8).

The lock's holder begins a run, and learns whether its period is done. Beginning takes the room that
a success needs, and the record stays while the lock is in use, so finishing cannot lack room.
"""

from msgspec.structs import replace

from raftlock.locks import queries
from raftlock.locks.commands.acquire import TABLE_SIZE
from raftlock.locks.commands.leases import ANOTHER_PRINCIPAL, audit_grant, grant_to_change
from raftlock.locks.context import Applied, Context
from raftlock.locks.state import State
from raftlock.locks.store.runs import Run
from raftlock_wire import limits
from raftlock_wire.answers import Answer, BadRequest, Forbidden, QuotaExceeded, RunPeriod
from raftlock_wire.quotas import JOBS
from raftlock_wire.requests import BeginRun, FinishRun

# Apply depends on these, so changing one needs a new version of the state machine.
MONDAY_US = 4 * 86_400_000_000
"""Periods are counted from the first Monday of the Unix epoch, in UTC."""
LEAD_US = 30_000_000
"""Cron fires on whole minutes, so periods change half a minute before their nominal start."""
FORGOTTEN_RUNS_MAX = 100
"""Overdue runs that one entry looks at, in under a millisecond."""


def period_start_us(time_us: int, period_us: int) -> int:
    """Return the nominal start of the period that a time belongs to."""
    time_us += min(LEAD_US, period_us // 2)
    return time_us - (time_us - MONDAY_US) % period_us


def begin_run(state: State, request: BeginRun, context: Context) -> Answer:
    """Tell a holder whether to run its job, and for which period. A grant has at most one run."""
    grant = grant_to_change(state, request, context)
    if isinstance(grant, Answer):
        return grant
    if any(claim.resource == request.resource and claim.limit != 1 for claim in grant.claims):
        return BadRequest(id=request.id, field="token", problem="the lock is not exclusive")
    last = state.runs.by_job.get((request.resource, request.period_ms))
    if last is None and (refusal := _no_room(state, request, context.principal)):
        return refusal
    run = last if last and last.token == grant.token else _due(state, request, last, context)
    if run is not last:
        state.runs.put(run)
    audit_grant(grant, context.applied)
    return RunPeriod(id=request.id, due=not run.succeeded, start_us=run.start_us)


def _no_room(state: State, request: BeginRun, principal: str) -> Answer | None:
    if state.is_full:
        return QuotaExceeded(id=request.id, final=False, quota=TABLE_SIZE, limit=state.size_limit)
    if state.runs.shares.room(principal, limits.JOBS_MAX) < 1:
        return QuotaExceeded(id=request.id, final=False, quota=JOBS, limit=limits.JOBS_MAX)
    return None


def _due(state: State, request: BeginRun, last: Run | None, context: Context) -> Run:
    """Return a new run, or the last one if its success covers the request."""
    now_us, period_us = state.calendar_us, request.period_ms * 1_000
    # A waiter belongs to the period in which it came, or it would take the next one's run.
    asked_us = period_start_us(now_us - request.waited_ms * 1_000, period_us)
    # Older periods are not caught up one by one, and their successes may have been forgotten.
    start_us = max(asked_us, period_start_us(now_us, period_us) - period_us)
    # A run from further in the future shows that the clock was set back, and must not block the job.
    if last is not None and last.start_us <= period_start_us(now_us, period_us) + period_us:
        if last.succeeded and asked_us <= last.start_us:
            return last
        start_us = max(start_us, last.start_us)
    return Run(
        resource=request.resource,
        period_ms=request.period_ms,
        principal=context.principal if last is None else last.principal,
        token=request.token,
        start_us=start_us,
        succeeded=False,
        kept_until_us=start_us + 2 * period_us,
    )


def finish_run(state: State, request: FinishRun, context: Context) -> Answer:
    """Record how a holder's run has ended. A success is never undone, so repeating is harmless."""
    grant = state.lookup(request.resource, request.token)
    if grant is None or grant.token != request.token:
        return queries.not_held(state, request, grant)
    if grant.principal != context.principal:
        return Forbidden(id=request.id, why=ANOTHER_PRINCIPAL)
    run = state.runs.by_job.get((request.resource, request.period_ms))
    if run is None or run.token != grant.token:
        problem = "it has begun no run with this period"
        return BadRequest(id=request.id, field="token", problem=problem)
    if request.exit_code == 0:
        state.runs.put(replace(run, succeeded=True))
    audit_grant(grant, context.applied)
    return Answer(id=request.id)


def forget_runs(state: State, applied: Applied) -> None:
    """Forget overdue runs, except those whose holder or waiters may still ask about them."""
    now_us = state.calendar_us
    for _ in range(FORGOTTEN_RUNS_MAX):
        if (run := state.runs.overdue(now_us)) is None:
            return
        applied.names += 1
        if state.lookup(run.resource) or run.resource in state.queues.by_resource:
            state.runs.put(replace(run, kept_until_us=now_us + run.period_ms * 1_000))
        else:
            state.runs.remove(run)
