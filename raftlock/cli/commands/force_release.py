"""`raftlock force-release`: an administrator ends one lock, or all locks of an owner or under a prefix."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from dataclasses import asdict, dataclass

import click

from raftlock.cli.commands.inspect import matching_pages, to_json
from raftlock.cli.commands.locks import report_held
from raftlock.cli.connect import asking, connect, endpoints_option, run
from raftlock.cli.output import EXIT_NOT_HELD, counted, emit, fail, printable, warn
from raftlock.cli.params import Text, Token, json_option
from raftlock.cli.progress import Progress
from raftlock.client import AsyncClient, LockInfo, arguments
from raftlock_wire.limits import LIST_PAGE_MAX
from raftlock_wire.messages import GrantState

IN_FLIGHT_MAX = 512
"""Concurrent releases: enough to share each fsync, but too few to crowd out other clients."""


@dataclass(slots=True)
class Counts:
    """The progress of a bulk release."""

    matched: int = 0
    ended: int = 0
    gone: int = 0
    """No longer held under the listed token. That includes a release that was repeated because its answer was lost."""


def _not_empty(context: click.Context, param: click.Parameter, value: str | None) -> str | None:
    if value == "":
        raise click.BadParameter("it is empty: is a shell variable unset?", context, param)
    return value


@click.command(name="force-release")
@click.argument("name", required=False)
@click.option(
    "--token", type=Token(), metavar="TOKEN", help="Release NAME only if this token holds it."
)
@click.option("--owner", type=Text(), callback=_not_empty, help="Select all locks of this owner.")
@click.option(
    "--prefix",
    type=Text(),
    callback=_not_empty,
    help="Select all locks whose names start with this.",
)
@click.option(
    "--dry-run", is_flag=True, help="Only list the selected locks: name, owner and token."
)
@click.option(
    "--reason",
    help="Why you are doing this; recorded in the audit log. Required except with --dry-run.",
)
@click.option(
    "--now", is_flag=True, help="Free the lock immediately instead of when its lease expires."
)
@json_option
@endpoints_option
def force_release(
    name: str | None,
    token: int | None,
    owner: str | None,
    prefix: str | None,
    dry_run: bool,
    reason: str | None,
    now: bool,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Revoke locks that are held by someone else.

    By default, renewals are refused and the lock is freed when its lease expires, by which time the holder has
    stopped. With --now the lock is freed immediately, and the old holder may keep working until it finds out: that
    is safe only if it is known to be dead or its writes are fenced.

    Select locks by NAME, or by --owner and --prefix; with both, a lock must match both. A lock that changes hands
    after it was listed is left alone, and one that is acquired during the run may be missed. The first error stops
    the run, and it is safe to repeat.

    \b
    Examples:
      raftlock force-release nightly --reason "host is gone, INC-4711"
      raftlock force-release --owner importer --dry-run
      raftlock force-release --prefix import: --now --reason "leak"

    \b
    Exit codes:
      0   success
      3   the lock is not held (or not by --token), or no lock matches
      69  the cluster is unreachable or has no leader
    """
    if (name is None) == (owner is None and prefix is None):
        raise click.UsageError("give either NAME, or --owner and/or --prefix")
    if name is None and token is not None:
        raise click.UsageError("--token can be used only with NAME, not with --owner or --prefix")
    if reason is None and not dry_run:
        raise click.MissingParameter(param_hint="'--reason'", param_type="option")
    counts = Counts()

    async def selected(client: AsyncClient) -> AsyncIterator[list[LockInfo]]:
        if name is None:
            async for page in matching_pages(client, prefix=prefix or "", owner=owner):
                yield page
        elif (info := await client.get(name)) is not None and token in (None, info.token):
            yield [info]

    async def show() -> None:
        async with connect(endpoints, timeout) as client:
            async for page in selected(client):
                counts.matched += len(page)
                click.echo("".join(_line(info, as_json) for info in page), nl=False)

    async def end_all(reason: str, progress: Progress) -> None:
        arguments.reason(reason)
        async with connect(endpoints, timeout) as client:
            await release_all(client, selected(client), counts, progress, reason=reason, now=now)

    if dry_run or reason is None:
        run(show())
    elif name is not None:
        _end_one(name, token, reason, now, as_json, endpoints, timeout)
        return
    else:
        progress = Progress("releasing locks")
        try:
            run(end_all(reason, progress), progress)
        except SystemExit:
            if counts.matched:
                warn(
                    f"stopped after force-releasing at least {counted(counts.ended, 'lock')}: run the command again for the rest"
                )
            raise
    if not counts.matched:
        fail("no lock matches", EXIT_NOT_HELD, status="NOT_HELD")
    if dry_run:
        warn(f"dry run: {counted(counts.matched, 'lock')} would be released")
    else:
        emit(as_json, {"status": "OK", **asdict(counts), "now": now}, _summary(counts, now))


def _line(info: LockInfo, as_json: bool) -> str:
    if as_json:
        return json.dumps(to_json(info)) + "\n"
    return f"{printable(info.resource)}\t{printable(info.owner)}\t{info.token}\n"


def _summary(counts: Counts, now: bool) -> str:
    locks = counted(counts.ended, "lock")
    done = (
        f"released {locks}; an old holder may keep working until it finds out"
        if now
        else f"{locks} can no longer be renewed; each is freed when its lease expires (--now frees them immediately)"
    )
    return done + (f" ({counts.gone} more were already gone)" if counts.gone else "")


async def release_all(
    client: AsyncClient,
    pages: AsyncIterator[list[LockInfo]],
    counts: Counts,
    progress: Progress,
    *,
    reason: str,
    now: bool,
) -> None:
    """End the listed locks while the next page is read, holding about two pages at a time. Stop at the first error."""
    queue: asyncio.Queue[LockInfo] = asyncio.Queue(LIST_PAGE_MAX)

    async def release() -> None:
        with contextlib.suppress(asyncio.QueueShutDown):
            while True:
                info = await queue.get()
                marked = info.state is GrantState.ENDING and not now
                if marked or await client.force_release(
                    info.resource, info.token, reason=reason, now=now
                ):
                    counts.ended += 1
                else:
                    counts.gone += 1

    try:
        async with asyncio.TaskGroup() as workers:
            for _ in range(IN_FLIGHT_MAX):
                workers.create_task(release())
            async for page in pages:
                counts.matched += len(page)
                progress.detail = f"{counts.ended:,} so far"
                for info in page:
                    await queue.put(info)
            queue.shutdown()
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None


def _end_one(
    name: str,
    token: int | None,
    reason: str,
    now: bool,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    async def main() -> tuple[int, bool]:
        arguments.reason(reason)
        async with connect(endpoints, timeout) as client:
            held = token
            if held is None:
                info = await client.get(name)
                if info is None:
                    return 0, False
                held = info.token
            return held, await client.force_release(name, held, reason=reason, now=now)

    ended, done = run(main(), asking(timeout))
    shown = printable(name)
    at_once = (
        f"released {shown} (token {ended}); the old holder may keep working until it finds out"
    )
    later = f"{shown} (token {ended}) can no longer be renewed; it is freed when its lease expires"
    report_held(done, as_json, name, ended, at_once if now else later)
