"""The commands that only look: check, get, list."""

import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator
from typing import Any

import click

from raftlock.cli.asking import asking, connect, endpoints_option, run
from raftlock.cli.common import EXIT_NOT_HELD, Whole, emit, fail, json_option, printable, warn
from raftlock.cli.locks import token_option
from raftlock.client import AsyncClient, LockInfo, OutcomeUnknown, Unavailable, arguments

WATCH_EVERY_S = 1.0


@click.command()
@click.argument("name")
@token_option
@json_option
@endpoints_option
def check(name: str, token: int, as_json: bool, endpoints: str, timeout: float) -> None:
    """Say whether TOKEN is the current grant of the lock NAME.

    This does not replace comparing tokens where you write: the answer may be out of date when it arrives.

    \b
    Example: raftlock check order:123 --token 1795488139707412
    Exit codes: 0 it is; 3 it is not.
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
    "--stale", is_flag=True, help="Ask any node, not the leader. The answer may be a little old."
)
@json_option
@endpoints_option
def get(name: str, stale: bool, as_json: bool, endpoints: str, timeout: float) -> None:
    """Show who holds the lock NAME.

    \b
    Example: raftlock get nightly
    Exit codes: 0; 3 nobody holds it.
    """

    async def main() -> LockInfo | None:
        async with connect(endpoints, timeout) as client:
            return await client.get(name, stale=stale)

    info = run(main(), asking(timeout))
    if info is None:
        fail(f"{name!r} is not held", EXIT_NOT_HELD, status="NOT_HELD", resource=name, token=None)
    values = as_values(info)
    width = max(map(len, values))
    emit(
        as_json,
        {"status": "OK", **values},
        "\n".join(f"{k + ':':<{width + 1}} {_shown(k, v)}" for k, v in values.items()),
    )


@click.command(name="list")
@click.option("--prefix", default="", help="Only names that begin with this.")
@click.option("--owner", default=None, help="Only locks of this owner.")
@click.option(
    "--session", type=Whole(1), default=None, help="Only locks of the session with this id."
)
@click.option(
    "--stale", is_flag=True, help="Ask any node, not the leader. The answer may be a little old."
)
@click.option("--watch", is_flag=True, help="Look again every second, until Ctrl-C.")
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
    """List locks in the order of their names.

    With several filters, only locks that match all of them. --session also shows offers and waiting acquires. --json prints
    one object a line; with --watch too, one line each time it looks. A long list is read in pages, and locks may change
    between two pages.

    \b
    Example: raftlock list --prefix order: --watch
    Exit codes: 0; 69 no node answers (--watch goes on trying).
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
                        click.echo("".join(f"{json.dumps(as_values(i))}\n" for i in page), nl=False)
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
            click.echo(json.dumps({"time": _utc(time.time()), "locks": [*map(as_values, found)]}))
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
    # The cluster applies one filter. It gets the one that likely leaves least, and the others are applied here.
    by: dict[str, Any] = {"prefix": prefix}
    if session is not None:
        by = {"session": session}
    elif owner is not None:
        by = {"owner": owner}
    async for page in client.list_pages(**by, stale=stale):
        yield [i for i in page if i.resource.startswith(prefix) and owner in (None, i.owner)]


def _shown(name: str, value: Any) -> str:
    """Return a field for people: times have their unit."""
    if name == "ttl":
        return ttl_text(value)
    if name == "expires_in" and value is not None:
        return f"{value:g}s"
    return "-" if value is None else printable(str(value))


def ttl_text(ttl: float | None) -> str:
    """Return a ttl for people; a lock without one lives in its session."""
    return "session" if ttl is None else f"{ttl:g}s"


def _utc(wall_s: float) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(wall_s))


def as_values(info: LockInfo) -> dict[str, Any]:
    """Return what is shown of a lock, in plain values."""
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
