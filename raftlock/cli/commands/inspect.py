"""The read-only lock commands: `check`, `get` and `list`."""

import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator
from typing import Any

import click

from raftlock.cli.commands.locks import token_option
from raftlock.cli.connect import asking, connect, endpoints_option, run
from raftlock.cli.output import EXIT_NOT_HELD, emit, fail, printable, warn
from raftlock.cli.params import Integer, json_option
from raftlock.client import AsyncClient, LockInfo, OutcomeUnknown, Unavailable, arguments

WATCH_EVERY_S = 1.0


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
@click.option(
    "--stale",
    is_flag=True,
    help="Read from any node, even without a leader. The result may be out of date.",
)
@json_option
@endpoints_option
def get(name: str, stale: bool, as_json: bool, endpoints: str, timeout: float) -> None:
    """Show who holds a lock.

    Prints the owner, fencing token, TTL, number of waiters and metadata of the lock NAME. The state is `held`,
    `offered` (being handed to the next waiter) or `ending` (force-released, and freed when its lease expires).
    `principal` is the holder's authenticated name, if any.

    \b
    Example:
      raftlock get nightly

    \b
    Exit codes:
      0   the lock is held
      3   the lock is not held
      69  the cluster is unreachable or has no leader
    """

    async def main() -> LockInfo | None:
        async with connect(endpoints, timeout) as client:
            return await client.get(name, stale=stale)

    info = run(main(), asking(timeout))
    if info is None:
        fail(f"{name!r} is not held", EXIT_NOT_HELD, status="NOT_HELD", resource=name, token=None)
    values = to_json(info)
    width = max(map(len, values))
    emit(
        as_json,
        {"status": "OK", **values},
        "\n".join(f"{k + ':':<{width + 1}} {_shown(k, v)}" for k, v in values.items()),
    )


@click.command(name="list")
@click.option("--prefix", default="", help="Only locks whose names start with this.")
@click.option("--owner", default=None, help="Only locks of this owner.")
@click.option(
    "--session",
    type=Integer(1),
    metavar="ID",
    default=None,
    help="Only this session's locks, including those it is waiting for.",
)
@click.option(
    "--stale",
    is_flag=True,
    help="Read from any node, even without a leader. The result may be out of date.",
)
@click.option("--watch", is_flag=True, help="Refresh every second, until Ctrl-C.")
@json_option
@endpoints_option
def list_locks(
    prefix: str,
    owner: str | None,
    session: int | None,
    stale: bool,
    watch: bool,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """List locks, sorted by name.

    A lock must match every filter that you give. Long lists are read in pages, so they are not a consistent
    snapshot. --json prints one lock per line or, with --watch, one line per refresh.

    \b
    Examples:
      raftlock list --prefix order: --watch
      raftlock list --owner importer --json

    \b
    Exit codes:
      0   success, even if no lock matches
      69  the cluster is unreachable or has no leader (--watch keeps trying)
    """
    try:
        arguments.utf8("--prefix", prefix)
        arguments.utf8("--owner", owner or "")
    except ValueError as error:
        raise click.UsageError(str(error)) from error

    async def main() -> None:
        async with connect(endpoints, timeout) as client:
            while True:
                pages = matching_pages(
                    client, prefix=prefix, owner=owner, session=session, stale=stale
                )
                if as_json and not watch:
                    async for page in pages:
                        click.echo("".join(f"{json.dumps(to_json(i))}\n" for i in page), nl=False)
                    return
                try:
                    with asking(timeout):
                        found = [info async for page in pages for info in page]
                except (Unavailable, OutcomeUnknown) as error:
                    if not watch:
                        raise
                    warn(str(error))
                else:
                    show(found)
                if not watch:
                    return
                await asyncio.sleep(WATCH_EVERY_S)

    def show(found: list[LockInfo]) -> None:
        if as_json:
            click.echo(json.dumps({"time": _utc(time.time()), "locks": [*map(to_json, found)]}))
        else:
            if watch and sys.stdout.isatty():
                click.clear()
            click.echo(table(found))

    run(main())


async def matching_pages(
    client: AsyncClient,
    *,
    prefix: str,
    owner: str | None,
    session: int | None = None,
    stale: bool = False,
) -> AsyncIterator[list[LockInfo]]:
    """Yield the locks that match all filters, a page at a time."""
    # The cluster accepts one filter. Send the most selective, and apply the others here.
    by: dict[str, Any] = {"prefix": prefix}
    if session is not None:
        by = {"session": session}
    elif owner is not None:
        by = {"owner": owner}
    async for page in client.list_pages(**by, stale=stale):
        yield [i for i in page if i.resource.startswith(prefix) and owner in (None, i.owner)]


def _shown(name: str, value: Any) -> str:
    """Format a field for display."""
    if name == "ttl":
        return ttl_text(value)
    if name == "expires_in" and value is not None:
        return f"{value:g}s"
    return "-" if value is None else printable(str(value))


def ttl_text(ttl: float | None) -> str:
    """Format a TTL. A lock without one lasts as long as its session."""
    return "session" if ttl is None else f"{ttl:g}s"


def _utc(wall_s: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(wall_s))


def to_json(info: LockInfo) -> dict[str, Any]:
    """Return a lock's JSON form."""
    return {
        "resource": info.resource,
        "state": info.state.name.lower(),
        "owner": info.owner,
        "token": info.token,
        "ttl": info.ttl,
        "expires_in": info.expires_in,
        "since": _utc(info.since),
        "waiters": info.waiters,
        "session": info.session,
        "principal": info.principal,
        "address": info.address,
        "metadata": info.metadata,
    }


def table(found: list[LockInfo]) -> str:
    """Return the locks as aligned lines."""
    names = ["resource", "state", "owner", "token", "ttl", "waiters"]
    rows = [names]
    for info in found:
        ttl = ttl_text(info.ttl)
        token = str(info.token) if info.token else "-"
        name, owner = printable(info.resource), printable(info.owner)
        rows.append([name, info.state.name.lower(), owner, token, ttl, str(info.waiters)])
    widths = [max(len(row[i]) for row in rows) for i in range(len(names))]
    return "\n".join(
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in rows
    )
