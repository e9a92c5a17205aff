"""The lock endpoints, which translate between JSON and the local client. `openapi` describes them."""

import asyncio
import time
from typing import Any, cast

from aiohttp import StreamReader, web

from raftlock.gateways.http import views
from raftlock.gateways.http.parsing import bodies, decoding, fields, queries
from raftlock.gateways.http.problems import Problem, bad_field, line
from raftlock.gateways.http.protocol import Protocol
from raftlock.gateways.http.routes import GET, POST, RESOURCE, Routes
from raftlock.gateways.local.model import Caller, Lease
from raftlock.gateways.shards import lists
from raftlock.gateways.shards.router import Router
from raftlock_wire.limits import HTTP_BODY_SIZE_MAX, HTTP_HEADER_TIMEOUT_S
from raftlock_wire.messages import ListBy

PREFIX = "/api/v1/locks"
LEADERS = "/api/v1/leaders"
CALLER = web.RequestKey("caller", Caller)
NO_STORE = {"Cache-Control": "no-store"}
_ANSWER_HEADERS = {"Content-Type": "application/json", **NO_STORE}


class LockHandlers:
    """One handler per lock operation."""

    def __init__(self, router: Router) -> None:
        self._router = router

    def add_to(self, routes: Routes) -> None:
        """Add the routes."""
        routes.add(POST, f"{PREFIX}/acquire", self.acquire)
        routes.add(POST, f"{PREFIX}/renew", self.renew)
        routes.add(POST, f"{PREFIX}/release", self.release)
        routes.add(POST, f"{PREFIX}/check", self.check)
        routes.add(POST, f"{PREFIX}/force-release", self.force_release)
        routes.add(POST, f"{PREFIX}/change-metadata", self.change_metadata)
        routes.add(GET, PREFIX, self.list)
        routes.add(GET, f"{PREFIX}/{RESOURCE}", self.get)
        routes.add(GET, f"{LEADERS}/{RESOURCE}", self.leader)

    async def acquire(self, request: web.BaseRequest) -> web.Response:
        """POST …/acquire."""
        wanted = bodies.acquire_order(await read(request))
        key = bodies.idempotency_key(request.headers.get("Idempotency-Key"))
        # The shard of the first name refuses claims that do not all have its placement key.
        client = self._router.of(wanted.resource)
        acquired = await client.acquire(wanted, key=key, caller=caller_of(request))
        try:
            body = self._lease_json(acquired.lease)
        except Problem:
            acquired.settle(delivered=False)
            raise
        transport = request.transport
        acquired.settle(delivered=transport is not None and not transport.is_closing())
        return answer(body)

    async def renew(self, request: web.BaseRequest) -> web.Response:
        """POST …/renew."""
        grant, ttl_ms = bodies.renewal(await read(request))
        lease = await self._router.of(grant.resource).renew(grant, caller_of(request), ttl_ms)
        return answer(self._lease_json(lease))

    async def release(self, request: web.BaseRequest) -> web.Response:
        """POST …/release."""
        grant = bodies.grant(await read(request))
        released, forcing = await self._router.of(grant.resource).release(grant, caller_of(request))
        return answer({"success": True, "released": released, **views.if_forced(forcing)})

    async def change_metadata(self, request: web.BaseRequest) -> web.Response:
        """POST …/change-metadata."""
        change = bodies.metadata_change(await read(request))
        client = self._router.of(change.grant.resource)
        serial = await client.change_metadata(change, caller_of(request))
        return answer({"success": True, "serial": serial})

    async def check(self, request: web.BaseRequest) -> web.Response:
        """POST …/check."""
        grant = bodies.grant(await read(request))
        checked = await self._router.of(grant.resource).check(grant, caller_of(request))
        return answer(
            {
                "held": checked.held,
                "status": checked.status.name,
                "currentToken": checked.current_token or None,
                **views.if_forced(checked.forcing),
            }
        )

    async def force_release(self, request: web.BaseRequest) -> web.Response:
        """POST …/force-release."""
        ending = bodies.ending(await read(request), has_key="Idempotency-Key" in request.headers)
        client = self._router.of(ending.resource)
        token, ended = await client.force_release(ending, caller_of(request))
        when = "now" if ending.now else "at_expiry"
        return answer({"success": True, "ended": ended, "lockToken": token or None, "when": when})

    async def get(self, request: web.BaseRequest) -> web.Response:
        """GET …/{resource}?cursor=&limit=&stale=."""
        resource = _resource_of(request)
        wanted = queries.description(resource, queries.query_of(request.rel_url.raw_query_string))
        lock, page = await self._router.of(resource).get(wanted, caller_of(request))
        if lock is None:
            raise Problem("not-found", f"{resource!r} is not held", **views.description(page))
        return answer({**views.lock(lock), **views.description(page)})

    async def leader(self, request: web.BaseRequest) -> web.Response:
        """GET /api/v1/leaders/{resource}?stale=."""
        resource = _resource_of(request)
        query = queries.query_of(request.rel_url.raw_query_string)
        fields.only(query, ("stale",))
        stale = queries.stale(query)
        client = self._router.of(resource)
        leader, age_ms = await client.leader(resource, caller_of(request), stale=stale)
        if leader is None:
            raise Problem("not-found", f"{resource!r} has no leader", ageMs=age_ms)
        return answer({**views.leader(leader), "ageMs": age_ms})

    async def list(self, request: web.BaseRequest) -> web.Response:
        """GET …?prefix=&owner=&show=&cursor=&limit=&stale=&shard=."""
        router, query = self._router, queries.query_of(request.rel_url.raw_query_string)
        page = queries.page(query)
        shards = lists.shards_of(router, page, only=queries.shard(query, router.count))
        locks, cursor, age_ms = await lists.list_locks(router, shards, page, caller_of(request))
        view = views.claim if page.by >= ListBy.HOLDERS_BY_PREFIX else views.lock
        return answer(
            {"locks": [view(lock) for lock in locks], "cursor": cursor or None, "ageMs": age_ms}
        )

    def _lease_json(self, lease: Lease) -> dict[str, Any]:
        body: dict[str, Any] = {
            "success": True,
            "lockToken": lease.token,
            "lockId": f"{lease.resource}#{lease.token}",
            "ttl": lease.ttl_ms / 1_000,
            "expiresAt": None,
            "expiresInMs": None,
        }
        if lease.deadline_s is not None:
            left_ms = int((lease.deadline_s - self._router.clock()) * 1_000)
            if left_ms <= 0:
                # A caller that looks only at the status would go on to work without the lock.
                raise Problem("unknown", "the cluster took longer than the ttl to respond; retry")
            body["expiresInMs"] = left_ms
            body["expiresAt"] = time.time_ns() // 1_000_000 + left_ms
        return body


def _resource_of(request: web.BaseRequest) -> str:
    # Split by position, because the prefix may be percent-encoded too.
    return queries.resource_in_path(request.rel_url.raw_path.split("/", PREFIX.count("/") + 1)[-1])


async def read(request: web.BaseRequest, *, own_page: bool = False) -> dict[str, Any]:
    """Read a body within the time and size limits. Requiring JSON keeps web pages from posting across origins.

    `own_page` says that the request is known to come from the node's own web page.
    """
    if request.content_type != "application/json":
        raise Problem(
            "unsupported-media-type",
            f"Content-Type is {request.content_type!a}: send application/json (curl --json)",
            field="Content-Type",
            allowed="application/json",
        )
    if "Origin" in request.headers and not own_page:
        # After DNS rebinding a page can send JSON here, because the browser considers it the same origin.
        raise Problem(
            "forbidden",
            "requests with an Origin header are refused, so that web pages cannot change locks",
        )
    if request.rel_url.raw_query_string:
        raise bad_field("query", "a POST takes its fields from the body", "no query string")
    encoding = request.headers.get("Content-Encoding", "identity")
    if encoding.lower() != "identity":
        raise Problem(
            "unsupported-media-type",
            f"Content-Encoding is {encoding!a}: send the body uncompressed",
            field="Content-Encoding",
            allowed="identity",
        )
    data = request.content.read_nowait()
    if not request.content.at_eof():
        data = await _read_on(request.content, data)
    if len(data) > HTTP_BODY_SIZE_MAX:
        raise Problem(
            "too-large",
            f"the body is larger than {HTTP_BODY_SIZE_MAX} bytes",
            field="body",
            allowed=f"at most {HTTP_BODY_SIZE_MAX} bytes",
        )
    return decoding.parse(data)


async def _read_on(content: StreamReader, begin: bytes) -> bytes:
    """Return a body that did not arrive with its headers, or enough of it to show that it is too large."""
    data = bytearray(begin)
    try:
        async with asyncio.timeout(HTTP_HEADER_TIMEOUT_S):
            while len(data) <= HTTP_BODY_SIZE_MAX and (chunk := await content.readany()):
                data += chunk
    except TimeoutError:
        problem = f"it was not received within {HTTP_HEADER_TIMEOUT_S} s"
        raise bad_field("body", problem, decoding.OBJECT) from None
    return bytes(data)


def caller_of(request: web.BaseRequest) -> Caller:
    """Identify the caller. The bearer token is its API key or JWT."""
    credentials = bodies.bearer(request.headers.get("Authorization"))
    caller = cast("Protocol", request.protocol).caller(request, credentials)
    request[CALLER] = caller
    return caller


def answer(body: dict[str, Any]) -> web.Response:
    """Return 200 with a JSON object."""
    return web.Response(body=line(body), headers=_ANSWER_HEADERS)
