"""A node's HTTP server: its lifecycle, and the checks, timing and counting that all requests share."""

import asyncio
import logging
import time
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import cast

from aiohttp import web

from raftlock.audit import Oldest
from raftlock.gateways.http.endpoints.audit import RecordsHandler
from raftlock.gateways.http.endpoints.health import NodeHandlers
from raftlock.gateways.http.endpoints.locks import CALLER, LockHandlers
from raftlock.gateways.http.endpoints.watch import WatchHandler
from raftlock.gateways.http.guard import Guards
from raftlock.gateways.http.hosts import HostCheck
from raftlock.gateways.http.parsing.fields import show
from raftlock.gateways.http.ports import HttpHost
from raftlock.gateways.http.problems import Problem, problem_of
from raftlock.gateways.http.protocol import (
    REQUEST_ID,
    Protocol,
    as_response,
    meet_expectation,
    new_id,
)
from raftlock.gateways.http.routes import Routes
from raftlock.gateways.local.errors import NotServed, Overloaded, Refused
from raftlock.gateways.local.model import Caller
from raftlock.gateways.ports import Priority
from raftlock.gateways.shards.router import Router
from raftlock.gateways.web.handlers import PageHandlers
from raftlock.gateways.web.visit import OwnNode
from raftlock.replica.access.authorization import Rights
from raftlock.telemetry import logs
from raftlock.telemetry.exposition import Exposition, Samples
from raftlock.telemetry.histogram import DURATION_US, Histogram
from raftlock.transport.connections import address_text
from raftlock_wire.limits import (
    HTTP_IDLE_TIMEOUT_S,
)

log = logging.getLogger("raftlock.http")

STOP_TIMEOUT_S = 1.0
FINISH_TIMEOUT_S = 3.0
"""How long a stopping node lets requests finish. One that it cuts off has an unknown outcome."""
CALLER_LEFT = "499"
"""The status recorded for a request whose client disconnected, as in nginx."""
BUG = "500"
"""The status recorded when a handler raises an unexpected exception, which `Protocol` answers."""
REQUEST_ID_SIZE_MAX = 128
CONNECTIONS_OPEN = "raftlock_client_connections_open"
_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)

clock_s = partial(time.clock_gettime, _CLOCK)
"""Reads a clock that includes system suspend where possible, so that a suspend cannot extend a lease."""


class HttpServer:
    """Serves HTTP for one node."""

    def __init__(self, node: HttpHost) -> None:
        self._node = node
        self._router = Router(
            node,
            own=node.config.shard,
            count=node.config.shard_count,
            name="http",
            key_namespace=b"raftlock-http-1",
            admit=self._admit,
            clock=clock_s,
            count_requests=self._count_requests,
        )
        exposition = Exposition(self._samples) if node.config.metrics == "on" else None
        self._routes = Routes()
        LockHandlers(self._router).add_to(self._routes)
        WatchHandler(self._router, node.descriptors).add_to(self._routes)
        RecordsHandler(self._router, self._oldest_record).add_to(self._routes)
        NodeHandlers(node, self._router, exposition).add_to(self._routes)
        self._hosts = HostCheck(node.config)
        own = OwnNode(node.config.node_id, node.config.shard)
        PageHandlers(self._router, self._hosts, self._identify, own).add_to(self._routes)
        # A disconnect cancels the handler, which is how a waiting acquire is withdrawn and a watch is closed.
        self._runner = web.ServerRunner(
            web.Server(self._serve, handler_cancellation=True), shutdown_timeout=STOP_TIMEOUT_S
        )
        self._guards: Guards | None = None
        self._close_port: Callable[[], None] | None = None
        self._in_progress = 0
        self._answered: dict[tuple[str, ...], float] = {}
        self._durations: dict[str, Histogram] = {}

    # Lifecycle

    async def start(self) -> None:
        """Start listening, or raise OSError."""
        await self._runner.setup()
        server = self._runner.server
        assert server is not None
        bad_http = partial(self._node.count_http_refusal, "bad_http")
        proxies = self._node.config.proxies
        self._guards = Guards(
            lambda: Protocol(
                server,
                bad_http=bad_http,
                caller_left=self._router.caller_left,
                idle_timeout_s=HTTP_IDLE_TIMEOUT_S,
                proxies=proxies,
            ),
            self._refused,
            self._node.descriptors,
        )
        self._close_port = await self._node.listen_http(self._guards.incoming, self._refused)

    def _refused(self, address: str, reason: str, why: str) -> None:
        self._node.count_http_refusal(reason)
        self._node.warn("client_refused", address=address, reason=reason, why=why)

    def evict(self) -> bool:
        """Close an idle connection to free its descriptor. Return whether there was one."""
        return self._guards is not None and self._guards.evict()

    async def withdraw(self) -> None:
        """Withdraw the waiting acquires, and let the other requests finish, before the node stops."""
        await self._router.withdraw(within_s=FINISH_TIMEOUT_S)

    async def stop(self) -> None:
        """Stop listening, and cancel the requests in progress."""
        if self._close_port is not None:
            self._close_port()
        await self._runner.cleanup()
        await self._router.stop()

    # Requests

    async def _identify(self, caller: Caller) -> tuple[str, Rights | None]:
        """Return the principal and the rights of a visitor of the web page, or raise `NotServed`."""

        def of_connection(conn_id: int) -> tuple[str, Rights | None]:
            replica = self._node.replica
            origin = None if replica is None else replica.clients.local.get(conn_id)
            if origin is None:
                raise NotServed(unknown=False, why="the node dropped the request")
            return origin.principal, origin.rights

        return await self._router.local.authenticate(caller, of_connection)

    async def _serve(self, request: web.BaseRequest) -> web.StreamResponse:
        """Answer a request with its ID, and track it for the connection guard and the metrics."""
        assert self._guards is not None
        if request.headers.get("Expect"):
            await meet_expectation(request)
        transport = request.transport
        route, handler = self._routes.find(request)
        request[REQUEST_ID] = request_id = id_of(request)
        began_s = time.monotonic()
        code = BUG
        self._guards.request_begins(transport)
        request.content.on_eof(partial(self._guards.request_is_complete, transport))
        self._in_progress += 1
        try:
            try:
                self._check_host(request)
                response = await handler(request)
            except (Problem, Refused, NotServed) as error:
                response = _refusal(error, request_id)
                if self._node.stopping and _proxy_may_retry(request, error):
                    response.set_status(HTTPStatus.TOO_EARLY)
            if self._node.draining:
                # The client's next connection goes to a node that stays.
                response.force_close()
            code = str(response.status)
            response.headers["X-Request-Id"] = request_id
            return response
        except asyncio.CancelledError:
            code = CALLER_LEFT
            raise
        finally:
            self._in_progress -= 1
            # A refusal can precede the end of the body, whose remainder would look like the start of the next request.
            request.content.on_eof(partial(self._guards.request_ends, transport))
            self._count(route, code, int((time.monotonic() - began_s) * 1e6))
            if log.isEnabledFor(logging.DEBUG):
                self._trace(request, route, code)

    def _admit(self, shard: int, caller: Caller, priority: Priority) -> None:
        if self._node.stopping:
            # The node refuses only new connections, and a waiter that came now would not be withdrawn.
            raise NotServed(unknown=False, why="this node is being stopped")
        descriptors = self._node.descriptors
        requests, requests_max = descriptors.http_requests, descriptors.http_requests_max(priority)
        # Requests for a shard that is down pile up, and must leave room for the others'.
        share = requests_max // 2 if self._router.count > 1 else requests_max
        if requests >= requests_max:
            counted = f"{requests_max} requests"
        elif requests >= share and self._router.requests_of(shard, requests) >= share:
            counted = f"{share} requests for shard {shard}"
        else:
            return
        what = (
            "blocking acquires and watches" if priority is Priority.WAIT else "this kind of request"
        )
        why = f"{counted} are in progress on this node, which is its limit for {what}"
        self._node.warn("http_refused", address=caller.address, reason="overloaded", why=why)
        raise Overloaded(unknown=False, why=why, retry_after_ms=1_000)

    def _count_requests(self, change: int) -> None:
        self._node.descriptors.http_requests += change

    def _oldest_record(self) -> Oldest | None:
        replica = self._node.replica
        return None if replica is None else replica.recorder.oldest

    def _check_host(self, request: web.BaseRequest) -> None:
        host = request.headers.get("Host", "")
        if self._hosts.allows(host, request.path, has_key="Authorization" in request.headers):
            return
        why = f"Host: {show(host)} is not an allowed host name; add it to the node's http_hosts"
        address = "unknown" if request.transport is None else address_text(request.transport)
        address = cast("Protocol", request.protocol).forwarded_address(request) or address
        self._node.warn("http_refused", address=address, reason="host", why=why)
        raise Problem("forbidden", why, field="Host")

    # Metrics and tracing

    def _count(self, route: str, code: str, took_us: int) -> None:
        key = (route, code)
        self._answered[key] = self._answered.get(key, 0) + 1
        histogram = self._durations.get(route)
        if histogram is None:
            histogram = self._durations[route] = Histogram(DURATION_US)
        histogram.observe(took_us)

    def _samples(self) -> Samples:
        samples = self._node.samples()
        attached = cast("int", samples[CONNECTIONS_OPEN][()])
        return {
            **samples,
            CONNECTIONS_OPEN: {(): attached - self._router.local.idle_connections},
            "raftlock_http_requests_total": {**self._answered},
            "raftlock_http_request_duration_seconds": {
                (route,): (histogram, 1e-6) for route, histogram in self._durations.items()
            },
            "raftlock_http_requests_in_progress": {(): self._in_progress},
            "raftlock_http_withdrawals_in_progress": {(): self._router.withdrawals},
            "raftlock_http_connections": {(): len(self._guards) if self._guards else 0},
        }

    @staticmethod
    def _trace(request: web.BaseRequest, route: str, code: str) -> None:
        caller = request.get(CALLER)
        logs.event(
            log,
            "http_request",
            level=logging.DEBUG,
            method=request.method,
            route=route,
            code=code,
            conn=caller.conn if caller is not None else 0,
            request_id=request[REQUEST_ID],
        )


def id_of(request: web.BaseRequest) -> str:
    """Return the client's X-Request-Id if it is safe to log, and otherwise a new ID."""
    given = request.headers.get("X-Request-Id", "")
    fits = 1 <= len(given) <= REQUEST_ID_SIZE_MAX and given.isascii() and given.isprintable()
    return given if fits else new_id()


def _proxy_may_retry(request: web.BaseRequest, error: Problem | Refused | NotServed) -> bool:
    """Return whether to answer 425 instead of 503, for a proxy that has asked for it.

    A 503 can also mean an unknown outcome, and a proxy cannot read the body to tell the two apart.
    """
    if not isinstance(error, NotServed) or request.headers.get("Raftlock-Retry-Status") != "425":
        return False
    is_keyed = "Idempotency-Key" in request.headers and request.path.endswith("/acquire")
    return problem_of(error).status == HTTPStatus.SERVICE_UNAVAILABLE and (
        is_keyed or not error.unknown
    )


def _refusal(error: Problem | Refused | NotServed, request_id: str) -> web.Response:
    response = as_response(error if isinstance(error, Problem) else problem_of(error), request_id)
    if isinstance(error, Overloaded):
        # If kept alive, the connection would occupy part of the reserve.
        response.force_close()
    return response
