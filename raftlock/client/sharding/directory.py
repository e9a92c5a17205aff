"""What a client knows about a set of shards, and which hellos may change it. There is no I/O here."""

from collections.abc import Iterable, Sequence

from raftlock_wire.shards import ShardMap, ShardRoute

type Source = tuple[str, str | None]
"""An address, and the cluster ID for its hello. Only a configured endpoint goes without one."""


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
        self._earlier: list[Sequence[str]] = [() for _ in first.routes]
        """Each shard's previous addresses. Those may be the right ones, if a stale node spoke last."""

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
            for shard, (ours, theirs) in enumerate(zip(self.routes, other.routes, strict=True)):
                self.routes[shard] = newer = _newer(ours, theirs)
                if newer != ours:
                    self._earlier[shard] = ours.addresses

    def preferred(self, shard: int) -> list[str]:
        """Return the addresses to try first for a shard.

        Configured endpoints that are known to lead there come before reported addresses, which a
        firewall may hide.
        """
        return self._configured(shard) or self._reported(shard) or self.addresses(shard)

    def addresses(
        self, shard: int, members: Iterable[str] = (), *, search: bool = True
    ) -> list[str]:
        """Return every address that may lead to a shard. `members` are those that it last named itself.

        Only a `search` includes configured endpoints that may as well be other shards'.
        """
        taken = {address for route in self.routes for address in route.addresses}
        unknown = [e for e in self._endpoints if search and e not in taken]
        found = dict.fromkeys(
            [
                *self._configured(shard),
                *self._reported(shard),
                *members,
                *self._earlier[shard],
                *unknown,
            ]
        )
        return list(found or self._endpoints)

    def sources(self) -> list[Source]:
        """Return where to ask for the map, the configured endpoints first."""
        reported = {
            address: route.cluster_id
            for shard, route in enumerate(self.routes)
            for address in self._reported(shard)
            if address not in self._endpoints
        }
        return [*((endpoint, None) for endpoint in self._endpoints), *reported.items()]

    def _configured(self, shard: int) -> list[str]:
        reported = self.routes[shard].addresses
        return [e for e in self._endpoints if e in self._seen_at[shard] or e in reported]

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
