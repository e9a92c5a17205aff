"""`raftlock force-release`: an administrator ends one lock, or all locks of a client or under a prefix."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import asdict, dataclass

import click

from raftlock.cli.commands.locks.by_token import report_held
from raftlock.cli.commands.locks.list_locks import Filter
from raftlock.cli.commands.locks.lock_json import to_json
from raftlock.cli.connect import asking, connect, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import EXIT_NOT_HELD, EXIT_USAGE, counted, emit, fail, printable, warn
from raftlock.cli.params import Text, Token, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.shards.option import shard_option
from raftlock.client import AsyncClient, Forbidden, LockInfo, arguments
from raftlock_wire.limits import LIST_PAGE_MAX
from raftlock_wire.messages import GrantState
from raftlock_wire.shards import shard_of

IN_FLIGHT_MAX = 512
"""Concurrent releases: enough to share each fsync, but too few to crowd out other clients."""
NAMED_HOLDERS_MAX = 5


@dataclass(slots=True)
class Counts:
    """The progress of a bulk release, in grants."""

    matched: int = 0
    ended: int = 0
    gone: int = 0
    """No longer held under the listed token. That includes a release that was repeated because its answer was lost."""
    several_names: int = 0
    """Those matched that have more than one name. All their names end, even any that do not match."""


class SeveralHolders(Exception):
    """A name has more than one holder, and the command does not say which is meant."""

    def __init__(self, count: int, oldest: Sequence[LockInfo]) -> None:
        super().__init__(count)
        self.count, self.oldest = count, oldest


def _not_empty(context: click.Context, param: click.Parameter, value: str | None) -> str | None:
    if value == "":
        raise click.BadParameter("it is empty: is a shell variable unset?", context, param)
    return value


@click.command(name="force-release")
@click.argument("name", required=False)
@click.option(
    "--token", type=Token(), metavar="TOKEN", help="Release NAME only if this token holds it."
)
@click.option("--all", "every", is_flag=True, help="Select all holders of NAME.")
@click.option("--owner", type=Text(), callback=_not_empty, help="Select all locks of this owner.")
@click.option(
    "--principal", type=Text(), callback=_not_empty, help="Select all locks of this principal."
)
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
@shard_option("Without NAME, select only locks on this shard.")
@json_option
@endpoints_option
def force_release(
    name: str | None,
    token: int | None,
    every: bool,
    owner: str | None,
    principal: str | None,
    prefix: str | None,
    dry_run: bool,
    reason: str | None,
    now: bool,
    shard: int | None,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Revoke locks that are held by someone else.

    By default, renewals are refused and the lock is freed when its lease expires, by which time the holder has
    stopped. With --now the lock is freed immediately, and the old holder may keep working until it finds out: that
    is safe only if it is known to be dead or its writes are fenced.

    Select locks by NAME, or by --owner, --principal and --prefix, all of which must match. A lock that changes hands
    after it was listed is left alone, and one that is acquired during the run may be missed. The first error stops
    the run, and it is safe to repeat.

    If NAME has several holders, choose one with --token, or give --all. A grant of several names ends as a whole,
    including its names that you did not select.

    \b
    Examples:
      raftlock force-release nightly --reason "host is gone, INC-4711"
      raftlock force-release partner-api --all --reason "key is revoked"
      raftlock force-release --owner importer --dry-run
      raftlock force-release --prefix import: --now --reason "leak"

    \b
    Exit codes:
      0   success
      2   NAME has several holders, and neither --token nor --all is given
      3   the lock is not held (or not by --token), or no lock matches
      69  the cluster is unreachable or has no leader
    """
    if (name is None) == (owner is None and principal is None and prefix is None):
        raise click.UsageError("give either NAME, or --owner, --principal and/or --prefix")
    if name is None and token is not None:
        raise click.UsageError(
            "--token can be used only with NAME, not with --owner, --principal or --prefix"
        )
    if name is not None and shard is not None:
        raise click.UsageError(
            "--shard can be used only with --owner, --principal or --prefix: NAME has its own"
        )
    if every and (name is None or token is not None):
        raise click.UsageError("--all can be used only with NAME, and not with --token")
    if reason is None and not dry_run:
        raise click.MissingParameter(param_hint="'--reason'", param_type="option")
    counts = Counts()

    async def matching(client: AsyncClient) -> AsyncIterator[list[LockInfo]]:
        if name is None:
            wanted = Filter(prefix=prefix or "", owner=owner, principal=principal)
            async for page in whole_names(wanted.pages(client)):
                yield page
        elif every or token is not None:
            holders = (await client.describe(name)).holders
            yield [info for info in holders if token in (None, info.token)]
        else:
            yield await _sole_holder(client, name)

    def selected(client: AsyncClient) -> AsyncIterator[list[LockInfo]]:
        return _each_grant_once(client, matching(client), counts)

    async def show() -> None:
        async with connect(endpoints, timeout, shard=shard) as client:
            async for page in selected(client):
                click.echo("".join(_line(info, as_json) for info in page), nl=False)

    async def end_all(reason: str, progress: Progress) -> None:
        arguments.reason(reason)
        async with connect(endpoints, timeout, shard=shard) as client:
            await release_all(client, selected(client), counts, progress, reason=reason, now=now)

    if dry_run or reason is None:
        with _refusing_to_choose():
            run(show())
    elif name is not None and not every:
        with _refusing_to_choose():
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
        warn(f"dry run: {counted(counts.matched, 'lock')} would be released{_several(counts)}")
    else:
        emit(as_json, {"status": "OK", **asdict(counts), "now": now}, _summary(counts, now))


def _line(info: LockInfo, as_json: bool) -> str:
    if as_json:
        return json.dumps(to_json(info)) + "\n"
    others = f"\tand {counted(info.names - 1, 'other name')}" if info.names > 1 else ""
    return f"{printable(info.resource)}\t{printable(info.owner)}\t{info.token}{others}\n"


def _several(counts: Counts) -> str:
    if not counts.several_names:
        return ""
    return f"; {counted(counts.several_names, 'grant')} of several names, each ended as a whole"


def _summary(counts: Counts, now: bool) -> str:
    locks = counted(counts.ended, "lock")
    done = (
        f"released {locks}; an old holder may keep working until it finds out"
        if now
        else f"{locks} can no longer be renewed; each is freed when its lease expires (--now frees them immediately)"
    )
    gone = f" ({counts.gone} more were already gone)" if counts.gone else ""
    return done + gone + _several(counts)


async def whole_names(pages: AsyncIterator[list[LockInfo]]) -> AsyncIterator[list[LockInfo]]:
    """Hold back the holders of a page's last name until all of them are listed.

    Otherwise the next page could list the waiters that their release has let in.
    """
    last: list[LockInfo] = []
    async for page in pages:
        if page:
            last += page
            cut = len(last)
            while cut and last[cut - 1].resource == page[-1].resource:
                cut -= 1
            yield last[:cut]
            del last[:cut]
    yield last


async def _each_grant_once(
    client: AsyncClient, pages: AsyncIterator[list[LockInfo]], counts: Counts
) -> AsyncIterator[list[LockInfo]]:
    """Count the grants, and yield one of several names only under the first that matches."""
    # Two shards may issue the same token.
    seen: set[tuple[int, int]] = set()
    shard_count = 0
    async for page in pages:
        if not shard_count and any(info.names > 1 for info in page):
            shard_count = len((await client.shards()).shards)
        grants = []
        for info in page:
            grant = shard_of(info.resource, shard_count), info.token
            if grant not in seen:
                grants.append(info)
            if info.names > 1:
                seen.add(grant)
        counts.matched += len(grants)
        counts.several_names = len(seen)
        yield grants


async def _sole_holder(client: AsyncClient, name: str) -> list[LockInfo]:
    """Return a name's holder, if it has one. Raise SeveralHolders."""
    found = await client.describe(name, entries_max=NAMED_HOLDERS_MAX)
    if len(found.holders) > 1:
        raise SeveralHolders(found.holder_count, found.holders[:NAMED_HOLDERS_MAX])
    return list(found.holders)


@contextlib.contextmanager
def _refusing_to_choose() -> Iterator[None]:
    try:
        yield
    except SeveralHolders as several:
        name = several.oldest[0].resource
        named = ", ".join(f"{info.owner!r} (token {info.token})" for info in several.oldest)
        more = ", …" if several.count > len(several.oldest) else ""
        why = f"{name!r} has {several.count} holders, so none was released: choose one with --token, or give --all. They are {named}{more}"
        fail(why, EXIT_USAGE, status="SEVERAL_HOLDERS", resource=name)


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
    async def main() -> tuple[int, int, bool]:
        arguments.reason(reason)
        async with connect(endpoints, timeout) as client:
            holders: Sequence[LockInfo] = ()
            if token is None:
                holders = await _sole_holder(client, name)
                if not holders:
                    return 0, 0, False
            else:
                # Only to tell of the grant's other names. Forcing a token needs no right to read.
                with contextlib.suppress(Forbidden):
                    holders = (await client.describe(name)).holders
            held = token or holders[0].token
            names = next((info.names for info in holders if info.token == held), 1)
            return held, names, await client.force_release(name, held, reason=reason, now=now)

    ended, names, done = run(main(), asking(timeout))
    others = f", with its {counted(names - 1, 'other name')}" if names > 1 else ""
    shown = f"{printable(name)} (token {ended}{others})"
    at_once = f"released {shown}; the old holder may keep working until it finds out"
    later = f"{shown} can no longer be renewed; it is freed when its lease expires"
    report_held(done, as_json, name, ended, at_once if now else later)
