"""What a node tells its gateway for /healthz, /readyz, /statusz and /metrics, also before it has a cluster."""

import time
from typing import Any, Protocol

from raftlock.gateways.order import HEALTH, METRICS, READINESS, Readiness
from raftlock.server.config.load import ServerConfig
from raftlock.server.samples import MeteredNode, node_samples
from raftlock.telemetry.samples import ProcessSamples
from raftlock.version import package_version
from raftlock_wire.shards import WHY_UNCONFIRMED

CAUGHT_UP_US = 1_000_000
"""A node has caught up once it has applied everything that the leader had committed this long ago."""


class ReportingNode(MeteredNode, Protocol):
    """What the reports read of the node."""

    draining: bool

    @property
    def config(self) -> ServerConfig:
        """Return the node's settings."""


class Reports:
    """Describes one node."""

    def __init__(self, node: ReportingNode) -> None:
        self._node = node
        self._started_s = time.monotonic()
        self._has_caught_up = False

    def of_kind(self, kind: str) -> object:
        """Return the report that a gateway has asked for."""
        if kind == HEALTH:
            return True
        if kind == METRICS:
            return ProcessSamples.of(node_samples(self._node))
        if kind == READINESS:
            replica = self._node.replica
            return Readiness(self._why_unready(), replica.raft.leader_id if replica else 0)
        return self._status()

    def _why_unready(self) -> str:
        """Return why the node cannot serve requests, itself or through the leader, on all of its ports.

        A node that has just started must also catch up first. Until then it could not take over, so a rolling restart
        must not proceed. It stays ready if it lags later, or heavy load would take the followers out of the load
        balancer.
        """
        node, replica = self._node, self._node.replica
        if replica is None:
            return "this node has no cluster yet: its log says what it waits for"
        if node.draining:
            return "this node is being stopped"
        if not replica.ready:
            return "this node has no leader that can serve requests"
        if replica.placement is not None and not replica.placement.serves:
            return "this shard has not joined its set: its leader's log says why"
        if replica.is_unconfirmed:
            return WHY_UNCONFIRMED
        if wait_ms := replica.table.refuses_ms:
            return f"this cluster was recovered and grants no locks for another {wait_ms / 1_000:.0f} s"
        for name, at in (("etcd", node.config.etcd_address), ("Redis", node.config.redis_address)):
            if at and not (node.gateway and node.gateway.serving):
                return f"this node's {name} gateway is not running"
        since_us = time.monotonic_ns() // 1_000 - CAUGHT_UP_US
        self._has_caught_up |= replica.serving or replica.applier.fresh_us >= since_us
        return "" if self._has_caught_up else "this node is still catching up after starting"

    def _status(self) -> dict[str, Any]:
        node, replica = self._node, self._node.replica
        shown: dict[str, Any] = {
            "id": node.config.node_id,
            "cluster_id": None,
            "role": "none",
            "healthy": False,
        }
        if replica is not None:
            shown |= replica.status.report()
            shown["members"] = [
                {
                    "id": member.node_id,
                    "role": "learner" if member.learner else "voter",
                    "peer_address": member.peer_address,
                    "client_address": member.client_address,
                }
                for member in replica.raft.membership.members
            ]
        uptime_s = round(time.monotonic() - self._started_s, 3)
        return shown | {"version": package_version(), "uptime_seconds": uptime_s}
