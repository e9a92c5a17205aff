"""`raftlock lock NAME -- COMMAND`: runs a command only while a lock is held."""

import asyncio
import os
from collections.abc import Sequence

import click
from click.shell_completion import CompletionItem

from raftlock.cli.commands.locks import acquiring_options, new_name, refuse, wait_for
from raftlock.cli.connect import connect, endpoints_option, run
from raftlock.cli.output import die_of, fail, warn
from raftlock.cli.params import json_option
from raftlock.cli.signals import on_signal, unless_stopped
from raftlock.cli.supervise.job import PASSED_ON, grace_s, run_job
from raftlock.cli.supervise.supervisor import Outcome
from raftlock.client import AcquireResult, Lock
from raftlock.client.owners import default_owner

EXIT_LOST = 70
"""The lock was lost while the command ran, and the command was ended."""
NAMED_PROCESSES_MAX = 5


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
@acquiring_options
@json_option
@endpoints_option
def lock(
    name: str,
    command: tuple[str, ...],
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

    With --json, a failure to acquire or keep the lock is also printed as a JSON object.

    \b
    Example:
      raftlock lock nightly --ttl 30s --wait 5m -- ./backup.sh --full

    \b
    Exit codes, besides those of COMMAND:
      69   the cluster is unreachable, has no leader or cannot grant locks
      70   the lock was lost while COMMAND was running
      75   the lock is held by someone else
      126  COMMAND cannot be executed
      127  COMMAND was not found
    """
    del as_json  # `fail` reads this flag from the context

    grace = grace_s(ttl)

    async def main() -> Outcome | AcquireResult:
        async with connect(endpoints, timeout, owner or default_owner()) as client:
            held = await unless_stopped(
                wait_for(client, name, ttl=ttl, wait=wait, metadata=metadata)
            )
            if isinstance(held, AcquireResult):
                return held
            outcome = await run_job(command, held, grace)
            if outcome.lost or held.overtaken:
                held.release_later()
                return outcome._replace(lost=True)
            await _release(held)
            return outcome

    outcome = run(main())
    if isinstance(outcome, AcquireResult):
        refuse(name, outcome, wait)
    _report(name, outcome, grace)
    if outcome.code < 0:
        # A script stops at Ctrl-C only if its shell gets the signal too, which it did not while the job had the terminal.
        die_of(-outcome.code, whole_group=outcome.from_keyboard)
    # Skip interpreter shutdown, where a late signal would print a traceback. Windows exit codes are
    # unsigned 32-bit (0xC000013A after Ctrl-C), so convert to a signed C int.
    os._exit(outcome.code if outcome.code < 2**31 else outcome.code - 2**32)


def _report(name: str, outcome: Outcome, grace: float) -> None:
    """Say what happened to the job, unless it simply ended. Exit if the lock was lost."""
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
        fail(f"the lock {name!r} was lost or about to expire: {fate}", EXIT_LOST, status="LOST")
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
