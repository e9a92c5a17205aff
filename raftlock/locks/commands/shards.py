"""Commands about the cluster's set of shards."""

from raftlock.locks.commands.cluster import genesis
from raftlock.locks.context import Context
from raftlock.locks.placement import Placement
from raftlock.locks.state import State
from raftlock.locks.versions import SHARDS_SINCE
from raftlock_wire.answers import Answer, Refused
from raftlock_wire.limits import TTL_MS_MAX
from raftlock_wire.requests import ReplaceShard, SetShards, Shard, ShardGenesis


def shard_genesis(state: State, request: ShardGenesis, context: Context) -> Answer:
    """Begin as a shard. It is one command, so the cluster is never unsharded, even for one entry."""
    if not state.initialised:
        state.placement = Placement(request.shard, request.count)
        state.next_version = max(state.next_version, SHARDS_SINCE)
    return genesis(state, request, context)


def set_shards(state: State, request: SetShards, _: Context) -> Answer:
    """Join a set, or take over newer records of its shards."""
    if (before := state.placement) is not None:
        state.placement = after = before.learn(request.set_id, request.shards)
        if after.serves and not before.set_id:
            _fence_predecessor(state, after)
    return Answer(id=0)


def _fence_predecessor(state: State, joined: Placement) -> None:
    """Stay clear of the leases and tokens of a predecessor, which may have run until now (S3)."""
    if joined.wait_ms is None and not joined.shards[joined.shard].generation:
        return
    # An empty cluster knows nothing of its predecessor's leases.
    wait_ms = TTL_MS_MAX if joined.wait_ms is None else joined.wait_ms
    state.refuse_until_us = max(state.refuse_until_us, state.stamp_us + wait_ms * 1_000)
    state.token = max(state.token, state.wall_us)


def replace_shard(state: State, request: ReplaceShard, _: Context) -> Answer:
    """Give another shard's number to a new cluster. A duplicate changes nothing."""
    placement, number = state.placement, request.shard
    if placement is None or not placement.serves:
        return Refused(id=request.id, cause="no_set", why="this cluster is not in a set of shards")
    if number >= placement.count or number == placement.shard:
        why = f"shard {placement.shard} can replace only the other shards from 0 to {placement.count - 1}"
        return Refused(id=request.id, cause="shard", why=why)
    old = placement.shards[number]
    if old.cluster_id == request.new_cluster_id:
        return Answer(id=request.id)
    if old.cluster_id != request.old_cluster_id:
        why = f"shard {number} is now cluster {old.cluster_id}"
        return Refused(id=request.id, cause="changed", why=why)
    if any(shard.cluster_id == request.new_cluster_id for shard in placement.shards):
        why = f"cluster {request.new_cluster_id} is already another shard"
        return Refused(id=request.id, cause="in_use", why=why)
    # The new cluster publishes its addresses once it has joined.
    new = Shard(request.new_cluster_id, old.generation + 1, 0, (), ())
    state.placement = placement.learn(placement.set_id, placement.with_shard(number, new))
    return Answer(id=request.id)
