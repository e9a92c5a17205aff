"""The HTTP port: the checks, timing and counting that all requests share."""

import asyncio
import logging
import random
import time
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import Any

from raftlock.gateways.backend import Backend
from raftlock.gateways.core.errors import NotServed, Overloaded, Refused
from raftlock.gateways.http.callers import ApiConnection, forwarded_address
from raftlock.gateways.http.endpoints.audit import RecordsHandler
from raftlock.gateways.http.endpoints.health import NodeHandlers
from raftlock.gateways.http.endpoints.locks import NO_STORE, LockHandlers
from raftlock.gateways.http.endpoints.watch import WatchHandler
from raftlock.gateways.http.parsing.fields import show
from raftlock.gateways.http.problems import CONTENT_TYPE, Problem, problem_of
from raftlock.gateways.http.routes import Routes
from raftlock.gateways.net.guard import Guards
from raftlock.gateways.net.hosts import HostCheck
from raftlock.gateways.net.http1 import Request, Response, header_lines
from raftlock.gateways.web.handlers import PageHandlers
from raftlock.telemetry import logs
from raftlock.telemetry.histogram import DURATION_US, Histogram
from raftlock.telemetry.metrics import HTTP_REASONS
from raftlock.telemetry.samples import Samples
from raftlock.transport.hosts import Networks

log = logging.getLogger("raftlock.http")

STOP_TIMEOUT_S = 1.0
CALLER_LEFT = 499
"""The status recorded for a request whose client disconnected, as in nginx."""
BAD_EXPECTATION = Response(
    HTTPStatus.EXPECTATION_FAILED,
    header_lines({"Content-Type": "text/plain; charset=utf-8"}),
    b"the only supported Expect is 100-continue\n",
)
REQUEST_ID_SIZE_MAX = 128
_EXPECTATIONS = (b"", b"100-continue")


class HttpServer:
    """Serves a worker's HTTP port."""

    def __init__(
        self, backend: Backend, connections_max: int, samples: Callable[[], Samples]
    ) -> None:
        """`samples` returns the worker's metrics, apart from those of this port."""
        self._backend = backend
        self._router = router = backend.router
        self._more_samples = samples
        self._loop = asyncio.get_running_loop()
        order = backend.order
        self._routes = Routes()
        LockHandlers(backend).add_to(self._routes)
        WatchHandler(backend, watches_max=connections_max // 4).add_to(self._routes)
        RecordsHandler(router).add_to(self._routes)
        NodeHandlers(backend, self.samples).add_to(self._routes)
        self._hosts = HostCheck(order)
        PageHandlers(backend, self._hosts).add_to(self._routes)
        proxies = Networks.parse(order.trusted_proxies)
        connection = partial(ApiConnection, serve=self._start, proxies=proxies, backend=backend)
        self._guards = Guards(connection, self.refused, connections_max)
        self.incoming = self._guards.incoming
        self._running: set[asyncio.Task[Any]] = set()
        self._answered: dict[tuple[str, int], int] = {}
        self._durations: dict[str, Histogram] = {}
        self._refusals = dict.fromkeys(HTTP_REASONS, 0)

    def refused(self, address: str, reason: str, why: str) -> None:
        """Count and log a connection that was refused or dropped."""
        self._refusals[reason] += 1
        self._backend.warn("client_refused", address=address, reason=reason, why=why)

    async def stop(self) -> None:
        """Close the connections, and cancel the requests in progress."""
        await self._wait_for_requests()
        await self._guards.close()
        await self._wait_for_requests()

    async def _wait_for_requests(self) -> None:
        if self._running:
            await asyncio.wait(self._running, timeout=STOP_TIMEOUT_S)

    # Requests

    def _start(self, request: Request) -> None:
        request_id = id_of(request)
        request.added_headers = b"X-Request-Id: %b\r\n" % request_id.encode()
        if request.error:
            self._refusals["bad_http"] += 1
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
            if self._backend.supervisor.state.draining:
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
        if self._router.is_stopping and _proxy_may_retry(request, error):
            response.status = HTTPStatus.TOO_EARLY
        return response

    def _check_host(self, request: Request) -> None:
        host = request.header(b"host") or ""
        if self._hosts.allows(host, request.path, has_key=b"authorization" in request.headers):
            return
        why = f"Host: {show(host)} is not an allowed host name; add it to http_hosts"
        address = forwarded_address(request) or request.connection.guard.address
        self._backend.warn("http_refused", address=address, reason="host", why=why)
        raise Problem("forbidden", why, field="Host")

    # Metrics and tracing

    def _count(self, route: str, code: int, took_us: int) -> None:
        key = (route, code)
        self._answered[key] = self._answered.get(key, 0) + 1
        histogram = self._durations.get(route)
        if histogram is None:
            histogram = self._durations[route] = Histogram(DURATION_US)
        histogram.observe(took_us)

    def samples(self) -> Samples:
        """Return the worker's metrics."""
        return {
            **self._more_samples(),
            "raftlock_http_connections_refused_total": {
                (reason,): count for reason, count in self._refusals.items()
            },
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
            address=forwarded_address(request) or request.connection.guard.address,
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
    why = f"this is a bug in raftlock; see the http_failed event with request ID {request_id} in the log"
    return _as_response(Problem("internal", why), request_id)


def _as_response(problem: Problem, request_id: str) -> Response:
    problem.extra["requestId"] = request_id
    headers = header_lines({"Content-Type": CONTENT_TYPE, **NO_STORE, **problem.headers()})
    return Response(problem.status, headers, problem.body())
