"""The commands that change one's own locks: `acquire`, `renew` and `release`."""

import asyncio
import errno
import math
import sys
from collections.abc import Callable
from datetime import timedelta
from typing import Any, NoReturn

import click

from raftlock.cli.connect import asking, connect, endpoints_option, run
from raftlock.cli.output import (
    EXIT_ERROR,
    EXIT_NOT_ACQUIRED,
    EXIT_NOT_HELD,
    EXIT_PIPE_CLOSED,
    EXIT_UNAVAILABLE,
    emit,
    fail,
    printable,
    warn,
)
from raftlock.cli.params import TTL, WAIT, Token, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.signals import unless_stopped
from raftlock.client import AcquireResult, AsyncClient, Lock, RaftlockError, Unavailable
from raftlock.client.core.acquire import check_taken
from raftlock.client.owners import default_owner
from raftlock_wire.status import Status

SHOW_HOLDER_AFTER_S = 1.0
_OVERLOADS = {
    "queue": "the cluster is overloaded",
    "disk": "the leader's disk is full (see `raftlock status`)",
    "audit": "the audit log is full (see `raftlock status`)",
}


def new_name(context: click.Context, param: click.Parameter, name: str) -> str:
    """Reject a name with a stray CR or BOM, which would not exclude the lock that it looks like."""
    if name.endswith(("\r", "\r\n")):
        problem = "ends with a carriage return: convert the file it came from to Unix line endings"
    elif name.startswith("\ufeff"):
        problem = "begins with a byte order mark: save the file it came from without one"
    else:
        return name
    raise click.BadParameter(f"{name!r} {problem}", context, param)


def _pairs(
    context: click.Context, param: click.Parameter, values: tuple[str, ...]
) -> dict[str, str]:
    """Parse KEY=VALUE arguments."""
    wrong = next((value for value in values if "=" not in value), None)
    if wrong is not None:
        raise click.BadParameter(f"{wrong!r} is not KEY=VALUE", context, param)
    pairs: dict[str, str] = {}
    for key, _, text in (value.partition("=") for value in values):
        if key in pairs:
            raise click.BadParameter(f"{key!r} is given twice", context, param)
        pairs[key] = text
    return pairs


def acquiring_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that `acquire` and `lock` share."""
    command = click.option(
        "--metadata",
        multiple=True,
        callback=_pairs,
        metavar="KEY=VALUE",
        help="Metadata to store with the lock, shown by `raftlock get`. May be repeated.",
    )(command)
    command = click.option(
        "--owner",
        default=None,
        metavar="LABEL",
        help="Label that identifies the holder to others.  [default: user@host:pid]",
    )(command)
    command = click.option(
        "--wait",
        type=WAIT,
        default="0",
        show_default=True,
        help="How long to wait if the lock is held, up to 24h; 0 fails immediately.",
    )(command)
    return click.option(
        "--ttl",
        type=TTL,
        default="10s",
        show_default=True,
        help="Lease duration, from 100ms to 24h. The lock expires unless it is renewed within this time.",
    )(command)


def token_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --token."""
    return click.option(
        "--token",
        type=Token(),
        metavar="TOKEN",
        required=True,
        help="The fencing token that `raftlock acquire` printed.",
    )(command)


async def wait_for(
    client: AsyncClient,
    name: str,
    *,
    ttl: float,
    wait: float,
    metadata: dict[str, str],
    renew: bool = True,
) -> Lock | AcquireResult:
    """Acquire a lock, showing its current holder while waiting."""
    with Progress(f"waiting for {name!r}", of_s=wait or None) as progress:
        show_holder = asyncio.create_task(_show_holder(client, name, progress))
        try:
            return await client.try_acquire(
                name, ttl=ttl, wait=wait, metadata=metadata, renew=renew
            )
        finally:
            show_holder.cancel()


async def _show_holder(client: AsyncClient, name: str, progress: Progress) -> None:
    await asyncio.sleep(SHOW_HOLDER_AFTER_S)
    try:
        info = await client.get(name)
    except RaftlockError as error:
        progress.detail = str(error)
    else:
        if info is not None:
            progress.detail = f"held by {info.owner!r}, {info.waiters} waiting"


def refuse(name: str, result: AcquireResult, wait: float) -> NoReturn:
    """Report why a lock was not acquired, and exit.

    Exit code 75 is reserved for "held by someone else", which cron wrappers skip silently.
    """
    if why := _why_unavailable(result):
        code, message = EXIT_UNAVAILABLE, f"{name!r} was not acquired: {why}"
    else:
        code, message = EXIT_NOT_ACQUIRED, f"{name!r} is held by someone else"
        if result.holder_token:
            message = f"{name!r} is held by {result.holder!r} (token {result.holder_token})"
        if wait and result.status is Status.TIMEOUT:
            message += f"; gave up after waiting {wait:g} s"
    fail(
        message,
        code,
        status="UNAVAILABLE" if why else result.status.name,
        resource=name,
        token=None,
        holder=result.holder,
        holder_token=result.holder_token or None,
    )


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


@click.command()
@click.argument("name", callback=new_name)
@acquiring_options
@json_option
@endpoints_option
def acquire(
    name: str,
    ttl: float,
    wait: float,
    owner: str | None,
    metadata: dict[str, str],
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Acquire a lock and print its fencing token.

    The lock NAME stays held after this command exits, until you release it or its TTL expires. Nothing renews it
    for you: call `raftlock renew`, or use `raftlock lock`, which renews automatically and stops the work if the
    lock is lost.

    If the token cannot be written to stdout, the lock is released again.

    \b
    Example:
      token=$(raftlock acquire deploy --ttl 5m) && ./deploy
      raftlock release deploy --token "$token"

    \b
    Exit codes:
      0   acquired
      69  the cluster is unreachable, has no leader or cannot grant locks
      75  the lock is held by someone else
    """

    async def main() -> Lock | AcquireResult:
        async with connect(endpoints, timeout, owner or default_owner()) as client:
            # Cancel on a signal: nobody would learn the token of a lock granted after this exits.
            return await unless_stopped(
                wait_for(client, name, ttl=ttl, wait=wait, metadata=metadata, renew=False)
            )

    result = run(main())
    if isinstance(result, AcquireResult):
        refuse(name, result, wait)
    token = result.token
    try:
        if sys.stdout is None:  # closed by the parent process
            raise OSError(errno.EBADF, "stdout is closed")
        emit(as_json, {"status": "OK", "resource": name, "token": token}, str(token))
    except OSError as error:
        # Without the token, nobody could release the lock before its TTL expires.
        why = error.strerror or str(error)
        released = run(_release(endpoints, timeout, name, token))
        ended = "it was released again" if released else "it is no longer held"
        warn(f"{name!r} was acquired, but its token could not be written: {why}; {ended}")
        sys.exit(EXIT_PIPE_CLOSED if error.errno == errno.EPIPE else EXIT_ERROR)


async def _release(endpoints: str, timeout_s: float, name: str, token: int) -> bool:
    async with connect(endpoints, timeout_s) as client:
        return await client.release_token(name, token)


@click.command()
@click.argument("name")
@token_option
@json_option
@endpoints_option
def release(name: str, token: int, as_json: bool, endpoints: str, timeout: float) -> None:
    """Release a lock by name and token.

    Use this only for your own locks: the lock is freed immediately, even if a program is still working under it.
    For someone else's lock, use `raftlock force-release`.

    \b
    Example:
      raftlock release deploy --token "$token"

    \b
    Exit codes:
      0   released
      3   the token does not hold the lock
      69  the cluster is unreachable or has no leader
    """

    held = run(_release(endpoints, timeout, name, token), asking(timeout))
    report_held(held, as_json, name, token, f"released {printable(name)}")


@click.command()
@click.argument("name")
@token_option
@json_option
@endpoints_option
def renew(name: str, token: int, as_json: bool, endpoints: str, timeout: float) -> None:
    """Renew a lock's lease by name and token.

    The lease restarts with the TTL that the lock was acquired with.

    \b
    Example:
      raftlock renew deploy --token "$token"

    \b
    Exit codes:
      0   renewed
      3   the token does not hold the lock, or the lock was force-released
      69  the cluster is unreachable or has no leader
    """

    async def main() -> tuple[bool, bool]:
        async with connect(endpoints, timeout) as client:
            renewed = await client.renew_token(name, token)
            return renewed, renewed or await client.check(name, token)

    renewed, held = run(main(), asking(timeout))
    if held and not renewed:
        why = f"{name!r} cannot be renewed: it was force-released, and is freed when its lease expires"
        fail(why, EXIT_NOT_HELD, status="ENDING", resource=name, token=token)
    report_held(renewed, as_json, name, token, f"renewed {printable(name)}")


def report_held(held: bool, as_json: bool, name: str, token: int, text: str) -> None:
    """Print `text` on success, or exit with EXIT_NOT_HELD."""
    if not held:
        why = f"{name!r} is not held under token {token}" if token else f"{name!r} is not held"
        fail(why, EXIT_NOT_HELD, status="NOT_HELD", resource=name, token=token or None)
    emit(as_json, {"status": "OK", "resource": name, "token": token}, text)
