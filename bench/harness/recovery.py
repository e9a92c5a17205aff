"""How long a raftlock node takes to catch up, after a restart or as a new member."""

import asyncio
import os
import signal
import subprocess
import sys
import time

from bench.harness.cluster import LocalCluster
from bench.harness.process import age_s, statuses
from bench.harness.servers import free_ports, servers
from raftlock.client import NodeStatus
from raftlock_wire.limits import PROMOTE_BEHIND_MAX

RESTART_TIMEOUT_S = 300.0
SETTLE_TIMEOUT_S = 120.0
POLL_S = 0.05


async def highest_applied(cluster: LocalCluster) -> int:
    return max(node.applied_index for node in (await statuses(cluster.endpoints)).values())


async def keeps_up(cluster: LocalCluster, node: NodeStatus, target: int) -> bool:
    """Return whether a node has applied `target`, and is close enough to the leader to be promoted."""
    index = node.applied_index
    return index >= target and await highest_applied(cluster) - index <= PROMOTE_BEHIND_MAX


async def restart(cluster: LocalCluster) -> float | None:
    """Kill a follower. Return the seconds from its new process's start until it has caught up."""
    target, nodes = await highest_applied(cluster), await statuses(cluster.endpoints)
    endpoint, victim = next((e, n) for e, n in nodes.items() if n.role != "leader")
    os.kill(victim.pid, signal.SIGKILL)
    until = time.monotonic() + RESTART_TIMEOUT_S
    while time.monotonic() < until:
        node = (await statuses([endpoint])).get(endpoint)
        if (
            node
            and node.pid != victim.pid
            and node.healthy
            and await keeps_up(cluster, node, target)
        ):
            return round(age_s(node.pid), 2)
        await asyncio.sleep(POLL_S)
    return None


async def catch_up(cluster: LocalCluster) -> float | None:
    """Add an empty learner. Return the seconds from its start until it has caught up."""
    target = await highest_applied(cluster)
    client, peer, http = (f"127.0.0.1:{port}" for port in free_ports(3))
    raftlock = [sys.executable, "-m", "raftlock.cli.main"]
    server = [*raftlock, "server", "--node-id", "4", "--data-dir", str(cluster.folder / "empty")]
    server += ["--client", client, "--peer", peer, "--http", http]
    add = [*raftlock, "members", "add", peer, "--reason", "bench"]
    add += ["--endpoints", ",".join(cluster.endpoints)]
    until = time.monotonic() + RESTART_TIMEOUT_S
    with servers([server], cluster.folder):
        added = False
        while time.monotonic() < until:
            if not added:
                # This fails until the new node listens.
                done = await asyncio.to_thread(subprocess.run, add, capture_output=True)
                added = done.returncode == 0
            node = (await statuses([client])).get(client)
            if node and await keeps_up(cluster, node, target):
                return round(age_s(node.pid), 2)
            await asyncio.sleep(POLL_S)
    return None


async def settled(cluster: LocalCluster) -> dict[str, NodeStatus]:
    """Wait until all nodes have applied the same index, so that their memory is comparable."""
    until = time.monotonic() + SETTLE_TIMEOUT_S
    while True:
        nodes = await statuses(cluster.endpoints)
        same = len({node.applied_index for node in nodes.values()}) == 1
        if (same and len(nodes) == len(cluster.endpoints)) or time.monotonic() > until:
            return nodes
        await asyncio.sleep(POLL_S)
