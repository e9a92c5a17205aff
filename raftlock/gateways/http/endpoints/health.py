"""The endpoints for liveness, readiness, status, metrics and the OpenAPI document."""

from collections.abc import Callable
from typing import Any

from raftlock.gateways.backend import Backend
from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.shard import ANSWER_TIMEOUT_S
from raftlock.gateways.http.callers import caller_of
from raftlock.gateways.http.endpoints.locks import NO_STORE, answer
from raftlock.gateways.http.parsing import fields, queries
from raftlock.gateways.http.problems import Problem
from raftlock.gateways.http.routes import GET, Routes
from raftlock.gateways.net.http1 import Request, Response, header_lines
from raftlock.gateways.order import HEALTH, METRICS, READINESS, STATUS, Readiness
from raftlock.telemetry.samples import ProcessSamples, Samples, series_of

_SUMMED = "raftlock_jwts_accepted_total"
"""The one metric to which both a node and its gateway contribute."""


class NodeHandlers:
    """Handlers that describe the gateway's node, or a separate gateway. Its supervisor answers them."""

    def __init__(self, backend: Backend, samples: Callable[[], Samples]) -> None:
        self._backend = backend
        self._router = backend.router
        self._samples = samples

    def add_to(self, routes: Routes) -> None:
        """Add the routes."""
        routes.add(GET, "/healthz", self.healthz)
        routes.add(GET, "/readyz", self.readyz)
        routes.add(GET, "/statusz", self.statusz)
        routes.add(GET, "/metrics", self.metrics)
        routes.add(GET, "/api/v1/openapi.json", self.openapi)

    async def _report[T](self, kind: str, shape: type[T]) -> T:
        report = await self._backend.supervisor.report(kind, shape)
        if report is None:
            raise Problem("unavailable", f"{self._router.title} does not respond")
        return report

    async def healthz(self, _request: Request) -> Response:
        """GET /healthz: the supervisor is alive and its event loop responds."""
        await self._report(HEALTH, bool)
        return answer({"status": "ok"})

    async def readyz(self, _request: Request) -> Response:
        """GET /readyz: requests can be served, as the supervisor judges it."""
        readiness = await self._report(READINESS, Readiness)
        if readiness.why_not:
            raise Problem("unavailable", readiness.why_not)
        return answer({"status": "ready", "leader": readiness.leader})

    async def statusz(self, request: Request) -> Response:
        """GET /statusz?shard=: the status of the node or the separate gateway, or of a node of another shard."""
        query = queries.query_of(request.query)
        fields.only(query, ("shard",))
        shard = queries.shard(query, self._router.count)
        if shard is not None and shard != self._router.own:
            return answer(await self._status_of(shard, await caller_of(request)))
        return answer(await self._report(STATUS, dict[str, Any]))

    async def _status_of(self, shard: int, caller: Caller) -> dict[str, Any]:
        """Ask as the caller's client would. Only a shard with a leader lists its members."""
        client = self._router.clients[shard]
        shown = dict(await client.status(caller))
        if shown["healthy"]:
            members = (await client.members(caller, within_s=ANSWER_TIMEOUT_S)).members
            shown["members"] = [
                {
                    "id": member.node_id,
                    "role": "voter" if member.voter else "learner",
                    "peer_address": member.peer_address,
                    "client_address": member.client_address,
                }
                for member in members
            ]
        return shown

    async def metrics(self, request: Request) -> Response:
        """GET /metrics: the Prometheus text format, or OpenMetrics on request."""
        if not self._backend.order.metrics:
            raise Problem("not-found", 'metrics are disabled on this node (metrics = "off")')
        from raftlock.telemetry.exposition import render

        samples = await self._report(METRICS, ProcessSamples)
        # A separate gateway's supervisor has asked all workers, this one included.
        if not samples.workers:
            own = series_of(self._samples())
            accepted: Any = samples.series[_SUMMED]
            for labels, count in own[_SUMMED].items():
                accepted[labels] += count
            samples.series = own | samples.series
        text, content_type = render(samples, request.header(b"accept") or "")
        return Response(200, header_lines({"Content-Type": content_type, **NO_STORE}), text)

    async def openapi(self, request: Request) -> Response:
        """GET /api/v1/openapi.json: the description of this API."""
        from raftlock.gateways.http.openapi import document

        del request
        return answer(document())
