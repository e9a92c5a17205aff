"""The page's endpoints: its frame, its static files, the current view, and force-release."""

import asyncio
from collections.abc import Awaitable, Mapping
from functools import partial
from http import HTTPStatus
from urllib.parse import parse_qsl

from raftlock.gateways.backend import Backend
from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.grants import force_release
from raftlock.gateways.cluster.router import together
from raftlock.gateways.core.errors import NotServed, Refused
from raftlock.gateways.http.callers import caller_of
from raftlock.gateways.http.endpoints.locks import answer, read
from raftlock.gateways.http.parsing import bodies
from raftlock.gateways.http.parsing.fields import up_to
from raftlock.gateways.http.parsing.queries import query_of, shard
from raftlock.gateways.http.problems import Problem, bad_field, problem_of
from raftlock.gateways.http.routes import GET, POST, Routes
from raftlock.gateways.net.hosts import HostCheck
from raftlock.gateways.net.http1 import Request, Response, header_lines
from raftlock.gateways.web import safety
from raftlock.gateways.web.rendering import STATIC_TYPES, Renderer
from raftlock.gateways.web.views import charts, nodes, search, shards, top
from raftlock.gateways.web.views.audit_budget import AuditBudget
from raftlock.gateways.web.views.contention import Contention
from raftlock.gateways.web.views.history import Histories
from raftlock.gateways.web.visit import OwnNode, Visit
from raftlock_wire.limits import NUMBER_MAX

type View = tuple[str, dict[str, object]]
"""The name of a template, and its values."""


class PageHandlers:
    """Serves the web page."""

    def __init__(self, backend: Backend, hosts: HostCheck) -> None:
        self._backend = backend
        self._router = backend.router
        self._hosts = hosts
        order = backend.order
        self._own = own = OwnNode(order.node_id, order.shard) if order.node_id else None
        self._served_by = "node" if own else "gateway"
        budget = AuditBudget()
        self._contention = Contention(budget)
        self._histories = Histories(budget)
        self._loading: asyncio.Future[Renderer] | None = None

    def add_to(self, routes: Routes) -> None:
        """Add the routes."""
        routes.add(GET, "/", self.frame)
        routes.add(GET, "/web/view", self.view)
        routes.add(POST, "/web/force-release", self.force_release)
        for name in STATIC_TYPES:
            routes.add(GET, f"/web/{name}", partial(self.static, name))

    async def frame(self, request: Request) -> Response:
        """GET /: the same for everybody, with nothing about the cluster."""
        renderer = await self._renderer()
        query = dict(parse_qsl(request.query, keep_blank_values=True))
        current = "locks" if "lock" in query else query.get("view")
        return _html(renderer.render("frame", current=current, served_by=self._served_by))

    async def static(self, name: str, request: Request) -> Response:
        """GET /web/NAME."""
        file = (await self._renderer()).static[name]
        headers = {**safety.HEADERS, "Cache-Control": "no-cache", "ETag": file.etag}
        if request.header(b"if-none-match") == file.etag:
            return Response(HTTPStatus.NOT_MODIFIED, header_lines(headers))
        headers["Content-Type"] = file.content_type
        return Response(HTTPStatus.OK, header_lines(headers), file.body)

    async def view(self, request: Request) -> Response:
        """GET /web/view?…: the contents for the query of the page's own URL."""
        safety.require_own_page(request)
        return _html(*await self.render_view(caller_of(request), request.query))

    async def render_view(
        self, caller: Awaitable[Caller], raw_query: str
    ) -> tuple[bytes, int, dict[str, str]]:
        """Return a view's HTML, status and further headers."""
        visit, status = None, int(HTTPStatus.OK)
        headers: dict[str, str] = {}
        try:
            visit = self._begin(await caller)
            query = query_of(raw_query)
            visit = visit.on(self._shard_in_view(query, visit.shard))
            template, values = await self._view(visit, query)
        except (Problem, Refused, NotServed) as error:
            status, headers, (template, values) = self._failure(error)
        own_shard = self._own.shard if self._own and self._router.count > 1 else None
        values |= {"own": self._own, "own_shard": own_shard, "served_by": self._served_by}
        renderer = await self._renderer()
        return renderer.render(template, visit=visit, **values), status, headers

    def _begin(self, caller: Caller) -> Visit:
        principal, rights = caller.principal, self._backend.authenticator.rights(caller)
        own_shard = self._own.shard if self._own else None
        return Visit(self._router, own_shard or 0, own_shard, caller, principal, rights)

    def _awaits_cluster(self) -> bool:
        return self._own is not None and not self._backend.supervisor.state.cluster_id

    def _shard_in_view(self, query: Mapping[str, str], default: int) -> int:
        if "lock" in query:
            return self._router.number_of(query["lock"])
        chosen = None if "view" in query else shard(query, self._router.count)
        return default if chosen is None else chosen

    async def _view(self, visit: Visit, query: Mapping[str, str]) -> View:
        if visit.must_sign_in or (query.get("view") == "sign-in" and not visit.caller.credential):
            await visit.confirm()
            return "sign_in", {"refusal": ""}
        if "lock" in query:
            from raftlock.gateways.web.views import lock

            await visit.confirm()
            if not (visit.cluster or visit.is_loaded):
                raise NotServed(unknown=False, why=visit.why_not_loaded)
            return "lock", {"lock": await lock.describe(visit, query, self._histories)}
        visits = [visit if n == visit.shard else visit.on(n) for n in range(self._router.count)]
        await together([one.confirm() for one in visits])
        if query.get("view") == "top":
            return "top", await top.rank(visits, query)
        tables = [one.for_reading() for one in visits]
        if query.get("view") == "locks":
            if not (visit.is_sharded or visit.is_loaded):
                raise NotServed(unknown=False, why=visit.why_not_loaded)
            return "search", {"search": await search.find(visit, tables, query)}
        details = await visit.details() if visit.status else None
        samples, peers = (details.samples, details.peers) if details else ((), ())
        others = [] if query.get("shard") else [one for one in tables if one.shard != visit.shard]
        values: dict[str, object] = {
            "set": shards.summary(visits),
            "health": nodes.health(visit, peers),
            "contended": await self._contention.top(visit, details, others) if details else None,
            "charts": charts.charts(visit.status.get("id", 0), samples, visit.cluster),
        }
        return "overview", values

    def _failure(self, error: Problem | Refused | NotServed) -> tuple[int, dict[str, str], View]:
        problem = error if isinstance(error, Problem) else problem_of(error)
        view: View = "problem", {"kind": problem.kind, "detail": problem.detail}
        if problem.status == HTTPStatus.UNAUTHORIZED:
            view = "sign_in", {"refusal": problem.detail}
        elif self._awaits_cluster():
            view = "problem", {"kind": "no-cluster", "detail": ""}
        return problem.status, problem.headers(), view

    async def force_release(self, request: Request) -> Response:
        """POST /web/force-release: as in the API, but only of the token that the page showed."""
        safety.require_own_page(request)
        host, has_key = request.header(b"host") or "", b"authorization" in request.headers
        if not self._hosts.allows_change_from_page(host, has_key=has_key):
            raise Problem("forbidden", "add this page's host to http_hosts by name")
        ending = bodies.ending(await read(request, own_page=True))
        if not ending.token:
            raise bad_field("lockToken", "this field is required", up_to(NUMBER_MAX))
        caller = await caller_of(request)
        _, ended = await force_release(self._router.of(ending.resource), ending, caller)
        return answer({"ended": ended})

    async def _renderer(self) -> Renderer:
        if self._loading is None:
            self._loading = asyncio.get_running_loop().run_in_executor(None, Renderer)
        # A caller that hangs up must not cancel the loading for everybody.
        return await asyncio.shield(self._loading)


def _html(
    body: bytes, status: int = HTTPStatus.OK, headers: Mapping[str, str] | None = None
) -> Response:
    every = {**safety.HEADERS, "Content-Type": "text/html; charset=utf-8", **(headers or {})}
    return Response(status, header_lines(every), body)
