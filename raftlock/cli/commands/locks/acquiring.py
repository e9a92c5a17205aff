"""What the commands that acquire a lock share: their claims, the wait, and saying why it failed."""

import asyncio
import json
import math
import sys
from collections.abc import Sequence
from datetime import timedelta
from typing import Any, NoReturn

import click

from raftlock.cli.output import EXIT_NOT_ACQUIRED, EXIT_UNAVAILABLE, fail
from raftlock.cli.progress import Progress
from raftlock.client import AcquireResult, AsyncClient, Claim, Lock, RaftlockError, Unavailable
from raftlock.client.core.results import check_taken
from raftlock_wire.limits import CLAIMS_MAX
from raftlock_wire.status import Status

SHOW_HOLDER_AFTER_S = 1.0
_OVERLOADS = {
    "queue": "the cluster is overloaded",
    "disk": "the leader's disk is full (see `raftlock status`)",
    "shards": "its shard has not joined the set (see `raftlock status`)",
    "audit": "the audit log is full (see `raftlock status`)",
}


def claims_of(
    name: str,
    others: Sequence[str] = (),
    *,
    shared: bool = False,
    limit: int | None = None,
    weight: int | None = None,
) -> list[Claim]:
    """Return the claims that the options ask for. Raise UsageError naming the flag."""
    names = [name, *others]
    if shared and limit is not None:
        raise click.UsageError(
            "--shared and --limit exclude each other: a shared lock has no limit"
        )
    if weight is not None and limit is None:
        raise click.UsageError("--weight needs --limit")
    if weight is not None and limit is not None and weight > limit:
        raise click.UsageError(f"--weight: {weight} is not from 1 to {limit}, the --limit")
    if len(names) > CLAIMS_MAX:
        raise click.UsageError(f"--and: {len(names)} names in all, but must be 1 to {CLAIMS_MAX}")
    if twice := [each for each in names if names.count(each) > 1]:
        raise click.UsageError(f"--and: {twice[0]!r} is named twice, but names must be distinct")
    try:
        return [Claim(each, shared=shared, limit=limit, weight=weight or 1) for each in names]
    except ValueError as error:
        raise click.UsageError(str(error)) from error


def named(names: Sequence[str]) -> str:
    """Return an acquire's names for a message."""
    more = len(names) - 1
    if more > 1:
        return f"{names[0]!r} and {more} other names"
    return " and ".join(map(repr, names))


async def wait_for(
    client: AsyncClient,
    claims: str | Sequence[Claim],
    *,
    ttl: float,
    wait: float,
    metadata: dict[str, str],
    renew: bool = True,
    min_hold: float = 0.0,
    quiet: bool = False,
) -> Lock | AcquireResult:
    """Acquire a lock, showing its current holder while waiting unless `quiet`."""
    acquiring = client.try_acquire(
        claims, ttl=ttl, wait=wait, metadata=metadata, renew=renew, min_hold=min_hold
    )
    if quiet:
        return await acquiring
    names = [claims] if isinstance(claims, str) else [claim.resource for claim in claims]
    of_s = wait if 0 < wait < math.inf else None
    with Progress(f"waiting for {named(names)}", of_s=of_s) as progress:
        show_holder = asyncio.create_task(_show_holder(client, names, progress))
        try:
            return await acquiring
        finally:
            show_holder.cancel()


async def _show_holder(client: AsyncClient, names: Sequence[str], progress: Progress) -> None:
    await asyncio.sleep(SHOW_HOLDER_AFTER_S)
    try:
        for name in names:
            found = await client.describe(name, entries_max=1)
            if found.holders:
                which = f"{name!r} is " if len(names) > 1 else ""
                others = f" and {found.holder_count - 1} more" if found.holder_count > 1 else ""
                by = f"{found.holders[0].owner!r}{others}"
                progress.detail = f"{which}held by {by}, {found.waiters} waiting"
                return
    except RaftlockError as error:
        progress.detail = str(error)


def refuse(
    name: str,
    result: AcquireResult,
    wait: float,
    *,
    busy_code: int = EXIT_NOT_ACQUIRED,
    quiet: bool = False,
) -> NoReturn:
    """Report why a lock was not acquired, and exit.

    Exit code 75 is reserved for "held by someone else", which cron wrappers skip silently. Only
    that case has `busy_code`, and is silenced by `quiet`.
    """
    name = result.resource or name
    if why := _why_unavailable(result):
        code, message = EXIT_UNAVAILABLE, f"{name!r} was not acquired: {why}"
    else:
        code, message = busy_code, f"{name!r} is held by someone else"
        if result.holder_token:
            message = f"{name!r} is held by {result.holder!r} (token {result.holder_token})"
        elif result.status is Status.HELD:
            message = f"{name!r} is kept for an earlier acquire that is waiting for it"
        if wait and result.status is Status.TIMEOUT:
            message += f"; gave up after waiting {wait:g} s"
    values: dict[str, Any] = {
        "status": "UNAVAILABLE" if why else result.status.name,
        "resource": name,
        "token": None,
        "holder": result.holder,
        "holder_token": result.holder_token or None,
    }
    if why or not quiet:
        fail(message, code, **values)
    if click.get_current_context().params.get("as_json"):
        click.echo(json.dumps({"error": message, **values}))
    sys.exit(code)


def _why_unavailable(result: AcquireResult) -> str:
    """Return why the cluster granted nothing, or "" if the reason is another holder."""
    if result.overloaded == "restore":
        # Whatever holder the table shows is from before the recovery.
        left = timedelta(seconds=math.ceil(result.retry_after))
        return f"the cluster is waiting for old leases to expire after `raftlock recover`, and grants no locks for another {left}"
    try:
        check_taken(result)
    except Unavailable as error:
        return _OVERLOADS.get(result.overloaded, str(error))
    return ""
