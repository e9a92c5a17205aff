"""A cluster's place in a set of shards, and what it knows of the other shards."""

from msgspec import Struct
from msgspec.structs import replace

from raftlock_wire.requests import Shard


class Placement(Struct, array_like=True, frozen=True, forbid_unknown_fields=True):
    """The number and the count never change. Snapshots hold this as an array."""

    shard: int
    count: int
    wait_ms: int | None = None
    """The wait after a recovery (T2), which starts again on joining a set. None after a bootstrap."""
    set_id: str = ""
    """Empty until the cluster has joined a set."""
    shards: tuple[Shard, ...] = ()
    is_replaced: bool = False
    """Whether another cluster has been given this one's number. That is permanent."""

    @property
    def serves(self) -> bool:
        """Return whether this cluster is responsible for its number's names."""
        return bool(self.set_id) and not self.is_replaced

    def learn(self, set_id: str, shards: tuple[Shard, ...]) -> Placement:
        """Return this placement with the newer record of each shard. Order and repetition do not matter."""
        if self.set_id not in ("", set_id) or len(shards) != self.count:
            return self
        known = self.shards or shards
        newest = tuple(max(pair, key=_age) for pair in zip(known, shards, strict=True))
        is_replaced = _age(newest[self.shard])[:2] != _age(known[self.shard])[:2]
        return replace(
            self, set_id=set_id, shards=newest, is_replaced=self.is_replaced or is_replaced
        )

    def with_shard(self, number: int, shard: Shard) -> tuple[Shard, ...]:
        """Return the set's records, with one of them changed."""
        return (*self.shards[:number], shard, *self.shards[number + 1 :])


def _age(shard: Shard) -> tuple[int, str, int]:
    # The ID decides between two replacements of the same cluster, so that all shards settle on one.
    return shard.generation, shard.cluster_id, shard.revision
