"""`raftlock lock NAME -- COMMAND`: a command that runs while a lock is held, and not a moment longer."""

import asyncio
import os
from collections.abc import Sequence

import click
from click.shell_completion import CompletionItem

from raftlock.cli.asking import connect, endpoints_option, run
from raftlock.cli.common import die_of, fail, json_option, warn
from raftlock.cli.job import PASSED_ON, grace_s, run_job
from raftlock.cli.locks import acquiring_options, new_name, refuse, wait_for
from raftlock.cli.signals import on_signal, unless_stopped
from raftlock.cli.supervisor import Outcome
from raftlock.client import AcquireResult, Lock
from raftlock.client.owners import default_owner

EXIT_LOST = 70
"""The lock was lost while the command ran, and the command was ended."""
NAMED_PROCESSES_MAX = 5


class LockCommand(click.Command):
    """Says what to do about a flag that is meant for the command."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse; a flag that is not ours gets a hint."""
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if "--" in args:
                raise
            hint = f"{error.format_message()} COMMAND and its flags go behind a --."
            raise click.UsageError(hint, ctx) from error


def _files(context: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Let the shell complete the command as it does elsewhere: by files."""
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
    """Run COMMAND while holding the lock NAME.

    COMMAND gets the variables RAFTLOCK_TOKEN (the fencing token) and RAFTLOCK_RESOURCE. raftlock ends with its exit
    code, or dies of the same signal. With --json a lock that was not acquired, or was lost, is reported as one object.

    If the lock is about to be lost, COMMAND and all its descendants get SIGTERM one grace before the deadline (a fifth of
    the ttl, at most 5 s), and are killed by the deadline. Processes that outlive COMMAND get one grace to finish, under
    the lock. Work that runs elsewhere is out of reach: in a container (docker run), on another host (ssh), or as another
    user (sudo).

    \b
    Example: raftlock lock nightly --ttl 30s --wait 5m -- ./backup.sh --full
    Exit codes: COMMAND's; 75 somebody else has it; 70 lost while it ran;
    69 the cluster cannot grant locks now; 126, 127 COMMAND cannot be run.
    """
    del as_json  # What fails looks for it by itself.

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
    # Without the interpreter's own clean-up: the command's signals must not be turned into a traceback here. Windows has
    # codes of 32 bits (0xC000013A after Ctrl-C), of which a C int is the same with a sign.
    os._exit(outcome.code if outcome.code < 2**31 else outcome.code - 2**32)


def _report(name: str, outcome: Outcome, grace: float) -> None:
    """Say what happened to the job, unless it simply ended. Exit if the lock was lost."""
    if outcome.error:
        warn(outcome.error)
    if outcome.ended:
        warn(f"ended what still ran {grace:g} s after the command: {_some(outcome.ended)}")
    fate = "the command was ended"
    if outcome.survivors:
        fate = f"could not end {_some(outcome.survivors)}: still running, without the lock"
    if outcome.lost:
        fail(f"the lock {name!r} was lost, or about to be: {fate}", EXIT_LOST, status="LOST")
    if outcome.survivors:
        warn(fate)


def _some(processes: Sequence[str]) -> str:
    more = len(processes) - NAMED_PROCESSES_MAX
    return ", ".join(processes[:NAMED_PROCESSES_MAX]) + (f" and {more} more" if more > 0 else "")


async def _release(lock: Lock) -> None:
    """Release the lock. The command has ended, and its exit code is what counts: no answer is no failure."""
    releasing = asyncio.create_task(lock.release())
    for number in PASSED_ON:
        # There is no command any more to pass it on to: whoever sends it does not want to wait.
        on_signal(number, releasing.cancel)
    await asyncio.wait({releasing})
    if not releasing.cancelled() and (error := releasing.exception()) is not None:
        warn(f"{lock.resource!r} is left to its ttl: {error}")
