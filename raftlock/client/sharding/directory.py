"""What a client knows about a set of shards, and which hellos may change it. There is no I/O here."""

from collections.abc import Iterable, Sequence
from itertools import zip_longest

from raftlock_wire.shards import ShardMap, ShardRoute


class Directory:
    """The cluster ID and the addresses of each shard of one set."""

    def __init__(self, first: ShardMap, endpoints: Sequence[str], salt: float) -> None:
        """`salt` orders the reported addresses, so that clients do not all dial the same node first."""
        self.set_id = first.set_id
        """Empty until the set has formed."""
        self.routes = list(first.routes)
        self._endpoints = endpoints
        self._salt = salt
        self._seen_at: list[dict[str, None]] = [{} for _ in first.routes]
        """For each shard, the configured endpoints that have led to it."""

    def is_same_set(self, other: ShardMap | None) -> bool:
        """Return whether a node's map is of this set, perhaps from before or after it formed."""
        if other is None or len(other.routes) != len(self.routes):
            return False
        if self.set_id and other.set_id:
            return self.set_id == other.set_id
        if not (self.set_id or other.set_id or self.routes[other.shard].cluster_id):
            return True
        pairs = zip(self.routes, other.routes, strict=True)
        return any(ours.cluster_id == theirs.cluster_id != "" for ours, theirs in pairs)

    def learn(self, other: ShardMap, endpoint: str) -> None:
        """Merge the map of the node at `endpoint`, which is of the same set."""
        if endpoint in self._endpoints:
            self._seen_at[other.shard][endpoint] = None
        if not other.set_id:
            # Such a node speaks for its own cluster alone, and knows less than a formed set does.
            if not self.set_id:
                self.routes[other.shard] = other.routes[other.shard]
        elif not self.set_id:
            self.set_id, self.routes = other.set_id, list(other.routes)
        else:
            self.routes = list(map(_newer, self.routes, other.routes, strict=True))

    def preferred(self, shard: int) -> list[str]:
        """Return the addresses to try first for a shard.

        Configured endpoints that are known to lead there come before reported addresses, which a
        firewall may hide.
        """
        reported = self._reported(shard)
        configured = [e for e in self._endpoints if e in self._seen_at[shard] or e in reported]
        return configured or reported or self.addresses(shard)

    def addresses(self, shard: int, members: Iterable[str] = ()) -> list[str]:
        """Return every address that may lead to a shard. `members` are those that it last named itself."""
        taken = {address for route in self.routes for address in route.addresses}
        reported = self._reported(shard)
        seen = [e for e in self._endpoints if e in self._seen_at[shard] or e in reported]
        unknown = [e for e in self._endpoints if e not in taken]
        found = dict.fromkeys([*seen, *reported, *members, *unknown])
        return list(found or self._endpoints)

    def sources(self, connected: Iterable[tuple[str, int]]) -> list[tuple[str, str | None]]:
        """Return where to ask for the map, and the cluster ID to ask with: None at a configured endpoint.

        `connected` has the endpoint and shard of each open connection, which are likeliest to answer.
        """
        by_shard = [[(a, n) for a in self._reported(n)] for n in range(len(self.routes))]
        reported = [pair for pairs in zip_longest(*by_shard) for pair in pairs if pair]
        configured = [(endpoint, 0) for endpoint in self._endpoints]
        return list(
            dict.fromkeys(
                (address, None if address in self._endpoints else self.routes[shard].cluster_id)
                for address, shard in (*connected, *configured, *reported)
            )
        )

    def _reported(self, shard: int) -> list[str]:
        # Without a cluster ID in the hello, a reported address could lead to any cluster.
        route = self.routes[shard]
        addresses = route.addresses if route.cluster_id else ()
        return sorted(addresses, key=lambda address: hash((self._salt, address)))


def _newer(ours: ShardRoute, theirs: ShardRoute) -> ShardRoute:
    if theirs.generation < ours.generation:
        return ours
    is_hidden = not theirs.addresses and theirs.cluster_id == ours.cluster_id
    return theirs._replace(addresses=ours.addresses) if is_hidden else theirs
