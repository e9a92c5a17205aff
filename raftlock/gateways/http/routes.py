"""Finds a request's handler."""

import re
from collections.abc import Awaitable, Callable
from typing import NamedTuple
from urllib.parse import unquote

from raftlock.gateways.http.problems import Problem
from raftlock.gateways.net.http1 import Request, Response

type Handler = Callable[[Request], Awaitable[Response | None]]
"""It returns None if it has streamed its response."""

GET = ("GET", "HEAD")
POST = ("POST",)
RESOURCE = "{resource}"
"""At the end of a pattern, it matches one or more characters of any kind."""


class Route(NamedTuple):
    """A handler, and its pattern, which unlike a path is safe as a metric label."""

    pattern: str
    handler: Handler


class Routes:
    """The endpoints of a server."""

    def __init__(self) -> None:
        self._exact: dict[str, dict[str, Route]] = {}
        self._prefixed: dict[str, dict[str, Route]] = {}

    def add(self, methods: tuple[str, ...], pattern: str, handler: Handler) -> None:
        """Add an endpoint."""
        table = self._prefixed if pattern.endswith(RESOURCE) else self._exact
        by_method = table.setdefault(pattern.removesuffix(RESOURCE), {})
        by_method.update(dict.fromkeys(methods, Route(pattern, handler)))

    def find(self, request: Request) -> Route:
        """Return the request's route, or one whose handler answers 404 or 405."""
        path, method = _decoded(request.path), request.method
        return (
            self._exact.get(path, {}).get(method)
            or self._below_prefix(path).get(method)
            or Route("unknown", self._refuse)
        )

    def _below_prefix(self, path: str) -> dict[str, Route]:
        for prefix, by_method in self._prefixed.items():
            if path.startswith(prefix) and path != prefix:
                return by_method
        return {}

    async def _refuse(self, request: Request) -> Response:
        path = _decoded(request.path)
        if allowed := ", ".join(sorted(self._exact.get(path, {}) | self._below_prefix(path))):
            why = f"{request.method!a} is not supported on this path; use {allowed}"
            raise Problem("method-not-allowed", why, allowed=allowed)
        there = "GET /api/v1/openapi.json lists the endpoints"
        raise Problem("not-found", f"no such path: {path!a}; {there}")


def _decoded(path: str) -> str:
    """Decode a path, apart from the slashes within its segments."""
    return unquote(re.sub("%(?=2[Ff5])", "%25", path)) if "%" in path else path
