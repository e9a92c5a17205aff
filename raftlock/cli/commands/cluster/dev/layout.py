"""Which ports and files the nodes of `raftlock dev` use, and the check that they are free."""

import contextlib
import errno
import json
import socket
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from raftlock.cli.output import fail

HOST = "127.0.0.1"
PEER_OFFSET, HTTP_OFFSET, ETCD_OFFSET = 10, 20, 30
PORTS_PER_SHARD = 40
LAYOUT_FILE = "dev.json"
"""Records the counts and the base port. Addresses are stored in the Raft log, so they cannot change."""


class Node(NamedTuple):
    """One node's place."""

    shard: int
    id: int
    name: str
    """What messages call it."""
    data: Path
    port: int
    """Its client port."""
    optional_ports: tuple[tuple[str, int], ...]
    """The name and number of its etcd and Redis ports, if it has them."""

    @property
    def log(self) -> Path:
        return self.data.with_suffix(".log")

    @property
    def client(self) -> str:
        return f"{HOST}:{self.port}"

    @property
    def peer(self) -> str:
        return f"{HOST}:{self.port + PEER_OFFSET}"

    @property
    def http(self) -> str:
        return f"{HOST}:{self.port + HTTP_OFFSET}"

    @property
    def optional(self) -> dict[str, str]:
        """Return the address of each optional port, by its name."""
        return {name: f"{HOST}:{port}" for name, port in self.optional_ports}

    @property
    def ports(self) -> list[int]:
        """Return every port that it listens on."""
        own = [self.port + offset for offset in (0, PEER_OFFSET, HTTP_OFFSET)]
        return own + [port for _, port in self.optional_ports]


@dataclass(frozen=True)
class Layout:
    """All nodes of all shards."""

    data: Path
    node_count: int
    """Of each shard."""
    base_port: int
    shard_count: int = 1
    etcd: bool = False
    redis: bool = False

    @property
    def is_sharded(self) -> bool:
        return self.shard_count > 1

    @cached_property
    def shards(self) -> list[list[Node]]:
        """Return the nodes of each shard."""
        ids = range(1, self.node_count + 1)
        return [[self._node(shard, i) for i in ids] for shard in range(self.shard_count)]

    @cached_property
    def nodes(self) -> list[Node]:
        return [node for shard in self.shards for node in shard]

    @property
    def ports(self) -> list[int]:
        return sorted(port for node in self.nodes for port in node.ports)

    def server_flags(self, node: Node) -> list[str]:
        """Return the flags of `raftlock server` that put a node in its place."""
        flags = [
            "--node-id", str(node.id),
            "--data-dir", str(node.data),
            "--client", node.client,
            "--peer", node.peer,
            "--http", node.http,
        ]  # fmt: skip
        for name, address in node.optional.items():
            flags += [f"--{name}", address]
        if self.is_sharded:
            peers = ";".join(",".join(one.peer for one in shard) for shard in self.shards)
            flags += ["--shard", str(node.shard), "--shard-peers", peers]
            if node.id == 1 + node.shard % self.node_count:
                flags += ["--leader-preference", "prefer"]
        return flags

    def _node(self, shard: int, node_id: int) -> Node:
        folder = self.data / f"shard-{shard}" if self.is_sharded else self.data
        port = self.base_port + shard * PORTS_PER_SHARD + node_id - 1
        optional = []
        if self.etcd and shard == 0:
            optional.append(("etcd", port + ETCD_OFFSET))
        if self.redis and shard == 0:
            # A shard's own range is full, and any node's Redis port leads to all shards.
            optional.append(("redis", port + self.shard_count * PORTS_PER_SHARD))
        return Node(
            shard=shard,
            id=node_id,
            name=f"shard {shard} node {node_id}" if self.is_sharded else f"node {node_id}",
            data=folder / f"node-{node_id}",
            port=port,
            optional_ports=tuple(optional),
        )


@contextlib.contextmanager
def claim(layout: Layout, ports: Sequence[int]) -> Iterator[None]:
    """Lock the data directory. Exit if it is in use, has another layout, or a port is taken."""
    # Imported here because Windows, where the client commands work, has no fcntl.
    import fcntl

    data = layout.data
    with (data / LAYOUT_FILE).open("a+") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            fail(
                f"{data} is in use by another `raftlock dev`; choose another directory with --data"
            )
        file.seek(0)
        wanted = {"nodes": layout.node_count, "base_port": layout.base_port}
        if layout.is_sharded:
            wanted["shards"] = layout.shard_count
        try:
            made_for = json.loads(file.read() or "null")
        except ValueError:
            # A power failure may have left the file incomplete.
            fail(f"{data / LAYOUT_FILE} is damaged; delete it if the data was created with the same --nodes, --shards and --base-port")  # fmt: skip
        if made_for not in (None, wanted):
            flags = f"--nodes {made_for['nodes']} --base-port {made_for['base_port']}"
            if "shards" in made_for | wanted:
                flags += f" --shards {made_for.get('shards', 1)}"
            fail(f"{data} was created by `raftlock dev {flags}`; use the same options, or choose another directory with --data")  # fmt: skip
        check_ports(ports)
        if made_for is None:
            json.dump(wanted, file)
            file.flush()
        yield


def check_ports(ports: Sequence[int]) -> None:
    """Exit unless every port is free."""
    for port in ports:
        try:
            socket.create_server((HOST, port)).close()
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                fail(f"{HOST}:{port}: {error.strerror}")
            fail(
                f"{HOST}:{port} is in use (by another cluster?); choose other ports and a separate data directory: "
                "raftlock dev --base-port 17401 --data .raftlock-17401"
            )
