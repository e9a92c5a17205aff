"""The --shard option. This module imports no client."""

from collections.abc import Callable, Collection
from typing import Any

import click

from raftlock.cli.params import Integer
from raftlock_wire.limits import SHARDS_MAX


def shard_option(text: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add --shard, which the command receives as a number or None.

    It ignores RAFTLOCK_SHARD, a node's setting: beside a node, that would silently narrow a command to its shard.
    """
    return click.option("--shard", type=Integer(0, SHARDS_MAX - 1), metavar="N", help=text)


def named(numbers: Collection[int]) -> str:
    """Return shard numbers for a message."""
    return f"shard{'s' if len(numbers) > 1 else ''} {', '.join(map(str, numbers))}"


def chosen(shard: int | None, count: int) -> range:
    """Return the shard that was given, or else all. Raise UsageError if there is no such shard."""
    if shard is None:
        return range(count)
    if shard >= count:
        has = "the cluster is not sharded" if count == 1 else f"the shards are 0 to {count - 1}"
        raise click.UsageError(f"there is no shard {shard}: {has}")
    return range(shard, shard + 1)


def the_one(shard: int | None, count: int) -> int:
    """Return the shard that a command acts on. Raise UsageError if it is ambiguous or unknown."""
    if shard is None and count > 1:
        raise click.UsageError(
            f"there are {count} shards: choose one with --shard, from 0 to {count - 1} (see `raftlock shards`)"
        )
    return chosen(shard, count)[0]
