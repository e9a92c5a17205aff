"""The endpoints for liveness, readiness, status, metrics and the OpenAPI document."""

import time
from typing import Any

from raftlock.gateways.http.callers import caller_of
from raftlock.gateways.http.endpoints.locks import NO_STORE, answer
from raftlock.gateways.http.openapi import document
from raftlock.gateways.http.parsing import fields, queries
from raftlock.gateways.http.ports import HttpHost
from raftlock.gateways.http.problems import Problem
from raftlock.gateways.http.routes import GET, Routes
from raftlock.gateways.local.connection import ANSWER_TIMEOUT_S
from raftlock.gateways.local.model import Caller
from raftlock.gateways.net.http1 import Request, Response, header_lines
from raftlock.gateways.shards.router import Router
from raftlock.telemetry.exposition import Exposition
from raftlock.version import package_version
from raftlock_wire.answers import MemberInfo
from raftlock_wire.membership import Member
from raftlock_wire.shards import WHY_UNCONFIRMED

CAUGHT_UP_US = 1_000_000
"""A node has caught up once it has applied everything that the leader had committed this long ago."""


class NodeHandlers:
    """Handlers that describe this node and are never forwarded to the leader."""

    def __init__(self, node: HttpHost, router: Router, exposition: Exposition | None) -> None:
        self._router = router
        self._node = node
        self._exposition = exposition
        self._started_s = time.monotonic()
        self._has_caught_up = False

    def add_to(self, routes: Routes) -> None:
        """Add the routes."""
        routes.add(GET, "/healthz", self.healthz)
        routes.add(GET, "/readyz", self.readyz)
        routes.add(GET, "/statusz", self.statusz)
        routes.add(GET, "/metrics", self.metrics)
        routes.add(GET, "/api/v1/openapi.json", self.openapi)

    async def healthz(self, request: Request) -> Response:
        """GET /healthz: the process is alive and its event loop responds."""
        del request
        return answer({"status": "ok"})

    async def readyz(self, request: Request) -> Response:
        """GET /readyz: this node can serve requests, itself or through the leader, on all of its ports.

        A node that has just started must also catch up first. Until then it could not take over, so a rolling restart
        must not proceed. It stays ready if it lags later, or heavy load would take the followers out of the load
        balancer.
        """
        del request
        replica = self._node.replica
        if replica is None:
            raise Problem(
                "unavailable",
                "this node has no cluster yet: its log says what it waits for",
            )
        if self._node.draining:
            raise Problem("unavailable", "this node is being stopped")
        if not replica.ready:
            raise Problem("unavailable", "this node has no leader that can serve requests")
        if replica.placement is not None and not replica.placement.serves:
            raise Problem(
                "unavailable", "this shard has not joined its set: its leader's log says why"
            )
        if replica.is_unconfirmed:
            raise Problem("unavailable", WHY_UNCONFIRMED)
        if wait_ms := replica.table.refuses_ms:
            raise Problem(
                "unavailable",
                f"this cluster was recovered and grants no locks for another {wait_ms / 1_000:.0f} s",
            )
        if self._node.gateway_is_down:
            raise Problem("unavailable", "this node's etcd gateway is not running")
        if not self._has_caught_up:
            since_us = time.monotonic_ns() // 1_000 - CAUGHT_UP_US
            if not replica.serving and replica.applier.fresh_us < since_us:
                raise Problem("unavailable", "this node is still catching up after starting")
            self._has_caught_up = True
        return answer({"status": "ready", "leader": replica.raft.leader_id})

    async def statusz(self, request: Request) -> Response:
        """GET /statusz?shard=: this node's status as JSON, or that of a node of another shard."""
        query = queries.query_of(request.query)
        fields.only(query, ("shard",))
        shard = queries.shard(query, self._router.count)
        if shard is not None and shard != self._router.own:
            return answer(await self._status_of(shard, caller_of(request)))
        replica = self._node.replica
        shown: dict[str, Any] = {
            "id": self._node.config.node_id,
            "cluster_id": None,
            "role": "none",
            "healthy": False,
        }
        if replica is not None:
            shown |= replica.status.report()
            shown["members"] = [
                _member(m, is_voter=not m.learner) for m in replica.raft.membership.members
            ]
        shown["version"] = package_version()
        shown["uptime_seconds"] = round(time.monotonic() - self._started_s, 3)
        return answer(shown)

    async def _status_of(self, shard: int, caller: Caller) -> dict[str, Any]:
        """Ask as the caller's client would. Only a shard with a leader lists its members."""
        client = self._router.clients[shard]
        shown = dict(await client.status(caller))
        if shown["healthy"]:
            members, _ = await client.members(caller, within_s=ANSWER_TIMEOUT_S)
            shown["members"] = [_member(m, is_voter=m.voter) for m in members]
        return shown

    async def metrics(self, request: Request) -> Response:
        """GET /metrics: the Prometheus text format, or OpenMetrics on request."""
        if self._exposition is None:
            raise Problem("not-found", 'metrics are disabled on this node (metrics = "off")')
        text, content_type = self._exposition.render(request.header(b"accept") or "")
        return Response(200, header_lines({"Content-Type": content_type, **NO_STORE}), text)

    async def openapi(self, request: Request) -> Response:
        """GET /api/v1/openapi.json: the description of this API."""
        del request
        return answer(document())


def _member(member: Member | MemberInfo, *, is_voter: bool) -> dict[str, Any]:
    return {
        "id": member.node_id,
        "role": "voter" if is_voter else "learner",
        "peer_address": member.peer_address,
        "client_address": member.client_address,
    }
