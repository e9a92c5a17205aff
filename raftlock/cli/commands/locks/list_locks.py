"""`raftlock list`: the locks that match some filters, once or whenever they change."""

import asyncio
import gc
import json
import sys
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import partial
from itertools import batched
from typing import Any

import click

from raftlock.cli.commands.locks.inspect import stale_option
from raftlock.cli.commands.locks.lock_json import to_json, utc
from raftlock.cli.commands.locks.lock_views import Table, table
from raftlock.cli.connect import asking, connect, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.following import check_stdout
from raftlock.cli.output import counted, warn
from raftlock.cli.params import Integer, json_option
from raftlock.cli.shards.option import shard_option, the_one
from raftlock.client import (
    AsyncClient,
    LockInfo,
    OutcomeUnknown,
    RaftlockError,
    Unavailable,
    Watch,
    arguments,
)
from raftlock_wire.watching import Kind

REFRESH_S = 1.0
"""The least interval between two reads of --watch."""
LINES_PER_WRITE = 200
"""A whole page of JSON is slower to write: each copy of it would get fresh pages of memory."""
GC_THRESHOLD = 50_000
"""More objects than a few pages have, so that pages are freed without ever being traversed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Filter:
    """What a listed lock must match."""

    prefix: str = ""
    owner: str | None = None
    principal: str | None = None
    session: int | None = None
    waiting: bool = False
    stale: bool = False

    @property
    def can_be_watched(self) -> bool:
        """Whether a watch of the prefix tells when the list changes, at a fair cost.

        Watches do not report waiters. For an owner or a principal alone, one would fetch the whole table.
        """
        has_waiters = self.waiting or self.session is not None
        return not has_waiters and (
            (self.owner is None and self.principal is None) or self.prefix != ""
        )

    async def pages(self, client: AsyncClient) -> AsyncIterator[list[LockInfo]]:
        """Yield the matching locks, a page at a time."""
        # The cluster accepts one filter. Send the most selective, and apply the others here.
        by: dict[str, Any] = {"prefix": self.prefix}
        if self.session is not None:
            by = {"session": self.session}
        elif self.owner is not None:
            by = {"owner": self.owner, "waiting": self.waiting}
        elif self.principal is not None:
            by = {"principal": self.principal, "waiting": self.waiting}
        async for page in client.list_pages(**by, stale=self.stale):
            yield page if "prefix" in by else [info for info in page if self._matches(info)]

    async def read(self, client: AsyncClient, timeout_s: float) -> list[LockInfo]:
        """Return all matching locks, with a progress line if that is slow."""
        with asking(timeout_s):
            return [info async for page in self.pages(client) for info in page]

    def _matches(self, info: LockInfo) -> bool:
        return (
            info.resource.startswith(self.prefix)
            and self.owner in (None, info.owner)
            and self.principal in (None, info.principal)
            and not (self.waiting and info.token)
        )


@click.command(name="list")
@click.option("--prefix", default="", help="Only locks whose names start with this.")
@click.option("--owner", default=None, help="Only locks of this owner.")
@click.option("--principal", default=None, help="Only locks of this principal.")
@click.option(
    "--session",
    type=Integer(1),
    metavar="ID",
    default=None,
    help="Only this session's locks, including those it is waiting for.",
)
@click.option(
    "--waiting", is_flag=True, help="List what --owner, --principal or --session waits for."
)
@shard_option("Only locks on this shard. On a set, --session needs it.")
@stale_option
@click.option("--watch", is_flag=True, help="Refresh whenever a lock changes, until Ctrl-C.")
@json_option
@endpoints_option
def list_locks(
    prefix: str,
    owner: str | None,
    principal: str | None,
    session: int | None,
    waiting: bool,
    shard: int | None,
    stale: bool,
    watch: bool,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """List locks, sorted by name.

    There is one line for each holder of each name. A lock must match every filter that you give. Long lists are
    read in pages, so they are not a consistent snapshot. --json prints one lock per line or, with --watch, one line
    per refresh. If the list breaks off midway, the last line is an error object and the exit code is not 0. On a
    set it covers all shards, and fails if one that it needs is down.

    --watch refreshes at most once a second. Joining a queue changes no lock, so the number of waiters is that of
    the last refresh. With --waiting, --session, or another filter without --prefix, the list is read every second.

    \b
    Examples:
      raftlock list --prefix order: --watch
      raftlock list --owner importer --json
      raftlock list --owner importer --waiting

    \b
    Exit codes:
      0   success, even if no lock matches
      69  the cluster is unreachable or has no leader (--watch keeps trying)
    """
    try:
        arguments.utf8("--prefix", prefix)
        arguments.utf8("--owner", owner or "")
        arguments.utf8("--principal", principal or "")
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    if waiting and owner is None and principal is None and session is None:
        raise click.UsageError(
            "--waiting needs --owner, --principal or --session; `raftlock get NAME` shows the queue of a name"
        )
    wanted = Filter(
        prefix=prefix,
        owner=owner,
        principal=principal,
        session=session,
        waiting=waiting,
        stale=stale,
    )
    click.get_current_context().call_on_close(partial(gc.set_threshold, *gc.get_threshold()))
    gc.set_threshold(GC_THRESHOLD)

    async def main() -> None:
        async with connect(endpoints, timeout, shard=shard) as client:
            if session is not None:
                # Each shard numbers its own sessions.
                the_one(shard, len((await client.shards()).shards))
            if watch:
                await _keep_showing(client, wanted, as_json, timeout)
            elif as_json:
                await _print_json(wanted.pages(client))
            else:
                await _print_table(wanted.pages(client), timeout)

    run(main())


async def _print_json(pages: AsyncIterator[list[LockInfo]]) -> None:
    """Print each page as it arrives."""
    count = 0
    try:
        async for page in pages:
            for some in batched(page, LINES_PER_WRITE, strict=False):
                text = "\n".join([json.dumps(to_json(info)) for info in some])
                click.echo(text, color=True)  # no colours to search for and strip
            count += len(page)
    except RaftlockError:
        if count:
            warn(f"the list is incomplete: it broke off after {counted(count, 'lock')}")
        raise


async def _print_table(pages: AsyncIterator[list[LockInfo]], timeout_s: float) -> None:
    """Print nothing until all pages have arrived."""
    rows = Table()
    with asking(timeout_s):
        async for page in pages:
            rows.add(page)
    for lines in rows.pages():
        click.echo("\n".join(lines))


class _Trigger:
    """Says when the list must be read again. A change lacks some columns, such as the TTL."""

    def __init__(self, client: AsyncClient, wanted: Filter) -> None:
        self.reads_due = 1
        self._watch: Watch | None = None
        self._task: asyncio.Task[None] | None = None
        if wanted.can_be_watched:
            self._task = asyncio.create_task(self._listen(client, wanted))

    @property
    def is_due(self) -> bool:
        """Whether a lock has changed, or no watch would tell, as on a cluster without a leader."""
        return self.reads_due > 0 or self._watch is None or not self._watch.connected

    async def _listen(self, client: AsyncClient, wanted: Filter) -> None:
        while True:
            try:
                self._watch = client.watch(prefix=wanted.prefix)
                async for change in self._watch:
                    if change.kind == Kind.SYNCED or wanted.owner in (None, change.owner):
                        # A stale read can come from a node that is behind that of the watch.
                        self.reads_due = 2 if wanted.stale else 1
            except Unavailable:
                continue
            except RaftlockError, ValueError:
                # The list reports what is wrong, unless it needs fewer rights than the watch.
                pass
            return


async def _keep_showing(
    client: AsyncClient, wanted: Filter, as_json: bool, timeout_s: float
) -> None:
    trigger = _Trigger(client, wanted)
    on_screen = not as_json and sys.stdout.isatty()
    found: list[LockInfo] = []
    while True:
        show = on_screen  # The ages grow even while nothing changes.
        if trigger.is_due:
            trigger.reads_due = max(0, trigger.reads_due - 1)
            try:
                found, show = await wanted.read(client, timeout_s), True
            except (Unavailable, OutcomeUnknown) as error:
                trigger.reads_due, show = 1, False
                warn(str(error))
        if show and as_json:
            click.echo(json.dumps({"time": utc(time.time()), "locks": [*map(to_json, found)]}))
        elif show:
            if on_screen:
                click.clear()
            click.echo("\n".join(table(found)))
        await asyncio.sleep(REFRESH_S)
        check_stdout()
