"""The faults of a network in which each node has a namespace of its own. Call `namespaces.enter` first."""

import ctypes
from collections.abc import Iterable
from contextlib import ExitStack

from bench.harness.namespaces import CLIENTS, Namespace, address, bridged
from bench.harness.shell import ToolFailed
from chaos.wiring import GATEWAY, Addresses

CLIENT_PORT, PEER_PORT, HTTP_PORT, ETCD_PORT, REDIS_PORT = 7401, 7411, 7421, 7431, 7441
PR_SET_PDEATHSIG, SIGKILL = 1, 9


def die_with_parent() -> None:
    """Let the kernel kill this child when the run is gone."""
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, SIGKILL)


class Network:
    """The namespaces of the nodes and of the separate gateway, on one bridge with the clients."""

    def __init__(self, node_ids: Iterable[int]) -> None:
        self.node_ids = list(node_ids)
        self._nodes: dict[int, Namespace] = {}
        self._stack = ExitStack()
        self._left_out = {
            "tails lost": "only a proxy can discard data in flight when a connection closes"
        }

    @property
    def left_out(self) -> dict[str, str]:
        """See Wiring."""
        return self._left_out

    def addresses(self, node_id: int) -> Addresses:
        """See Wiring."""
        host = address(node_id)
        return Addresses(
            client=f"{host}:{CLIENT_PORT}",
            peer=f"{host}:{PEER_PORT}",
            http=f"{host}:{HTTP_PORT}",
            etcd=f"{host}:{ETCD_PORT}",
            redis=f"{host}:{REDIS_PORT}",
        )

    def up(self) -> None:
        """Build it."""
        self._nodes = self._stack.enter_context(bridged([*self.node_ids, GATEWAY]))
        try:
            self._netem(self.node_ids[0], 1, 2)
        except ToolFailed:
            self._left_out["latency"] = "this kernel has no netem"
        self.heal()

    def down(self) -> None:
        """Remove the namespaces."""
        self._stack.close()

    def prefix(self, node_id: int) -> list[str]:
        """Return what to put before a command so that it runs in a node's namespace."""
        return list(self._nodes[node_id].prefix)

    # faults

    def heal(self) -> None:
        """Let everything through at full speed."""
        for node in self._nodes.values():
            node.filter()
            node.run("sh", "-c", "tc qdisc del dev eth0 root 2>/dev/null || true")

    def drop(self, pairs: Iterable[tuple[int, int]], *, also_clients: Iterable[int] = ()) -> None:
        """Drop what goes from the first to the second of each pair; and all clients' packets to some nodes."""
        rules: dict[int, list[str]] = {node_id: [] for node_id in self._nodes}
        for source, target in pairs:
            rules[target].append(f"ip saddr {address(source)} drop")
        for node_id in also_clients:
            rules[node_id].append(f"ip saddr {{ {CLIENTS}, {address(GATEWAY)} }} drop")
        for node_id, lines in rules.items():
            self._nodes[node_id].filter(lines)

    def lose(self, node_ids: Iterable[int], percent: int) -> None:
        """Lose some of what arrives at these nodes, from anybody."""
        for node_id in node_ids:
            self._nodes[node_id].filter([f"numgen random mod 100 < {percent} drop"])

    def slow(self, node_id: int, kilobits: int) -> None:
        """Let a node send no faster than this."""
        self._nodes[node_id].run(
            "tc", "qdisc", "replace", "dev", "eth0", "root", "tbf",
            "rate", f"{kilobits}kbit", "burst", "16kb", "latency", "400ms",
        )  # fmt: skip

    def delay(self, pairs: Iterable[tuple[int, int]], low_ms: int, high_ms: int) -> None:
        """See Wiring; here all that the first of each pair sends is late."""
        for source in {source for source, _ in pairs if source in self._nodes}:
            self._netem(source, low_ms, high_ms)

    def _netem(self, node_id: int, low_ms: int, high_ms: int) -> None:
        middle, jitter = (low_ms + high_ms) / 2, (high_ms - low_ms) / 2
        self._nodes[node_id].run(
            "tc", "qdisc", "replace", "dev", "eth0", "root", "netem",
            "delay", f"{middle}ms", f"{jitter}ms",
        )  # fmt: skip

    def reset(self, pairs: Iterable[tuple[int, int]]) -> None:
        """See Wiring."""
        rules: dict[int, list[str]] = {}
        for source, target in pairs:
            line = f"ip saddr {address(source)} meta l4proto tcp reject with tcp reset"
            rules.setdefault(target, []).append(line)
        for node_id, lines in rules.items():
            self._nodes[node_id].filter(lines)

    def lose_tails(self, node_ids: Iterable[int]) -> None:
        """See Wiring."""
        raise NotImplementedError(self._left_out["tails lost"])
