"""The commands that change locks: acquire, renew, release, force-release."""

import asyncio
import errno
import math
import sys
from collections.abc import Callable
from datetime import timedelta
from typing import Any, NoReturn

import click

from raftlock.cli.asking import asking, connect, endpoints_option, run
from raftlock.cli.common import (
    EXIT_ERROR,
    EXIT_NOT_ACQUIRED,
    EXIT_NOT_HELD,
    EXIT_PIPE_CLOSED,
    EXIT_UNAVAILABLE,
    TTL,
    WAIT,
    Token,
    emit,
    fail,
    json_option,
    printable,
    warn,
)
from raftlock.cli.progress import Progress
from raftlock.cli.signals import unless_stopped
from raftlock.client import AcquireResult, AsyncClient, Lock, RaftlockError, Unavailable
from raftlock.client.acquiring import check_taken
from raftlock.client.owners import default_owner
from raftlock_wire.status import Status

LOOK_AFTER_S = 1.0
_OVERLOADS = {
    "queue": "the cluster is overloaded",
    "disk": "the leader's disk is full (see `raftlock status`)",
    "audit": "the audit log is full (see `raftlock status`)",
}


def new_name(context: click.Context, param: click.Parameter, name: str) -> str:
    """Refuse a name with the invisible traces of a Windows text file. It would not exclude the lock that it looks like."""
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
    """Return what was given as KEY=VALUE."""
    wrong = next((value for value in values if "=" not in value), None)
    if wrong is not None:
        raise click.BadParameter(f"{wrong!r} is not KEY=VALUE", context, param)
    pairs: dict[str, str] = {}
    for key, _, text in (value.partition("=") for value in values):
        if key in pairs:
            raise click.BadParameter(f"{key!r} is there twice", context, param)
        pairs[key] = text
    return pairs


def acquiring_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add what every acquire takes."""
    command = click.option(
        "--metadata",
        multiple=True,
        callback=_pairs,
        metavar="KEY=VALUE",
        help="Kept with the lock, for whoever looks who holds it; may be repeated.",
    )(command)
    command = click.option(
        "--owner",
        default=None,
        metavar="NAME",
        help="How people see the holder (default: user@host:pid).",
    )(command)
    command = click.option(
        "--wait",
        type=WAIT,
        default="0",
        show_default=True,
        help="How long to wait for the lock: 0 to 24h.",
    )(command)
    return click.option(
        "--ttl",
        type=TTL,
        default="10s",
        show_default=True,
        help="When the lock ends by itself if nothing renews it: 100ms to 24h.",
    )(command)


def token_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --token."""
    return click.option(
        "--token",
        type=Token(),
        metavar="TOKEN",
        required=True,
        help="The token that acquire printed.",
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
    """Acquire, and show a person who is in the way while it takes."""
    with Progress(f"waiting for {name!r}", of_s=wait or None) as progress:
        look = asyncio.create_task(_who_is_in_the_way(client, name, progress))
        try:
            return await client.try_acquire(
                name, ttl=ttl, wait=wait, metadata=metadata, renew=renew
            )
        finally:
            look.cancel()


async def _who_is_in_the_way(client: AsyncClient, name: str, progress: Progress) -> None:
    await asyncio.sleep(LOOK_AFTER_S)
    try:
        info = await client.get(name)
    except RaftlockError as error:
        progress.detail = str(error)
    else:
        if info is not None:
            progress.detail = f"held by {info.owner!r}, {info.waiters} waiting"


def refuse(name: str, result: AcquireResult, wait: float) -> NoReturn:
    """Say why a lock was not acquired, and exit. 75 means that somebody else has it: cron wrappers skip that silently."""
    if why := _why_unavailable(result):
        code, message = EXIT_UNAVAILABLE, f"{name!r} was not acquired: {why}"
    else:
        code, message = EXIT_NOT_ACQUIRED, f"{name!r} is held by somebody else"
        if result.holder_token:
            message = f"{name!r} is held by {result.holder!r} (token {result.holder_token})"
        if wait and result.status is Status.TIMEOUT:
            message += f"; waited {wait:g} s for it"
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
        return f"the cluster is in its wait after `raftlock recover`, and grants no lock for another {left}"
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
    """Acquire the lock NAME and print its token. The lock ends with its ttl unless it is renewed.

    \b
    Example: token=$(raftlock acquire deploy --ttl 5m) && ./deploy
             raftlock release deploy --token "$token"
    Exit codes: 0; 75 somebody else has it; 69 the cluster cannot grant now.
    """

    async def main() -> Lock | AcquireResult:
        async with connect(endpoints, timeout, owner or default_owner()) as client:
            # Nobody would have the token of a lock that is granted after this process has ended.
            return await unless_stopped(
                wait_for(client, name, ttl=ttl, wait=wait, metadata=metadata, renew=False)
            )

    result = run(main())
    if isinstance(result, AcquireResult):
        refuse(name, result, wait)
    token = result.token
    try:
        if sys.stdout is None:  # closed before this began
            raise OSError(errno.EBADF, "stdout is closed")
        emit(as_json, {"status": "OK", "resource": name, "token": token}, str(token))
    except OSError as error:
        # Nobody has the token, so nobody could release the lock before its ttl is over.
        why = error.strerror or str(error)
        released = run(_release(endpoints, timeout, name, token))
        ended = "it was released again" if released else "it is not held any more"
        warn(f"{name!r} was acquired, and its token cannot be written: {why}; {ended}")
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
    """Release the lock NAME that TOKEN holds.

    Use it for your own locks only: a program that still works under the lock does not stop at once. To end the lock of
    somebody else use `raftlock force-release`.

    \b
    Example: raftlock release deploy --token "$token"
    Exit codes: 0; 3 the token does not hold the lock.
    """

    held = run(_release(endpoints, timeout, name, token), asking(timeout))
    report_held(held, as_json, name, token, f"released {printable(name)}")


@click.command()
@click.argument("name")
@token_option
@json_option
@endpoints_option
def renew(name: str, token: int, as_json: bool, endpoints: str, timeout: float) -> None:
    """Renew the lock NAME that TOKEN holds: its ttl starts again.

    \b
    Example: raftlock renew deploy --token "$token"
    Exit codes: 0; 3 the token does not hold the lock, or it is being ended.
    """

    async def main() -> tuple[bool, bool]:
        async with connect(endpoints, timeout) as client:
            renewed = await client.renew_token(name, token)
            return renewed, renewed or await client.check(name, token)

    renewed, held = run(main(), asking(timeout))
    if held and not renewed:
        why = f"{name!r} cannot be renewed: an administrator lets it run out"
        fail(why, EXIT_NOT_HELD, status="ENDING", resource=name, token=token)
    report_held(renewed, as_json, name, token, f"renewed {printable(name)}")


def report_held(held: bool, as_json: bool, name: str, token: int, text: str) -> None:
    """Print that it was done, or that the token does not hold the lock, and end with that exit code."""
    if not held:
        why = f"{name!r} is not held under token {token}" if token else f"{name!r} is not held"
        fail(why, EXIT_NOT_HELD, status="NOT_HELD", resource=name, token=token or None)
    emit(as_json, {"status": "OK", "resource": name, "token": token}, text)
