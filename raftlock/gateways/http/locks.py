"""The handlers of the lock operations: HTTP requests to the gateway, and its results to JSON.

It owns the shape of the answers. Which fields there are stands in `openapi`, and a test holds the two together.
"""

import asyncio
import time
from typing import Any

from aiohttp import web

from raftlock.gateways.acquire import Granted
from raftlock.gateways.http import bodies
from raftlock.gateways.http.problems import Problem, bad_field, line
from raftlock.gateways.local_client import Caller, Gateway
from raftlock.gateways.local_connection import NotServed
from raftlock.transport.connections import address_text
from raftlock.transport.tls import shown_name
from raftlock_wire.limits import HTTP_HEADER_TIMEOUT_S
from raftlock_wire.messages import GrantState
from raftlock_wire.status import Status

PREFIX = "/api/v1/locks"
CALLER = web.RequestKey("caller", Caller)


class LockHandlers:
    """One handler an operation."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway

    def add_to(self, router: web.UrlDispatcher) -> None:
        """Add the routes."""
        router.add_post(f"{PREFIX}/acquire", self.acquire)
        router.add_post(f"{PREFIX}/renew", self.renew)
        router.add_post(f"{PREFIX}/release", self.release)
        router.add_post(f"{PREFIX}/check", self.check)
        router.add_post(f"{PREFIX}/force-release", self.force_release)
        router.add_get(PREFIX, self.list)
        # Not `.+`, which matches no line break.
        router.add_get(PREFIX + r"/{resource:[\s\S]+}", self.get)

    async def acquire(self, request: web.Request) -> web.Response:
        """POST …/acquire."""
        order = bodies.acquire_order(await read(request))
        key = bodies.idempotency_key(request.headers.get("Idempotency-Key"))
        acquired = await self._gateway.acquire(order, key=key, caller=caller_of(request))
        heard = request.transport is not None and not request.transport.is_closing()
        acquired.settle(heard=heard)
        return answer(self._granted(acquired.granted))

    async def renew(self, request: web.Request) -> web.Response:
        """POST …/renew."""
        grant = bodies.grant(await read(request))
        return answer(self._granted(await self._gateway.renew(grant, caller_of(request))))

    async def release(self, request: web.Request) -> web.Response:
        """POST …/release."""
        grant = bodies.grant(await read(request))
        released = await self._gateway.release(grant, caller_of(request))
        return answer({"success": True, "released": released})

    async def check(self, request: web.Request) -> web.Response:
        """POST …/check."""
        grant = bodies.grant(await read(request))
        checked = await self._gateway.check(grant, caller_of(request))
        held = checked[1] == Status.OK
        current = checked[3] if checked[1] == Status.NOT_HELD else grant.token
        return answer(
            {"held": held, "status": Status(checked[1]).name, "currentToken": current or None}
        )

    async def force_release(self, request: web.Request) -> web.Response:
        """POST …/force-release."""
        ending = bodies.ending(await read(request))
        token, ended = await self._gateway.force_release(ending, caller_of(request))
        when = "now" if ending.now else "at_expiry"
        return answer({"success": True, "ended": ended, "lockToken": token or None, "when": when})

    async def get(self, request: web.Request) -> web.Response:
        """GET …/{resource}."""
        # By its place: what stands before it may be percent-encoded too, and is the same path then.
        raw = request.rel_url.raw_path.split("/", PREFIX.count("/") + 1)[-1]
        resource = bodies.resource_in_path(raw)
        stale = bodies.stale(bodies.query_of(request.rel_url.raw_query_string))
        age_ms, info = await self._gateway.get(resource, caller_of(request), stale=stale)
        if info is None:
            raise Problem("not-found", f"{resource!r} is not held", ageMs=age_ms)
        return answer({**lock_of(info), "ageMs": age_ms})

    async def list(self, request: web.Request) -> web.Response:
        """GET …?prefix=&owner=&cursor=&limit=&stale=."""
        page = bodies.page(bodies.query_of(request.rel_url.raw_query_string))
        age_ms, infos, cursor = await self._gateway.page(page, caller_of(request))
        return answer(
            {"locks": [lock_of(info) for info in infos], "cursor": cursor or None, "ageMs": age_ms}
        )

    def _granted(self, granted: Granted) -> dict[str, Any]:
        shown: dict[str, Any] = {
            "success": True,
            "lockToken": granted.token,
            "lockId": f"{granted.resource}#{granted.token}",
            "ttl": granted.ttl_ms / 1_000,
            "expiresAt": None,
            "expiresInMs": None,
        }
        if granted.deadline_s is not None:
            left_ms = max(0, int((granted.deadline_s - self._gateway.clock()) * 1_000))
            shown["expiresInMs"] = left_ms
            shown["expiresAt"] = time.time_ns() // 1_000_000 + left_ms
        return shown


def lock_of(info: tuple[Any, ...]) -> dict[str, Any]:
    """Return what HTTP shows of a lock."""
    return {
        "resourceId": info[0],
        "state": GrantState(info[1]).name,
        "lockToken": info[2],
        "lockId": f"{info[0]}#{info[2]}",
        "clientId": info[4],
        "session": info[5],
        "ttl": info[8] / 1_000,
        "acquiredAt": info[9] // 1_000,
        "principal": info[10],
        "clientAddress": info[11],
        "metadata": info[12],
        "waiters": info[13],
        "expiresInMs": info[14],
    }


async def read(request: web.Request) -> dict[str, Any]:
    """Read a JSON body within its time and size. JSON only: no page in a browser can send that to another site."""
    if request.content_type != "application/json":
        raise Problem(
            "unsupported-media-type",
            f"Content-Type is {request.content_type!a}: send application/json (curl --json)",
            field="Content-Type",
            allowed="application/json",
        )
    if "Origin" in request.headers:
        # A page whose host name leads to this machine by now (DNS rebinding) may send JSON: to the browser it is its own site.
        raise Problem(
            "forbidden",
            "requests with an Origin header are refused, so that web pages cannot change locks",
        )
    encoding = request.headers.get("Content-Encoding", "identity")
    if encoding.lower() != "identity":
        raise Problem(
            "unsupported-media-type",
            f"Content-Encoding is {encoding!a}: send the body uncompressed",
            field="Content-Encoding",
            allowed="identity",
        )
    try:
        async with asyncio.timeout(HTTP_HEADER_TIMEOUT_S):
            data = await request.read()
    except TimeoutError:
        raise bad_field(
            "body", f"it was not received within {HTTP_HEADER_TIMEOUT_S} s", "one JSON object"
        ) from None
    return bodies.decode(data)


def caller_of(request: web.Request) -> Caller:
    """Return who asks. A bearer's token is his access key, as in a client's hello."""
    transport = request.transport
    caller = Caller(
        address="unknown" if transport is None else address_text(transport),
        principal="" if transport is None else shown_name(transport),
        credentials=bodies.bearer(request.headers.get("Authorization")),
    )
    request[CALLER] = caller
    return caller


def answer(body: dict[str, Any]) -> web.Response:
    """Return 200 with a JSON object."""
    return web.Response(body=line(body), content_type="application/json", headers=NO_STORE)


def not_served(error: NotServed) -> Problem:
    """Return the problem for a request that had no final answer."""
    if error.stranger:
        return Problem("unauthenticated", error.why)
    kind = "unknown" if error.unknown else "unavailable"
    return Problem(kind, error.why, retry_after_ms=error.retry_after_ms)


NO_STORE = {"Cache-Control": "no-store"}
