"""`raftlock lock NAME -- COMMAND`: runs a command only while a lock is held.

This module only reads the arguments, so that the supervisor starts before the client is imported.
"""

from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.lazy import importing
from raftlock.cli.lock_flags import acquiring_options, claim_options, new_name
from raftlock.cli.output import EXIT_NOT_ACQUIRED
from raftlock.cli.params import Duration, Integer, json_option
from raftlock.cli.supervise.standby import Standby

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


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
    from click.shell_completion import CompletionItem

    del context, param
    return [CompletionItem(incomplete, type="file")]


@click.command(name="lock", cls=LockCommand)
@click.argument("name", callback=new_name)
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED, shell_complete=_files)
@claim_options
@acquiring_options
@click.option(
    "--once-per",
    "period",
    type=Duration("1s", "4w"),
    help="Run COMMAND only if it has not succeeded on any host in this period, from 1s to 4w. --wait then defaults to one period, at most 24h.",
)
@click.option(
    "--skip-exit-code",
    type=Integer(0, 255),
    default=0,
    show_default=True,
    metavar="CODE",
    help="The exit code if --once-per finds the period done.",
)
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
    period: float | None,
    skip_exit_code: int,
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

    With --once-per, periods follow the cluster's clock in UTC, and weeks start on Monday. COMMAND gets the start of
    its period in RAFTLOCK_PERIOD. If this host crashes between a success and its record, COMMAND runs again.

    With --json, a skip or a failure to acquire or keep the lock is also printed as a JSON object.

    \b
    Example:
      raftlock lock nightly --ttl 30s --wait 5m -- ./backup.sh --full
      raftlock lock --limit 5 --wait forever partner-api -- ./sync.sh
      raftlock lock account:1 --and account:2 --wait 5s -- ./transfer.sh
      raftlock lock report --once-per 1h -- ./report.sh

    \b
    Exit codes, besides those of COMMAND:
      69   the cluster is unreachable, has no leader or cannot grant locks
      70   the lock was lost before COMMAND ended or its success was recorded
      75   the lock is held by someone else (see --busy-exit-code)
      126  COMMAND cannot be executed
      127  COMMAND was not found
    """
    del as_json  # `fail` reads this flag from the context
    given = {
        name
        for name in ("wait", "skip_exit_code")
        if click.get_current_context().get_parameter_source(name) is not ParameterSource.DEFAULT
    }
    if period is None and "skip_exit_code" in given:
        raise click.UsageError("--skip-exit-code needs --once-per")
    if period is not None and (shared or limit is not None or min_hold):
        raise click.UsageError("--once-per excludes --shared, --limit and --min-hold")

    with importing():
        standby = Standby()
        click.get_current_context().call_on_close(standby.close)
        from raftlock.cli.commands.locks.acquiring import claims_of
        from raftlock.cli.commands.locks.under_lock import run_under_lock
        from raftlock.client.locking.periods import default_wait_s

    run_under_lock(
        command,
        claims_of(name, others, shared=shared, limit=limit, weight=weight),
        standby,
        endpoints=endpoints,
        timeout=timeout,
        owner=owner,
        ttl=ttl,
        wait=wait if period is None or "wait" in given else default_wait_s(period),
        metadata=metadata,
        min_hold=min_hold,
        busy_code=busy_exit_code,
        quiet=quiet,
        period=period,
        skip_code=skip_exit_code,
    )
