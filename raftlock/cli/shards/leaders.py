"""Finds the leader of every shard, for loads that bypass the client."""

from raftlock.cli.shards.health import why_absent
from raftlock.cli.shards.survey import survey
from raftlock.cli.tls import tls
from raftlock.client import Unavailable
from raftlock.loadgen.load import find_leader


async def find_leaders(endpoints: list[str], timeout_s: float) -> list[str]:
    """Return the leaders' client addresses, by shard. Raise Unavailable, naming a shard that has none."""
    found = await survey(endpoints, timeout_s)
    if not found.is_sharded:
        leader = await find_leader(endpoints, timeout=timeout_s, tls=tls())
        # Nodes that were still starting have not said whether they are sharded.
        if found.shards[0].statuses or not (found := await survey(endpoints, timeout_s)).is_sharded:
            return [leader]
    leaders = []
    for shard in found.shards:
        try:
            if why := why_absent(found, shard):
                raise Unavailable(why)
            leaders.append(await find_leader([*shard.answers], timeout=timeout_s, tls=tls()))
        except Unavailable as error:
            raise Unavailable(f"shard {shard.number}: {error}") from error
    return leaders
