"""A real set of shards for the tests."""

from itertools import count as numbers
from pathlib import Path

from raftlock.admin.bootstrap import bootstrap
from raftlock_wire.shards import shard_of
from tests.e2e.conftest import Cluster
from tests.e2e.node import wait_until


class ShardSet:
    """`count` clusters of `nodes` processes each."""

    def __init__(self, folder: Path, count: int = 2, nodes: int = 1) -> None:
        self.shards: list[Cluster] = []
        for number in range(count):
            (folder / f"shard-{number}").mkdir(parents=True)
            self.shards.append(Cluster(folder / f"shard-{number}"))
            self.shards[-1].ids = tuple(range(1, nodes + 1))
        self.shard_peers = ";".join(",".join(map(s.peer, s.ids)) for s in self.shards)
        for number, shard in enumerate(self.shards):
            for environment in shard.environment.values():
                environment["RAFTLOCK_SHARD"] = str(number)
                environment["RAFTLOCK_SHARD_PEERS"] = self.shard_peers

    @property
    def endpoints(self) -> list[str]:
        """Return the client addresses of all nodes."""
        return [endpoint for shard in self.shards for endpoint in shard.endpoints]

    def name_on(self, number: int, stem: str = "x") -> str:
        """Return a name that begins with `stem` and belongs to this shard."""
        names = (f"{stem}-{n}" for n in numbers())
        return next(name for name in names if shard_of(name, len(self.shards)) == number)

    def start_all(self) -> None:
        """Start and bootstrap all shards, and wait until every node knows the set."""
        for shard in self.shards:
            for node_id in shard.ids:
                shard.start(node_id)
        for shard in self.shards:
            bootstrap({i: shard.peer(i) for i in shard.ids}, wait_s=60, tls=shard.tls)
        self.wait_until_joined()

    def wait_until_joined(self) -> None:
        """Wait until every node has a leader and knows that its shard is confirmed."""

        def has_joined(shard: Cluster, node_id: int) -> bool:
            status = shard.status(node_id)
            return (
                status is not None
                and status.healthy
                and status.set_id != ""
                and not status.unconfirmed
            )

        wait_until(lambda: all(has_joined(s, i) for s in self.shards for i in s.ids))

    def stop_all(self) -> None:
        """End every node."""
        for shard in self.shards:
            shard.stop_all()
