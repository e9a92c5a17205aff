"""What `lock` and `elect` share: acquire, run the job, release, and exit as the command did."""

import asyncio
import contextlib
import os
import sys
from collections.abc import Awaitable, Sequence
from datetime import UTC, datetime
from typing import NamedTuple, NoReturn

import click

from raftlock.cli.commands.locks.acquiring import named, refuse, wait_for
from raftlock.cli.connect import connect, run
from raftlock.cli.output import EXIT_NOT_ACQUIRED, die_of, emit, fail, warn
from raftlock.cli.signals import on_signal, unless_stopped
from raftlock.cli.supervise.job import PASSED_ON, grace_s, run_job
from raftlock.cli.supervise.standby import Standby
from raftlock.cli.supervise.supervisor import Outcome
from raftlock.client import AcquireResult, AsyncClient, Claim, Forcing, Lock, RaftlockError
from raftlock.client.locking.periods import Attempt
from raftlock.client.owners import default_owner
from raftlock_wire.answers import RunPeriod

EXIT_LOST = 70
"""The lock was lost while the command ran, and the command was ended."""
NAMED_PROCESSES_MAX = 5
FORCING_TIMEOUT_S = 1.0
"""How long to ask who forced out a lost lock. The cluster may well be unreachable."""


class Ended(NamedTuple):
    """How a job under a lock ended."""

    outcome: Outcome
    names: Sequence[str]
    grace: float
    forcing: Forcing | None = None
    unrecorded: str = ""
    """Why the success of a job with a period may not have been recorded."""


def run_under_lock(
    command: Sequence[str],
    claims: str | Sequence[Claim],
    standby: Standby,
    *,
    endpoints: str,
    timeout: float,
    owner: str | None,
    ttl: float,
    wait: float,
    metadata: dict[str, str],
    min_hold: float = 0.0,
    busy_code: int = EXIT_NOT_ACQUIRED,
    quiet: bool = False,
    period: float | None = None,
    skip_code: int = 0,
) -> NoReturn:
    """Run a command under a lock and exit as it did, or say why the lock was not acquired."""
    attempt = None if period is None else Attempt(period)

    async def main() -> Ended | AcquireResult | RunPeriod:
        async with connect(endpoints, timeout, owner or default_owner()) as client:
            acquiring = wait_for(
                client,
                claims,
                ttl=ttl,
                wait=wait,
                metadata=metadata,
                min_hold=min_hold,
                quiet=quiet,
            )
            held = await unless_stopped(acquiring)
            if isinstance(held, AcquireResult):
                return held
            variables = {}
            if attempt is not None:
                begun = await unless_stopped(client.begin_run(attempt, held))
                if not begun.due:
                    await _release(held)
                    return begun
                variables["RAFTLOCK_PERIOD"] = _start_of(begun)
            outcome = await run_job(command, held, grace_s(ttl), standby, variables)
            return await _conclude(client, held, outcome, grace_s(ttl), attempt)

    ended = run(main())
    name = claims if isinstance(claims, str) else claims[0].resource
    if isinstance(ended, RunPeriod):
        _report_skip(name, _start_of(ended), quiet)
        sys.exit(skip_code)
    if isinstance(ended, AcquireResult):
        refuse(name, ended, wait, busy_code=busy_code, quiet=quiet)
    _exit_as(ended)


def _start_of(period: RunPeriod) -> str:
    return f"{datetime.fromtimestamp(period.start_us / 1e6, UTC):%Y-%m-%dT%H:%M:%SZ}"


def _report_skip(name: str, start: str, quiet: bool) -> None:
    """Tell a person or a program that the period is done. Cron would mail any output."""
    if click.get_current_context().params.get("as_json"):
        emit(True, {"status": "SKIPPED", "resource": name, "period": start}, "")
    elif sys.stderr.isatty() and not quiet:
        warn(f"skipped: {name!r} has already succeeded in the period from {start}")


async def _conclude(
    client: AsyncClient, held: Lock, outcome: Outcome, grace: float, attempt: Attempt | None
) -> Ended:
    """Record the outcome of a job that has a period, and release its lock."""
    names = [claim.resource for claim in held.claims]
    if outcome.lost or held.overtaken:
        held.release_later()
        return Ended(outcome._replace(lost=True), names, grace, await _forcing(client, held))
    if attempt is not None:
        why = await _why_failed(client.finish_run(attempt, held, outcome.code))
        if why and not outcome.code:
            held.release_later()
            return Ended(outcome, names, grace, unrecorded=why)
    await _release(held)
    return Ended(outcome, names, grace, held.forcing)


async def _forcing(client: AsyncClient, lost: Lock) -> Forcing | None:
    """Return who forced out a lock. A process that was stopped or cut off has not been told."""
    if lost.forcing is None:
        with contextlib.suppress(TimeoutError, RaftlockError):
            async with asyncio.timeout(FORCING_TIMEOUT_S):
                found = await client.describe(lost.resource, entries_max=1)
                return next((each for each in found.forcings if each.token == lost.token), None)
    return lost.forcing


def _exit_as(ended: Ended) -> NoReturn:
    """Say what happened to a job, unless it simply ended, and exit as its command did."""
    _report(ended)
    outcome = ended.outcome
    if outcome.code < 0:
        # A script stops at Ctrl-C only if its shell gets the signal too, which it did not while the job had the terminal.
        die_of(-outcome.code, whole_group=outcome.from_keyboard)
    # Skip interpreter shutdown, where a late signal would print a traceback. Windows exit codes are
    # unsigned 32-bit (0xC000013A after Ctrl-C), so convert to a signed C int.
    os._exit(outcome.code if outcome.code < 2**31 else outcome.code - 2**32)


def _report(ended: Ended) -> None:
    """Say what happened to the job, unless it simply ended. Exit if the lock was lost."""
    outcome, names, grace, forcing, unrecorded = ended
    if outcome.error:
        warn(outcome.error)
    if outcome.ended:
        warn(
            f"terminated processes that were still running {grace:g} s after the command exited: {_some(outcome.ended)}"
        )
    fate = "the command was terminated"
    if outcome.survivors:
        fate = f"could not kill {_some(outcome.survivors)}: still running, without the lock"
    if outcome.lost:
        how = f"lost, {forcing};" if forcing else "lost or about to expire:"
        details = {} if forcing is None else {"forcing": forcing._asdict()}
        fail(
            f"the lock {named(names)} was {how} {fate}",
            EXIT_LOST,
            answered=False,
            status="LOST",
            **details,
        )
    if unrecorded:
        message = f"the command succeeded, but that may not have been recorded, so it may run again: {unrecorded}"
        fail(message, EXIT_LOST, answered=False, status="UNRECORDED")
    if forcing is not None:
        warn(
            f"the lock {named(names)} was {forcing}; the command finished before the lease expired"
        )
    if outcome.survivors:
        warn(fate)


def _some(processes: Sequence[str]) -> str:
    more = len(processes) - NAMED_PROCESSES_MAX
    return ", ".join(processes[:NAMED_PROCESSES_MAX]) + (f" and {more} more" if more > 0 else "")


async def _release(lock: Lock) -> None:
    """Release the lock. A failure is only a warning, since the command's exit code must be kept."""
    if why := await _why_failed(lock.release(), interrupted=""):
        warn(f"could not release {lock.resource!r}, so it will expire after its TTL: {why}")


async def _why_failed(request: Awaitable[None], interrupted: str = "interrupted") -> str:
    """Wait for a request that follows the command. Return why it failed, or "" if it did not."""
    task = asyncio.ensure_future(request)
    for number in PASSED_ON:
        # With no command left to forward it to, a signal means "stop waiting".
        on_signal(number, task.cancel)
    await asyncio.wait({task})
    if task.cancelled():
        return interrupted
    return "" if (error := task.exception()) is None else str(error) or type(error).__name__
