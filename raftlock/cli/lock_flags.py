"""The options of the commands that acquire a lock. This module imports no client."""

from collections.abc import Callable
from typing import Any

import click

from raftlock.cli.params import TTL, WAIT, Integer
from raftlock_wire.limits import CLAIM_LIMIT_MAX, CLAIMS_MAX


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
    """Add the options for the lease, the wait and the labels."""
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
        help="How long to wait if the lock is held: up to 24h, or forever; 0 fails immediately.",
    )(command)
    return click.option(
        "--ttl",
        type=TTL,
        default="10s",
        show_default=True,
        help="Lease duration, from 100ms to 24h. The lock expires unless it is renewed within this time.",
    )(command)


def _new_names(
    context: click.Context, param: click.Parameter, names: tuple[str, ...]
) -> tuple[str, ...]:
    return tuple(new_name(context, param, name) for name in names)


def claim_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options for `claims_of`. The command receives `shared`, `limit`, `weight` and `others`."""
    command = click.option(
        "--and",
        "others",
        multiple=True,
        callback=_new_names,
        metavar="NAME",
        help=f"Another name to acquire at the same time, in the same way. May be repeated, up to {CLAIMS_MAX} names in all.",
    )(command)
    command = click.option(
        "--weight",
        type=Integer(1, CLAIM_LIMIT_MAX),
        metavar="N",
        help="How much of the --limit to take.  [default: 1]",
    )(command)
    command = click.option(
        "--limit",
        type=Integer(1, CLAIM_LIMIT_MAX),
        metavar="N",
        help="Use the name as a semaphore, whose holders weigh at most N together.",
    )(command)
    return click.option(
        "--shared", is_flag=True, help="Hold the lock together with other shared holders."
    )(command)
