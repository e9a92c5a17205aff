"""A node's HTTP server: its lifecycle, and the checks, timing and counting that all requests share."""

import asyncio
import logging
import random
import time
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import Any, cast

from raftlock.audit import Oldest
from raftlock.gateways.http.callers import ApiConnection, forwarded_address
from raftlock.gateways.http.endpoints.audit import RecordsHandler
from raftlock.gateways.http.endpoints.health import NodeHandlers
from raftlock.gateways.http.endpoints.locks import NO_STORE, LockHandlers
from raftlock.gateways.http.endpoints.watch import WatchHandler
from raftlock.gateways.http.parsing.fields import show
from raftlock.gateways.http.ports import HttpHost
from raftlock.gateways.http.problems import CONTENT_TYPE, Problem, problem_of
from raftlock.gateways.http.routes import Routes
from raftlock.gateways.local.errors import NotServed, Overloaded, Refused
from raftlock.gateways.local.model import Caller
from raftlock.gateways.net.guard import Guards
from raftlock.gateways.net.hosts import HostCheck
from raftlock.gateways.net.http1 import Request, Response, header_lines
from raftlock.gateways.ports import Priority
from raftlock.gateways.shards.router import Router
from raftlock.gateways.web.handlers import PageHandlers
from raftlock.gateways.web.visit import OwnNode
from raftlock.replica.access.authorization import Rights
from raftlock.telemetry import logs
from raftlock.telemetry.exposition import Exposition, Samples
from raftlock.telemetry.histogram import DURATION_US, Histogram

log = logging.getLogger("raftlock.http")

STOP_TIMEOUT_S = 1.0
FINISH_TIMEOUT_S = 3.0
"""How long a stopping node lets requests finish. One that it cuts off has an unknown outcome."""
CALLER_LEFT = 499
"""The status recorded for a request whose client disconnected, as in nginx."""
BAD_EXPECTATION = Response(
    HTTPStatus.EXPECTATION_FAILED,
    header_lines({"Content-Type": "text/plain; charset=utf-8"}),
    b"the only supported Expect is 100-continue\n",
)
REQUEST_ID_SIZE_MAX = 128
CONNECTIONS_OPEN = "raftlock_client_connections_open"
_EXPECTATIONS = (b"", b"100-continue")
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
        connection = partial(
            ApiConnection,
            serve=self._start,
            proxies=node.config.proxies,
            caller_left=self._router.caller_left,
        )
        self._guards = Guards(connection, self._refused, node.descriptors)
        self._close_port: Callable[[], None] | None = None
        self._running: set[asyncio.Task[Any]] = set()
        self._answered: dict[tuple[str, int], int] = {}
        self._durations: dict[str, Histogram] = {}

    # Lifecycle

    async def start(self) -> None:
        """Start listening, or raise OSError."""
        self._loop = asyncio.get_running_loop()
        self._close_port = await self._node.listen_http(self._guards.incoming, self._refused)

    def _refused(self, address: str, reason: str, why: str) -> None:
        self._node.count_http_refusal(reason)
        self._node.warn("client_refused", address=address, reason=reason, why=why)

    def evict(self) -> bool:
        """Close an idle connection to free its descriptor. Return whether there was one."""
        return self._guards.evict()

    async def withdraw(self) -> None:
        """Withdraw the waiting acquires, and let the other requests finish, before the node stops."""
        await self._router.withdraw(within_s=FINISH_TIMEOUT_S)

    async def stop(self) -> None:
        """Stop listening, and cancel the requests in progress."""
        if self._close_port is not None:
            self._close_port()
        await self._wait_for_requests()
        await self._guards.close()
        await self._wait_for_requests()
        await self._router.stop()

    async def _wait_for_requests(self) -> None:
        if self._running:
            await asyncio.wait(self._running, timeout=STOP_TIMEOUT_S)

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

    def _start(self, request: Request) -> None:
        request_id = id_of(request)
        request.added_headers = b"X-Request-Id: %b\r\n" % request_id.encode()
        if request.error:
            self._node.count_http_refusal("bad_http")
            why = f"malformed HTTP request: {request.error}"
            request.respond(_as_response(Problem("bad-request", why, field="request"), request_id))
        elif request.is_1_1 and request.headers.get(b"expect", b"").lower() not in _EXPECTATIONS:
            request.respond(BAD_EXPECTATION)
        else:
            asyncio.Task(self._serve(request, request_id), loop=self._loop, eager_start=True)

    async def _serve(self, request: Request, request_id: str) -> None:
        """Answer a request, and count it."""
        task = asyncio.current_task(self._loop)
        assert task is not None
        self._running.add(task)
        # This is how a waiting acquire is withdrawn and a watch is closed.
        request.on_hang_up = task.cancel
        route, handler = self._routes.find(request)
        began_s = time.monotonic()
        try:
            try:
                self._check_host(request)
                response = await handler(request)
            except (Problem, Refused, NotServed) as error:
                response = self._refusal(request, request_id, error)
            except Exception:  # noqa: BLE001
                response = _bug(request, request_id)
            if self._node.draining:
                # The client's next connection goes to a node that stays.
                request.keep_alive = False
            if response is not None and not request.status:
                request.respond(response)
            elif response is not None:
                # A stream has failed halfway, which only closing the connection can tell the client.
                request.status = response.status
        except asyncio.CancelledError:
            request.status = CALLER_LEFT
            raise
        finally:
            self._running.discard(task)
            # A cancelled task keeps its traceback, and with it this frame.
            del task
            if not request.is_answered:
                request.connection.close()
            self._count(route, request.status, int((time.monotonic() - began_s) * 1e6))
            if log.isEnabledFor(logging.DEBUG):
                self._trace(request, request_id, route)

    def _refusal(
        self, request: Request, request_id: str, error: Problem | Refused | NotServed
    ) -> Response:
        problem = error if isinstance(error, Problem) else problem_of(error)
        response = _as_response(problem, request_id)
        if isinstance(error, Overloaded):
            # If kept alive, the connection would occupy part of the reserve.
            request.keep_alive = False
        if self._node.stopping and _proxy_may_retry(request, error):
            response.status = HTTPStatus.TOO_EARLY
        return response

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

    def _check_host(self, request: Request) -> None:
        host = request.header(b"host") or ""
        if self._hosts.allows(host, request.path, has_key=b"authorization" in request.headers):
            return
        why = f"Host: {show(host)} is not an allowed host name; add it to the node's http_hosts"
        address = forwarded_address(request) or request.connection.guard.address
        self._node.warn("http_refused", address=address, reason="host", why=why)
        raise Problem("forbidden", why, field="Host")

    # Metrics and tracing

    def _count(self, route: str, code: int, took_us: int) -> None:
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
            "raftlock_http_requests_total": {
                (route, f"{code:d}"): count for (route, code), count in self._answered.items()
            },
            "raftlock_http_request_duration_seconds": {
                (route,): (histogram, 1e-6) for route, histogram in self._durations.items()
            },
            "raftlock_http_requests_in_progress": {(): len(self._running)},
            "raftlock_http_withdrawals_in_progress": {(): self._router.withdrawals},
            "raftlock_http_connections": {(): len(self._guards)},
        }

    @staticmethod
    def _trace(request: Request, request_id: str, route: str) -> None:
        logs.event(
            log,
            "http_request",
            level=logging.DEBUG,
            method=request.method,
            route=route,
            code=f"{request.status:d}",
            conn=request.caller.conn if request.caller is not None else 0,
            request_id=request_id,
        )


def id_of(request: Request) -> str:
    """Return the client's X-Request-Id if it is safe to log, and otherwise a new ID."""
    given = request.header(b"x-request-id") or ""
    fits = 1 <= len(given) <= REQUEST_ID_SIZE_MAX and given.isascii() and given.isprintable()
    return given if fits else random.randbytes(8).hex()


def _proxy_may_retry(request: Request, error: Problem | Refused | NotServed) -> bool:
    """Return whether to answer 425 instead of 503, for a proxy that has asked for it.

    A 503 can also mean an unknown outcome, and a proxy cannot read the body to tell the two apart.
    """
    if not isinstance(error, NotServed) or request.header(b"raftlock-retry-status") != "425":
        return False
    is_keyed = b"idempotency-key" in request.headers and request.path.endswith("/acquire")
    return problem_of(error).status == HTTPStatus.SERVICE_UNAVAILABLE and (
        is_keyed or not error.unknown
    )


def _bug(request: Request, request_id: str) -> Response:
    """Log the exception that is being handled, and return the response for it."""
    asked = {"method": request.method, "path": f"{request.path:.200}", "request_id": request_id}
    logs.event(log, "http_failed", level=logging.ERROR, exc_info=True, **asked)
    request.keep_alive = False
    why = f"this is a bug in raftlock; see the http_failed event with request ID {request_id} in the node's log"
    return _as_response(Problem("internal", why), request_id)


def _as_response(problem: Problem, request_id: str) -> Response:
    problem.extra["requestId"] = request_id
    headers = header_lines({"Content-Type": CONTENT_TYPE, **NO_STORE, **problem.headers()})
    return Response(problem.status, headers, problem.body())
