"""Finds a request's handler. aiohttp's application and router do far more than this API needs, for every request."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from aiohttp import web

from raftlock.gateways.http.problems import Problem

type Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]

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

    def find(self, request: web.BaseRequest) -> Route:
        """Return the request's route, or one whose handler answers 404 or 405."""
        path, method = request.rel_url.path_safe, request.method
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

    async def _refuse(self, request: web.BaseRequest) -> web.StreamResponse:
        path = request.rel_url.path_safe
        if allowed := ", ".join(sorted(self._exact.get(path, {}) | self._below_prefix(path))):
            why = f"{request.method!a} is not supported on this path; use {allowed}"
            raise Problem("method-not-allowed", why, allowed=allowed)
        there = "GET /api/v1/openapi.json lists the endpoints"
        raise Problem("not-found", f"no such path: {request.path!a}; {there}")
