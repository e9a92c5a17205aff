"""Anonymous network namespaces, for the benchmarks, the chaos runs and the tests that drop packets.

A namespace lives only as long as a descriptor or a process refers to it. So the kernel removes
everything however a run ends, and the host's own network is never touched.
"""

import os
import shutil
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from bench.harness.shell import ToolFailed, run

SUBNET = "10.77.0"
CLIENTS = f"{SUBNET}.254"
"""The address of the bridge, from which the clients connect."""
MARK = "BENCH_PRIVATE_NAMESPACE"
TOOLS = {
    "unshare": "util-linux",
    "nsenter": "util-linux",
    "ip": "iproute2",
    "tc": "iproute2",
    "nft": "nftables",
}
"""The programs that are needed, and their Debian packages."""
_OWN = "/proc/thread-self/ns/net"


def missing() -> str:
    """Return why namespaces cannot be used here, or "". Add the tools' directories to PATH."""
    if os.geteuid() != 0:
        return "network namespaces need root"
    if "/usr/sbin" not in os.get_exec_path():
        os.environ["PATH"] = os.pathsep.join([*os.get_exec_path(), "/usr/sbin", "/sbin"])
    for tool, package in TOOLS.items():
        if shutil.which(tool) is None:
            return f"{tool} is not installed (Debian: {package})"
    try:
        run("unshare", "--net", "--mount", "true")
    except ToolFailed as error:
        return str(error)
    return ""


def enter() -> str:
    """Re-execute in private network and mount namespaces and return "" there, or return why not."""
    if os.environ.get(MARK):
        return ""
    if problem := missing():
        return problem
    os.environ[MARK] = "1"
    # This call does not return.
    return os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.orig_argv[1:]])


@contextmanager
def _returning() -> Iterator[None]:
    """Move the calling thread back to its present namespace after the block."""
    before = os.open(_OWN, os.O_RDONLY)
    try:
        yield
    finally:
        os.setns(before, os.CLONE_NEWNET)
        os.close(before)


class Namespace:
    """A new namespace with only a loopback device."""

    def __init__(self) -> None:
        with _returning():
            os.unshare(os.CLONE_NEWNET)
            self._descriptor = os.open(_OWN, os.O_RDONLY)
        self.path = f"/proc/{os.getpid()}/fd/{self._descriptor}"
        self.prefix = ("nsenter", f"--net={self.path}")
        """What to put before a command so that it runs inside."""
        self.run("ip", "link", "set", "lo", "up")

    def close(self) -> None:
        os.close(self._descriptor)

    def run(self, *command: str, given: str | None = None) -> str:
        """Run a tool inside."""
        return run(*self.prefix, *command, given=given)

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Move the calling thread inside. The sockets and processes that it creates stay there."""
        with _returning():
            os.setns(self._descriptor, os.CLONE_NEWNET)
            yield

    def filter(self, incoming: Iterable[str] = (), outgoing: Iterable[str] = ()) -> None:
        """Replace the nftables rules, in one transaction. Without any, every packet passes."""
        lines = ["flush ruleset", "add table inet faults"]
        for hook, rules in (("input", incoming), ("output", outgoing)):
            lines += [f"add chain inet faults {hook} {{ type filter hook {hook} priority 0; }}"]
            lines += [f"add rule inet faults {hook} {rule}" for rule in rules]
        self.run("nft", "--file", "-", given="\n".join(lines) + "\n")


def address(node_id: int) -> str:
    """Return the address of a node on the bridge. IDs begin at 1."""
    return f"{SUBNET}.{node_id}"


@contextmanager
def bridged(node_ids: Iterable[int]) -> Iterator[dict[int, Namespace]]:
    """Yield a namespace for each node, whose device `eth0` is on one bridge. Call `enter` first."""
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "bridge0", "type", "bridge")
    run("ip", "addr", "add", f"{CLIENTS}/24", "dev", "bridge0")
    run("ip", "link", "set", "bridge0", "up")
    nodes: dict[int, Namespace] = {}
    try:
        for node_id in node_ids:
            node = nodes[node_id] = Namespace()
            outside = f"veth{node_id}"
            run("ip", "link", "add", outside, "type", "veth", "peer", "eth0", "netns", node.path)
            run("ip", "link", "set", outside, "master", "bridge0", "up")
            node.run("ip", "addr", "add", f"{address(node_id)}/24", "dev", "eth0")
            node.run("ip", "link", "set", "eth0", "up")
        yield nodes
    finally:
        for node in nodes.values():
            node.close()
