"""Adapts aiohttp's connection handler: malformed requests and handler bugs are answered as problem details too.

It also breaks the reference cycles that aiohttp's errors form. Each holds a whole request, and a node never collects
old garbage.
"""

import asyncio
import logging
import random
import secrets
from collections.abc import Callable
from http import HTTPStatus

from aiohttp import HttpVersion11, web
from aiohttp.http_exceptions import LineTooLong

from raftlock.gateways.http.problems import CONTENT_TYPE, Problem
from raftlock.gateways.local.model import Caller
from raftlock.telemetry import logs
from raftlock.transport.connections import address_text
from raftlock.transport.hosts import NOBODY, Networks
from raftlock.transport.proxies import forwarded_for
from raftlock.transport.tls import shown_name
from raftlock_wire.limits import HTTP_HEADER_SIZE_MAX

log = logging.getLogger("raftlock.http")

REQUEST_ID = web.RequestKey("request_id", str)


class Protocol(web.RequestHandler):
    """aiohttp's protocol for one connection.

    It calls `bad_http` for each malformed request, and `caller_left` for each caller that will send no more.
    """

    __slots__ = ("_bad_http", "_caller", "_caller_left", "_forwarded", "_proxies")

    def __init__(
        self,
        manager: web.Server,
        *,
        bad_http: Callable[[], None],
        caller_left: Callable[[Caller], None],
        idle_timeout_s: float,
        proxies: Networks = NOBODY,
    ) -> None:
        super().__init__(
            manager,
            loop=asyncio.get_running_loop(),
            keepalive_timeout=idle_timeout_s,
            # Handlers refuse compressed bodies, so a decompression bomb never expands in memory.
            auto_decompress=False,
            max_field_size=HTTP_HEADER_SIZE_MAX,
            access_log=None,  # type: ignore[arg-type]  # aiohttp documents None as off
        )
        self._bad_http = bad_http
        self._caller_left = caller_left
        self._caller: Caller | None = None
        self._proxies = proxies
        self._forwarded = ""
        """The address that X-Forwarded-For gave for `_caller`, if any."""

    def forwarded_address(self, request: web.BaseRequest) -> str:
        """Return the client's address if a trusted proxy states one in this request, and otherwise ""."""
        if not self._proxies or self.transport is None:
            return ""
        headers = request.headers.getall("X-Forwarded-For", ())
        return (
            forwarded_for(address_text(self.transport), headers, self._proxies) if headers else ""
        )

    def caller(self, request: web.BaseRequest, credentials: str | None) -> Caller:
        """Return who sends a request with this API key. A proxy may send those of many on one connection."""
        forwarded, last = self.forwarded_address(request), self._caller
        if last and forwarded == self._forwarded and _same_key(last.credentials, credentials):
            return last
        self._forget_caller()
        self._forwarded = forwarded
        if self.transport is None:
            return Caller(address="unknown", credentials=credentials)
        self._caller = Caller(
            address=forwarded or address_text(self.transport),
            # The certificate of a connection that forwards requests is the proxy's, not the caller's.
            principal="" if forwarded else shown_name(self.transport),
            credentials=credentials,
            stays=True,
        )
        return self._caller

    def connection_lost(self, exc: BaseException | None) -> None:
        """Cancel the request in progress, and let go of what is kept for the caller."""
        super().connection_lost(exc)
        self._forget_caller()

    def _forget_caller(self) -> None:
        if self._caller is not None:
            self._caller_left(self._caller)
            self._caller = None

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = HTTPStatus.INTERNAL_SERVER_ERROR,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Answer a malformed request or a handler's exception, and close the connection."""
        request_id = request.get(REQUEST_ID) or new_id()
        if status == HTTPStatus.INTERNAL_SERVER_ERROR:
            problem = self._bug(request, request_id)
        else:
            self._bad_http()
            first_line = (message or str(exc)).strip().partition("\n")[0]
            if isinstance(exc, LineTooLong):
                # aiohttp quotes the line, which may hold a token.
                first_line = f"a line is too long; a header may have {HTTP_HEADER_SIZE_MAX} bytes"
            problem = Problem(
                "bad-request", f"malformed HTTP request: {first_line:.200}", field="request"
            )
        if request.writer is not None and request.writer.output_size > 0:
            raise ConnectionError("the response has already started")
        response = as_response(problem, request_id)
        response.force_close()
        return response

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Send a response, after breaking the reference cycles of its errors."""
        _drop_traceback(resp)
        try:
            return await super().finish_response(request, resp, start_time)
        finally:
            # Data that followed an upgrade request is parsed only now.
            self._drop_queued_tracebacks()

    def data_received(self, data: bytes) -> None:
        """Parse incoming data."""
        super().data_received(data)
        self._drop_queued_tracebacks()

    def _drop_queued_tracebacks(self) -> None:
        # Do this while they are still queued: if the client disconnects, they are never answered.
        for message, _ in self._messages:
            _drop_traceback(getattr(message, "exc", None))

    @staticmethod
    def _bug(request: web.BaseRequest, request_id: str) -> Problem:
        logs.event(
            log,
            "http_failed",
            level=logging.ERROR,
            exc_info=True,
            method=request.method,
            path=f"{request.path:.200}",
            request_id=request_id,
        )
        why = f"this is a bug in raftlock; see the http_failed event with request ID {request_id} in the node's log"
        return Problem("internal", why)


async def meet_expectation(request: web.BaseRequest) -> None:
    """Tell a client that sent `Expect: 100-continue` to send its body, and refuse any other expectation."""
    if request.version != HttpVersion11:
        return
    if request.headers["Expect"].lower() != "100-continue":
        raise web.HTTPExpectationFailed(text="the only supported Expect is 100-continue\n")
    await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
    # The response itself has not started, so an error can still be answered.
    request.writer.output_size = 0
    await request.writer.drain()


def _same_key(one: str | None, other: str | None) -> bool:
    if one is None or other is None:
        return one is other
    # Behind a proxy, the time that this takes must not tell one caller about another's key.
    return secrets.compare_digest(one, other)


def _drop_traceback(raised: object) -> None:
    """Drop an exception's traceback, whose frames refer back to it."""
    if isinstance(raised, BaseException):
        raised.__traceback__ = None


def new_id() -> str:
    """Generate a request ID. It is no secret."""
    return random.randbytes(8).hex()


def as_response(problem: Problem, request_id: str) -> web.Response:
    """Return the response for a problem."""
    headers = {
        "Content-Type": CONTENT_TYPE,
        "Cache-Control": "no-store",
        "X-Request-Id": request_id,
        **problem.headers(),
    }
    problem.extra["requestId"] = request_id
    return web.Response(status=problem.status, body=problem.body(), headers=headers)
