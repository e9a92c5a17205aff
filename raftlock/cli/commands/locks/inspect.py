"""The commands that read one lock: `check` and `get`."""

import shlex

import click

from raftlock.cli.commands.locks.by_token import token_option
from raftlock.cli.commands.locks.lock_json import details_json, to_json
from raftlock.cli.commands.locks.lock_views import details_text
from raftlock.cli.connect import asking, connect, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import EXIT_NOT_HELD, emit, fail, printable
from raftlock.cli.params import json_option
from raftlock.client import Description

stale_option = click.option(
    "--stale",
    is_flag=True,
    help="Read from any node, even without a leader. The result may be out of date.",
)


@click.command()
@click.argument("name")
@token_option
@json_option
@endpoints_option
def check(name: str, token: int, as_json: bool, endpoints: str, timeout: float) -> None:
    """Check whether a token still holds a lock.

    This is no substitute for fencing: the lock can be lost right after the check. Have the system that you write to
    compare tokens.

    \b
    Example:
      raftlock check deploy --token "$token"

    \b
    Exit codes:
      0   the token holds the lock
      3   the token does not hold the lock
      69  the cluster is unreachable or has no leader
    """

    async def main() -> bool:
        async with connect(endpoints, timeout) as client:
            return await client.check(name, token)

    if not run(main(), asking(timeout)):
        why = f"{name!r} is not held under token {token}"
        fail(why, EXIT_NOT_HELD, status="NOT_HELD", resource=name, token=token)
    values = {"status": "OK", "resource": name, "token": token}
    emit(as_json, values, f"{printable(name)} is held under token {token}")


@click.command()
@click.argument("name")
@stale_option
@json_option
@endpoints_option
def get(name: str, stale: bool, as_json: bool, endpoints: str, timeout: float) -> None:
    """Show who holds a lock, and who waits for it.

    Prints the holders of the lock NAME, its queue, and who was recently forced out of it, by whom and why. The
    state is `held`, `offered` (being handed to the next waiter) or `ending` (force-released, and freed when its
    lease expires). `principal` is the holder's authenticated name, if any.

    With --json, the top-level keys describe the oldest holder, and `holders`, `queue` and `forcings` list them all.

    \b
    Example:
      raftlock get nightly

    \b
    Exit codes:
      0   the lock is held
      3   the lock is not held
      69  the cluster is unreachable or has no leader
    """

    async def main() -> Description:
        async with connect(endpoints, timeout) as client:
            return await client.describe(name, stale=stale)

    found = run(main(), asking(timeout))
    if as_json and found.holders:
        emit(True, {"status": "OK", **to_json(found.holders[0]), **details_json(found)}, "")
    elif not as_json and (text := details_text(found)):
        click.echo(text)
    if not found.holders:
        values = {"status": "NOT_HELD", "resource": name, "token": None, **details_json(found)}
        fail(_not_held(name, found.etcd_keys), EXIT_NOT_HELD, **values)


def _not_held(name: str, etcd_keys: int | None) -> str:
    if etcd_keys:
        return f"{name!r} is in use as an etcd key, not as a native lock: see `etcdctl get --prefix {printable(shlex.quote(name))}`"
    return f"{name!r} is not held" + (
        " (etcd keys, which are in shard 0, were not checked)" if etcd_keys is None else ""
    )
