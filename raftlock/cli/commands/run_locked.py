"""`raftlock lock NAME -- COMMAND`: runs a command only while a lock is held."""

import asyncio
import contextlib
import os
from collections.abc import Sequence
from typing import NamedTuple, NoReturn

import click
from click.shell_completion import CompletionItem

from raftlock.cli.commands.acquiring import (
    acquiring_options,
    claim_options,
    claims_of,
    named,
    new_name,
    refuse,
    wait_for,
)
from raftlock.cli.connect import connect, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import EXIT_NOT_ACQUIRED, die_of, fail, warn
from raftlock.cli.params import Duration, Integer, json_option
from raftlock.cli.signals import on_signal, unless_stopped
from raftlock.cli.supervise.job import PASSED_ON, grace_s, run_job
from raftlock.cli.supervise.supervisor import Outcome
from raftlock.client import AcquireResult, AsyncClient, Forcing, Lock, RaftlockError
from raftlock.client.owners import default_owner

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


class LockCommand(click.Command):
    """Suggests `--` when an unknown option may be meant for COMMAND."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if "--" in args:
                raise
            hint = f"{error.format_message()} If it is meant for COMMAND, put -- before COMMAND."
            raise click.UsageError(hint, ctx) from error


def _files(context: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Complete COMMAND with file names."""
    del context, param
    return [CompletionItem(incomplete, type="file")]


@click.command(name="lock", cls=LockCommand)
@click.argument("name", callback=new_name)
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED, shell_complete=_files)
@claim_options
@acquiring_options
@click.option(
    "--min-hold",
    type=Duration("0", "24h"),
    default="0",
    help="Keep the lock taken for this long after it is granted, up to 24h, even if COMMAND ends sooner or this host dies.",
)
@click.option(
    "--busy-exit-code",
    type=Integer(0, 255),
    default=EXIT_NOT_ACQUIRED,
    show_default=True,
    metavar="CODE",
    help="The exit code if the lock is held by someone else.",
)
@click.option(
    "--quiet",
    is_flag=True,
    help="Say nothing while waiting, or if the lock is held by someone else.",
)
@json_option
@endpoints_option
def lock(
    name: str,
    command: tuple[str, ...],
    shared: bool,
    limit: int | None,
    weight: int | None,
    others: tuple[str, ...],
    min_hold: float,
    busy_exit_code: int,
    quiet: bool,
    ttl: float,
    wait: float,
    owner: str | None,
    metadata: dict[str, str],
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Run a command while holding a lock.

    Acquires the lock NAME, renews it while COMMAND runs, and releases it afterwards. Put `--` before COMMAND.
    COMMAND gets the fencing token in RAFTLOCK_TOKEN and the lock's name in RAFTLOCK_RESOURCE. Signals are forwarded
    to it, and raftlock exits with its exit code or dies of the same signal.

    If the lease cannot be renewed, COMMAND and all its descendants get SIGTERM one grace period before it expires,
    and SIGKILL just before it expires. The grace period is a fifth of the TTL, at most 5 s. Processes that outlive
    COMMAND get one grace period to finish under the lock.

    raftlock cannot kill work that runs in a container (docker run), on another host (ssh) or as another user
    (sudo). Take the lock where the work runs, or use the fencing token.

    With --and, all names are granted at once under one token, and RAFTLOCK_RESOURCE is the first. If the lock is
    force-released, raftlock says by whom and why.

    With --json, a failure to acquire or keep the lock is also printed as a JSON object.

    \b
    Example:
      raftlock lock nightly --ttl 30s --wait 5m -- ./backup.sh --full
      raftlock lock --limit 5 --wait forever partner-api -- ./sync.sh
      raftlock lock account:1 --and account:2 --wait 5s -- ./transfer.sh
      raftlock lock --min-hold 55m --busy-exit-code 0 --quiet hourly -- ./job

    \b
    Exit codes, besides those of COMMAND:
      69   the cluster is unreachable, has no leader or cannot grant locks
      70   the lock was lost while COMMAND was running
      75   the lock is held by someone else (see --busy-exit-code)
      126  COMMAND cannot be executed
      127  COMMAND was not found
    """
    del as_json  # `fail` reads this flag from the context

    claims = claims_of(name, others, shared=shared, limit=limit, weight=weight)

    async def main() -> Ended | AcquireResult:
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
            return await supervise(client, held, command, grace_s(ttl))

    ended = run(main())
    if isinstance(ended, AcquireResult):
        refuse(name, ended, wait, busy_code=busy_exit_code, quiet=quiet)
    exit_as(ended)


async def supervise(client: AsyncClient, held: Lock, command: Sequence[str], grace: float) -> Ended:
    """Run a command for as long as a lock is held, and then release the lock."""
    names = [claim.resource for claim in held.claims]
    outcome = await run_job(command, held, grace)
    if outcome.lost or held.overtaken:
        held.release_later()
        return Ended(outcome._replace(lost=True), names, grace, await _forcing(client, held))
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


def exit_as(ended: Ended) -> NoReturn:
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
    outcome, names, grace, forcing = ended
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
        told = {} if forcing is None else {"forcing": forcing._asdict()}
        fail(
            f"the lock {named(names)} was {how} {fate}",
            EXIT_LOST,
            answered=False,
            status="LOST",
            **told,
        )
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
    releasing = asyncio.create_task(lock.release())
    for number in PASSED_ON:
        # With no command left to forward it to, a signal means "stop waiting".
        on_signal(number, releasing.cancel)
    await asyncio.wait({releasing})
    if not releasing.cancelled() and (error := releasing.exception()) is not None:
        warn(f"could not release {lock.resource!r}, so it will expire after its TTL: {error}")
