"""`raftlock elect` runs a command as the leader of an election, and `raftlock leader` shows it."""

from dataclasses import asdict

import click

from raftlock.cli.commands.locks.run_locked import LockCommand
from raftlock.cli.commands.locks.under_lock import run_under_lock
from raftlock.cli.connect import asking, connect, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.following import follow
from raftlock.cli.lock_flags import new_name
from raftlock.cli.output import EXIT_NOT_HELD, EXIT_USAGE, emit, fail, printable
from raftlock.cli.params import TTL, WAIT, json_option
from raftlock.cli.supervise.standby import Standby
from raftlock.client import Leader
from raftlock.client.core.changes import LeaderTracker
from raftlock.client.observe.election import value_metadata


class ElectCommand(LockCommand):
    """Refuses to take the start of COMMAND for a missing VALUE, as from an unset shell variable."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        count = len(args) - args.index("--") - 1 if "--" in args else 0
        rest = super().parse_args(ctx, args)
        if not ctx.resilient_parsing and len(ctx.params["command"]) < count:
            raise click.UsageError("give NAME and VALUE before --", ctx)
        return rest


@click.command(cls=ElectCommand)
@click.argument("name", callback=new_name)
@click.argument("value")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option(
    "--ttl",
    type=TTL,
    default="10s",
    show_default=True,
    help="Lease duration, from 100ms to 24h. A leader that crashes is replaced after this time.",
)
@click.option(
    "--wait",
    type=WAIT,
    default="forever",
    show_default=True,
    help="How long to wait to be elected: up to 24h, or forever; 0 fails immediately.",
)
@click.option(
    "--owner",
    metavar="LABEL",
    help="Label that identifies the candidate to others.  [default: user@host:pid]",
)
@json_option
@endpoints_option
def elect(
    name: str,
    value: str,
    command: tuple[str, ...],
    ttl: float,
    wait: float,
    owner: str | None,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Run a command as the leader of an election.

    Waits until this candidate leads the election NAME, runs COMMAND, and resigns when it ends. `raftlock leader`
    shows VALUE meanwhile: usually an address, of up to 1,000 bytes. Put `--` before COMMAND.

    COMMAND is supervised as by `raftlock lock`: it gets the fencing token in RAFTLOCK_TOKEN, and is terminated
    before the lease can expire. It is not started again.

    \b
    Example:
      raftlock elect scheduler http://10.0.0.5:8080 -- ./scheduler

    \b
    Exit codes, besides those of COMMAND:
      69   the cluster is unavailable (only with a limited --wait)
      70   the lead was lost while COMMAND was running
      75   someone else still leads after --wait
      126  COMMAND cannot be executed
      127  COMMAND was not found
    """
    del as_json  # `fail` reads this flag from the context

    try:
        metadata = value_metadata(value)
    except ValueError as error:
        fail(str(error), EXIT_USAGE)
    standby = Standby()
    click.get_current_context().call_on_close(standby.close)
    run_under_lock(
        command,
        name,
        standby,
        endpoints=endpoints,
        timeout=timeout,
        owner=owner,
        ttl=ttl,
        wait=wait,
        metadata=metadata,
    )


@click.command()
@click.argument("name")
@click.option(
    "--watch",
    is_flag=True,
    help="Also print each new leader or value, and an empty line while there is none, until Ctrl-C.",
)
@json_option
@endpoints_option
def leader(name: str, watch: bool, as_json: bool, endpoints: str, timeout: float) -> None:
    """Print the value of an election's leader.

    --json adds the leader's owner and fencing token. For the leader of the raftlock cluster itself, see `raftlock
    status`.

    \b
    Examples:
      curl "$(raftlock leader scheduler)/jobs"
      raftlock leader scheduler --watch --json

    \b
    Exit codes:
      0   the election has a leader
      3   the election has no leader
      69  the cluster is unreachable or has no quorum
    """

    def show(found: Leader | None) -> None:
        if found is None:
            nobody = {"value": None, "owner": None, "token": None}
            emit(as_json, {"status": "NOT_HELD", "resource": name, **nobody}, "")
        else:
            values = {"status": "OK", "resource": name, **asdict(found)}
            emit(as_json, values, printable(found.value))

    async def observe() -> None:
        tracker = LeaderTracker()
        async with connect(endpoints, timeout) as client:
            async for change in follow(client.watch(name)):
                if tracker.update(change):
                    show(tracker.leader)

    async def ask() -> Leader | None:
        async with connect(endpoints, timeout) as client:
            return await client.election(name).leader()

    if watch:
        run(observe())
    elif (found := run(ask(), asking(timeout))) is None:
        fail(f"{name!r} has no leader", EXIT_NOT_HELD, status="NOT_HELD", resource=name, token=None)
    else:
        show(found)
