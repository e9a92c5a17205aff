"""The lock endpoints, which translate between JSON and the local client. `openapi` describes them."""

import asyncio
import time
from typing import Any

from aiohttp import web

from raftlock.gateways.http import bodies
from raftlock.gateways.http.problems import Problem, bad_field, line
from raftlock.gateways.local.client import LocalClient
from raftlock.gateways.local.model import Caller, Lease, LockInfo
from raftlock.transport.connections import address_text
from raftlock.transport.tls import shown_name
from raftlock_wire.limits import HTTP_HEADER_TIMEOUT_S

PREFIX = "/api/v1/locks"
CALLER = web.RequestKey("caller", Caller)
NO_STORE = {"Cache-Control": "no-store"}


class LockHandlers:
    """One handler per lock operation."""

    def __init__(self, client: LocalClient) -> None:
        self._client = client

    def add_to(self, router: web.UrlDispatcher) -> None:
        """Add the routes."""
        router.add_post(f"{PREFIX}/acquire", self.acquire)
        router.add_post(f"{PREFIX}/renew", self.renew)
        router.add_post(f"{PREFIX}/release", self.release)
        router.add_post(f"{PREFIX}/check", self.check)
        router.add_post(f"{PREFIX}/force-release", self.force_release)
        router.add_get(PREFIX, self.list)
        # Not `.+`, which does not match a newline.
        router.add_get(PREFIX + r"/{resource:[\s\S]+}", self.get)

    async def acquire(self, request: web.Request) -> web.Response:
        """POST …/acquire."""
        wanted = bodies.acquire_order(await read(request))
        key = bodies.idempotency_key(request.headers.get("Idempotency-Key"))
        acquired = await self._client.acquire(wanted, key=key, caller=caller_of(request))
        connected = request.transport is not None and not request.transport.is_closing()
        acquired.settle(delivered=connected)
        return answer(self._lease_json(acquired.lease))

    async def renew(self, request: web.Request) -> web.Response:
        """POST …/renew."""
        grant = bodies.grant(await read(request))
        return answer(self._lease_json(await self._client.renew(grant, caller_of(request))))

    async def release(self, request: web.Request) -> web.Response:
        """POST …/release."""
        grant = bodies.grant(await read(request))
        released = await self._client.release(grant, caller_of(request))
        return answer({"success": True, "released": released})

    async def check(self, request: web.Request) -> web.Response:
        """POST …/check."""
        grant = bodies.grant(await read(request))
        checked = await self._client.check(grant, caller_of(request))
        return answer(
            {
                "held": checked.held,
                "status": checked.status.name,
                "currentToken": checked.current_token or None,
            }
        )

    async def force_release(self, request: web.Request) -> web.Response:
        """POST …/force-release."""
        ending = bodies.ending(await read(request))
        token, ended = await self._client.force_release(ending, caller_of(request))
        when = "now" if ending.now else "at_expiry"
        return answer({"success": True, "ended": ended, "lockToken": token or None, "when": when})

    async def get(self, request: web.Request) -> web.Response:
        """GET …/{resource}."""
        # Split by position, because the prefix may be percent-encoded too.
        raw = request.rel_url.raw_path.split("/", PREFIX.count("/") + 1)[-1]
        resource = bodies.resource_in_path(raw)
        stale = bodies.stale(bodies.query_of(request.rel_url.raw_query_string))
        lock, age_ms = await self._client.get(resource, caller_of(request), stale=stale)
        if lock is None:
            raise Problem("not-found", f"{resource!r} is not held", ageMs=age_ms)
        return answer({**lock_of(lock), "ageMs": age_ms})

    async def list(self, request: web.Request) -> web.Response:
        """GET …?prefix=&owner=&cursor=&limit=&stale=."""
        page = bodies.page(bodies.query_of(request.rel_url.raw_query_string))
        locks, cursor, age_ms = await self._client.list_locks(page, caller_of(request))
        return answer(
            {"locks": [lock_of(lock) for lock in locks], "cursor": cursor or None, "ageMs": age_ms}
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
            left_ms = max(0, int((lease.deadline_s - self._client.clock()) * 1_000))
            body["expiresInMs"] = left_ms
            body["expiresAt"] = time.time_ns() // 1_000_000 + left_ms
        return body


def lock_of(lock: LockInfo) -> dict[str, Any]:
    """Return a lock as JSON."""
    return {
        "resourceId": lock.resource,
        "state": lock.state.name,
        "lockToken": lock.token,
        "lockId": f"{lock.resource}#{lock.token}",
        "clientId": lock.owner,
        "session": lock.session,
        "ttl": lock.ttl_ms / 1_000,
        "acquiredAt": lock.since_us // 1_000,
        "principal": lock.principal,
        "clientAddress": lock.address,
        "metadata": lock.metadata,
        "waiters": lock.waiters,
        "expiresInMs": lock.expires_in_ms,
    }


async def read(request: web.Request) -> dict[str, Any]:
    """Read a body within the time and size limits. Requiring JSON keeps web pages from posting across origins."""
    if request.content_type != "application/json":
        raise Problem(
            "unsupported-media-type",
            f"Content-Type is {request.content_type!a}: send application/json (curl --json)",
            field="Content-Type",
            allowed="application/json",
        )
    if "Origin" in request.headers:
        # After DNS rebinding a page can send JSON here, because the browser considers it the same origin.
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
    """Identify the caller. The bearer token is its API key."""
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
