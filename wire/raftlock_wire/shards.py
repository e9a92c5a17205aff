"""Which shard of a set a name belongs to, and what a node tells its clients about the set."""

from collections.abc import Sequence
from typing import NamedTuple
from zlib import crc32

UNCONFIRMED = "unconfirmed"
"""The reason of OVERLOADED from a shard that may have been replaced (S4)."""
WHY_UNCONFIRMED = (
    "all nodes of the shard have restarted, and no other shard has confirmed that it was not replaced meanwhile. "
    "Start the other shards, or see `raftlock shards confirm`"
)
_WHY = {
    UNCONFIRMED: WHY_UNCONFIRMED,
    "version": "the cluster does not support this until all of its nodes are upgraded",
}


def explained(reason: str) -> str:
    """Return a reason of OVERLOADED for a message."""
    return f"{reason}: {_WHY[reason]}" if reason in _WHY else reason


def placement_key(name: str) -> str:
    """Return the text between a name's first `{` and the next `}`, or the whole name if that is empty."""
    key, closed, _ = name.partition("{")[2].partition("}")
    return key if key and closed else name


def shard_of(name: str, count: int) -> int:
    """Return the number of the shard that a name belongs to, in a set of `count`."""
    # The high bits, because the low ones choose the name's bucket within its shard's table.
    return crc32(placement_key(name).encode()) * count >> 32


def shard_of_prefix(prefix: str, count: int) -> int | None:
    """Return the only shard that can have names with this prefix, or None if any can."""
    return None if placement_key(prefix) == prefix else shard_of(prefix, count)


def mixed_keys(names: Sequence[str]) -> str:
    """Return why a set of several shards cannot acquire these names together, or "" if it can.

    It is not enough that they share a shard, since another count would separate them.
    """
    key = placement_key(names[0])
    other = next((name for name in names if placement_key(name) != key), None)
    if other is None:
        return ""
    return (
        f"{names[0]!r:.200} and {other!r:.200} have different placement keys. Names that are acquired together on a "
        "sharded service need the same part in braces, as in {order:1}:pay and {order:1}:ship"
    )


class ShardRoute(NamedTuple):
    """How a client reaches one shard."""

    cluster_id: str
    """Empty while the set has not formed."""
    generation: int
    """How often the shard has been replaced. Of two routes in one set, the higher generation is right."""
    addresses: tuple[str, ...]
    """Its members' client addresses. Empty for a client that comes through a proxy."""


class ShardMap(NamedTuple):
    """A set of shards, as one of its nodes knows it."""

    set_id: str
    """Empty while the node's cluster has not joined a set."""
    shard: int
    """The number of the node's own shard."""
    routes: Sequence[ShardRoute]
    """By shard number."""
