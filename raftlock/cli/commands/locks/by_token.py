"""The commands that change one's own locks: `acquire`, `renew` and `release`."""

import errno
import sys
from collections.abc import Callable
from typing import Any

import click

from raftlock.cli.commands.locks.acquiring import claims_of, refuse, wait_for
from raftlock.cli.connect import asking, connect, run
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.lock_flags import acquiring_options, claim_options, new_name
from raftlock.cli.output import (
    EXIT_ERROR,
    EXIT_NOT_HELD,
    EXIT_PIPE_CLOSED,
    emit,
    fail,
    printable,
    warn,
)
from raftlock.cli.params import Token, json_option
from raftlock.cli.signals import unless_stopped
from raftlock.client import AcquireResult, Lock
from raftlock.client.owners import default_owner


def token_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --token."""
    return click.option(
        "--token",
        type=Token(),
        metavar="TOKEN",
        required=True,
        help="The fencing token that `raftlock acquire` printed.",
    )(command)


@click.command()
@click.argument("name", callback=new_name)
@claim_options
@acquiring_options
@json_option
@endpoints_option
def acquire(
    name: str,
    shared: bool,
    limit: int | None,
    weight: int | None,
    others: tuple[str, ...],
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

    With --and, all names have one token, and any of them renews or releases them all.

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
    claims = claims_of(name, others, shared=shared, limit=limit, weight=weight)

    async def main() -> Lock | AcquireResult:
        async with connect(endpoints, timeout, owner or default_owner()) as client:
            # Cancel on a signal: nobody would learn the token of a lock granted after this exits.
            return await unless_stopped(
                wait_for(client, claims, ttl=ttl, wait=wait, metadata=metadata, renew=False)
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
