"""Why a shard cannot grant locks for a reason that only a set has, and what to do about it."""

from raftlock.cli.shards.option import named
from raftlock.cli.shards.survey import ShardNodes, Survey, statuses_in
from raftlock.client.health import NOT_JOINED


def why_absent(found: Survey, shard: ShardNodes) -> str:
    """Return why a shard is down or has not joined, or empty text."""
    number = shard.number
    if not found.set_id:
        return _why_not_formed(found, shard)
    if any(status.set_id for status in shard.statuses.values()):
        return ""
    # A replacement publishes its addresses when it joins.
    if shard.statuses or not (shard.addresses or found.is_proxied or found.waiting_for(number)):
        return NOT_JOINED
    if waiting := found.waiting_for(number):
        at = next(iter(waiting))
        return (
            f"it is down, and a new cluster at {at} waits to take its place. If the old one is lost for good, "
            f"run `raftlock shards replace {number} {at} --reason …`"
        )
    if found.is_proxied:
        return "none of its nodes is among the endpoints that responded, and a proxy hides their addresses: add one to --endpoints"
    return (
        "it is down, so its names cannot be locked: start its nodes. If a majority of their disks is lost, "
        f"see `raftlock recover` and `raftlock shards replace {number}`"
    )


def _why_not_formed(found: Survey, shard: ShardNodes) -> str:
    if not shard.statuses:
        return "no node of it has responded, and the others do not know it yet: start it, and add one of its nodes to --endpoints"
    unseen = [one.number for one in found.shards if not one.statuses]
    check = f"check {named(unseen)}" if unseen else "check that each has one"
    return (
        f"it has not joined a set. A set forms once every shard has a leader and they reach each other at `shard_peers`: {check}. "
        f"If it is to replace a lost shard of a running set, see `raftlock shards replace {shard.number}`"
    )


def notes_on_others(found: Survey) -> list[str]:
    """Return a warning for each endpoint that answers, but is not part of the set."""
    foreign_endpoints = found.foreign_endpoints()
    return [
        f"{at} belongs to another cluster or set, which can grant the same locks"
        if at in foreign_endpoints
        else f"{at} is not part of the set: its cluster wants to be shard {status.shard} of {status.shard_count}"
        for at, status in statuses_in(found.others).items()
    ]
