"""aiohttp's side of a connection, with this interface's last word: what no handler answered is a problem too.

It owns the answers to what is no HTTP, and to a bug in a handler. It opens the cycles that aiohttp's refusals are part of:
each holds a whole request, and a node never collects what is old (`garbage`). It must not know what a request asks for.
"""

import asyncio
import logging
import secrets
from collections.abc import Callable
from http import HTTPStatus

from aiohttp import web

from raftlock.gateways.http.problems import CONTENT_TYPE, Problem
from raftlock.telemetry import logs

log = logging.getLogger("raftlock.http")

REQUEST_ID = web.RequestKey("request_id", str)
"""Under which a request keeps its id."""


class Protocol(web.RequestHandler):
    """aiohttp's protocol of one connection. Made with `bad_http`, which is told of what is no HTTP."""

    __slots__ = ("_bad_http",)

    def __init__(
        self, manager: web.Server, *, bad_http: Callable[[], None], idle_timeout_s: float
    ) -> None:
        super().__init__(
            manager,
            loop=asyncio.get_running_loop(),
            keepalive_timeout=idle_timeout_s,
            # A body is read as it comes: `read` refuses encodings, and none grows in this node's memory.
            auto_decompress=False,
            access_log=None,  # type: ignore[arg-type]  # aiohttp's own word for none
        )
        self._bad_http = bad_http

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = HTTPStatus.INTERNAL_SERVER_ERROR,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Answer what was not answered, and close the connection (aiohttp.web.RequestHandler)."""
        request_id = request.get(REQUEST_ID) or new_id()
        if status == HTTPStatus.INTERNAL_SERVER_ERROR:
            problem = self._bug(request, request_id)
        else:
            self._bad_http()
            first_line = (message or str(exc)).strip().partition("\n")[0]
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
        """Send an answer (aiohttp.web.RequestHandler)."""
        _forget_frames(resp)
        match_info = getattr(request, "_match_info", None)
        if match_info is not None and match_info.http_exception is not None:
            _forget_frames(match_info.http_exception)
            # The route of a 404 or 405 is made for this one request, and refers to itself.
            vars(match_info.route).clear()
        try:
            return await super().finish_response(request, resp, start_time)
        finally:
            # What came behind a request for an upgrade is parsed only now.
            self._forget_frames_of_errors()

    def data_received(self, data: bytes) -> None:
        """Parse what came (asyncio.Protocol)."""
        super().data_received(data)
        self._forget_frames_of_errors()

    def _forget_frames_of_errors(self) -> None:
        # While they wait for their answer: a caller who hangs up may never have one.
        for message, _ in self._messages:
            _forget_frames(getattr(message, "exc", None))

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


def _forget_frames(raised: object) -> None:
    """Drop the traceback of what is an exception: the frames in it refer back to it."""
    if isinstance(raised, BaseException):
        raised.__traceback__ = None


def new_id() -> str:
    """Return an id for a request that came without one."""
    return secrets.token_hex(8)


def as_response(problem: Problem, request_id: str) -> web.Response:
    """Return a problem as an answer to a request."""
    headers = {
        "Content-Type": CONTENT_TYPE,
        "Cache-Control": "no-store",
        "X-Request-Id": request_id,
        **problem.headers(),
    }
    problem.extra["requestId"] = request_id
    return web.Response(status=problem.status, body=problem.body(), headers=headers)
