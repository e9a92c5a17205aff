"""Creates a client from the connection options, and maps its errors to messages and exit codes."""

import asyncio
import contextlib
import sys
from collections.abc import Coroutine
from typing import Any

import click

from raftlock.cli.connection_flags import given
from raftlock.cli.errors import KEY_HINT, hint
from raftlock.cli.output import EXIT_INTERRUPTED, EXIT_UNAVAILABLE, EXIT_USAGE, die_of, fail
from raftlock.cli.params import origin
from raftlock.cli.progress import Progress
from raftlock.cli.signals import Stopped
from raftlock.cli.tls import tls
from raftlock.client import (
    AsyncClient,
    BadRequest,
    OutcomeUnknown,
    Overloaded,
    RaftlockError,
    Unauthenticated,
    Unavailable,
    environment,
)
from raftlock.client.access_keys import KeyFile


def parse_endpoints(text: str, where: str = "") -> list[str]:
    """Parse a list of addresses. Raise UsageError naming the flag or variable."""
    where = where or origin("endpoints", "--endpoints", environment.ENDPOINTS_VARIABLE)
    try:
        return environment.endpoints(text, where)
    except ValueError as error:
        raise click.UsageError(str(error)) from error


def connect(
    endpoints: str, timeout: float, owner: str | None = None, *, shard: int | None = None
) -> AsyncClient:
    """Return a client for the connection options, confined to `shard` if given. Raise UsageError."""
    addresses = parse_endpoints(endpoints)
    client = AsyncClient(
        addresses, owner=owner, request_timeout=timeout, tls=tls(), access_key=access_key()
    )
    return client if shard is None else client.shard(shard)


def asking(timeout_s: float) -> Progress:
    """Return the progress line that is shown while the cluster is slow to respond."""
    return Progress("waiting for the cluster", of_s=timeout_s)


def run[Value](main: Coroutine[Any, Any, Value], progress: Progress | None = None) -> Value:
    """Run a coroutine, turning client errors into a message and an exit code.

    The progress line is erased first, since both go to stderr.
    """
    try:
        with progress or contextlib.nullcontext():
            return asyncio.run(main)
    except (BadRequest, ValueError) as error:
        fail(str(error), EXIT_USAGE)
    except Unauthenticated as error:
        fail(f"authentication failed: {error} ({KEY_HINT})", status="UNAUTHENTICATED")
    except (Unavailable, OutcomeUnknown, Overloaded) as error:
        fail(f"{error} ({hint(str(error))})", EXIT_UNAVAILABLE)
    except RaftlockError as error:
        fail(str(error))
    except KeyboardInterrupt:
        sys.exit(EXIT_INTERRUPTED)
    except Stopped as stopped:
        die_of(stopped.number)


def access_key() -> str | KeyFile | None:
    """Return the key file that the flag names, or else the key in the variable. Raise UsageError."""
    # A command may open several clients, and a pipe can be read only once.
    context = click.get_current_context(silent=True)
    read = {} if context is None else context.meta
    try:
        if __name__ not in read:
            read[__name__] = environment.access_key(given())
        key: str | KeyFile | None = read[__name__]
        return key
    except ValueError as error:
        raise click.UsageError(str(error)) from error
