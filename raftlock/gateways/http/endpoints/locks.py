"""The lock endpoints, which translate between JSON and the protocol's records. `openapi` describes them."""

import time
from collections.abc import Callable, Sequence
from typing import Any

from raftlock.gateways import callers
from raftlock.gateways.backend import Backend
from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster import batches, grants, reads
from raftlock.gateways.cluster.shard import ShardClient
from raftlock.gateways.core.acquire import Lease, Terms
from raftlock.gateways.core.errors import MaybeReleased, NotServed, Overloaded, Refused
from raftlock.gateways.http import views
from raftlock.gateways.http.callers import caller_of
from raftlock.gateways.http.parsing import bodies, decoding, fields, queries
from raftlock.gateways.http.problems import Problem, bad_field, line, problem_of
from raftlock.gateways.http.routes import GET, POST, RESOURCE, Routes
from raftlock.gateways.merge import lists
from raftlock.gateways.net.http1 import BadBody, BodyTooLarge, Request, Response, header_lines
from raftlock_wire.answers import Answer, NotHeld, RunPeriod
from raftlock_wire.limits import HTTP_BODY_SIZE_MAX
from raftlock_wire.requests import Check, Release
from raftlock_wire.status import Status

PREFIX = "/api/v1/locks"
LEADERS = "/api/v1/leaders"
TOKEN_MARGIN_S = 0.5
"""A wait ends this long before its token expires."""
TOKEN_ENDS = "the token expires during the wait; repeat the request with a new one (the same Idempotency-Key keeps its place in the queue)"
NO_STORE = {"Cache-Control": "no-store"}
_ANSWER_HEADERS = header_lines({"Content-Type": "application/json", **NO_STORE})


class LockHandlers:
    """One handler per lock operation."""

    def __init__(self, backend: Backend) -> None:
        self._router = backend.router
        self._authenticator = backend.authenticator

    def add_to(self, routes: Routes) -> None:
        """Add the routes."""
        routes.add(POST, f"{PREFIX}/acquire", self.acquire)
        routes.add(POST, f"{PREFIX}/cancel", self.cancel)
        routes.add(POST, f"{PREFIX}/renew", self.renew)
        routes.add(POST, f"{PREFIX}/release", self.release)
        routes.add(POST, f"{PREFIX}/renew-many", self.renew_many)
        routes.add(POST, f"{PREFIX}/release-many", self.release_many)
        routes.add(POST, f"{PREFIX}/check", self.check)
        routes.add(POST, f"{PREFIX}/force-release", self.force_release)
        routes.add(POST, f"{PREFIX}/change-metadata", self.change_metadata)
        routes.add(POST, f"{PREFIX}/begin-run", self.begin_run)
        routes.add(POST, f"{PREFIX}/finish-run", self.finish_run)
        routes.add(GET, PREFIX, self.list)
        routes.add(GET, f"{PREFIX}/{RESOURCE}", self.get)
        routes.add(GET, f"{LEADERS}/{RESOURCE}", self.leader)

    async def acquire(self, request: Request) -> Response:
        """POST …/acquire."""
        wanted = bodies.acquire_order(await read(request))
        key = bodies.idempotency_key(request.header(b"idempotency-key"))
        caller = await caller_of(request)
        # The shard of the first name refuses claims that do not all have its placement key.
        client = self._router.of(wanted.resource)
        if wanted.wait_ms:
            lease = await self._wait(client, wanted, caller, key)
        else:
            lease = await client.acquire(wanted, caller, key)
        try:
            body = self._lease_json(lease)
        except Problem:
            if key is None:
                client.abandon(lease, caller)
            raise
        # The response is written as soon as it is returned, with no `await` in between.
        if key is None and not request.is_open:
            client.abandon(lease, caller)
        return answer(body)

    async def _wait(
        self, client: ShardClient, terms: Terms, caller: Caller, key: str | None
    ) -> Lease:
        """Acquire, unless the caller's credential ends first."""
        try:
            async with self._authenticator.while_valid(caller, margin_s=TOKEN_MARGIN_S):
                return await client.acquire(terms, caller, key)
        except callers.InvalidCredentials as error:
            is_expiring = caller.expires_s - time.time() < 2 * TOKEN_MARGIN_S
            raise Problem("unauthenticated", TOKEN_ENDS if is_expiring else error.why) from None

    async def cancel(self, request: Request) -> Response:
        """POST …/cancel."""
        wanted = bodies.acquire_order(await read(request))
        key = bodies.idempotency_key(request.header(b"idempotency-key"))
        if key is None:
            raise bad_field("Idempotency-Key", "it is missing", "the key of the acquire to cancel")
        await self._router.of(wanted.resource).cancel(wanted, await caller_of(request), key)
        return answer({"success": True})

    async def renew(self, request: Request) -> Response:
        """POST …/renew."""
        grant, ttl_ms = bodies.renewal(await read(request))
        caller = await caller_of(request)
        lease = await grants.renew(self._router.of(grant.resource), grant, caller, ttl_ms)
        return answer(self._lease_json(lease))

    async def release(self, request: Request) -> Response:
        """POST …/release."""
        release, caller = bodies.grant(await read(request), Release), await caller_of(request)
        found = await grants.release(self._router.of(release.resource), release, caller)
        return answer(_release_json(found))

    async def renew_many(self, request: Request) -> Response:
        """POST …/renew-many."""
        wanted, caller = bodies.grants(await read(request)), await caller_of(request)
        outcomes = await batches.renew(self._router.of, wanted, caller)
        return self._answer_each(outcomes, self._lease_json)

    async def release_many(self, request: Request) -> Response:
        """POST …/release-many."""
        wanted, caller = bodies.grants(await read(request)), await caller_of(request)
        outcomes = await batches.release(self._router.of, wanted, caller)
        return self._answer_each(outcomes, _release_json)

    def _answer_each[T](
        self, outcomes: Sequence[T | Refused | NotServed], show: Callable[[T], dict[str, Any]]
    ) -> Response:
        """Answer a batch. If this gateway has turned all of it away, fail as a whole, so that a proxy can try another."""
        if isinstance(first := outcomes[0], NotServed):
            kind = NotServed if self._router.is_stopping else Overloaded
            if all(isinstance(one, kind) and not one.unknown for one in outcomes):
                raise first
        locks = []
        for outcome in outcomes:
            if isinstance(outcome, (Refused, NotServed)):
                locks.append(problem_of(outcome).members())
                continue
            try:
                locks.append(show(outcome))
            except Problem as problem:
                locks.append(problem.members())
        return answer({"locks": locks})

    async def change_metadata(self, request: Request) -> Response:
        """POST …/change-metadata."""
        change, caller = bodies.metadata_change(await read(request)), await caller_of(request)
        serial = await grants.change_metadata(self._router.of(change.resource), change, caller)
        return answer({"success": True, "serial": serial})

    async def begin_run(self, request: Request) -> Response:
        """POST …/begin-run."""
        begin, caller = bodies.run_start(await read(request)), await caller_of(request)
        found = await grants.run_step(self._router.of(begin.resource), begin, caller, RunPeriod)
        return answer({"success": True, "due": found.due, "periodStart": found.start_us // 1_000})

    async def finish_run(self, request: Request) -> Response:
        """POST …/finish-run."""
        finish, caller = bodies.run_end(await read(request)), await caller_of(request)
        await grants.run_step(self._router.of(finish.resource), finish, caller, Answer)
        return answer({"success": True})

    async def check(self, request: Request) -> Response:
        """POST …/check. An offer does not count as held."""
        check, caller = bodies.grant(await read(request), Check), await caller_of(request)
        found = await grants.check(self._router.of(check.resource), check, caller)
        return answer(
            {
                "held": found.status == Status.OK,
                "status": Status(found.status).name,
                "currentToken": (found.token or None)
                if isinstance(found, NotHeld)
                else check.token,
                **views.if_forced(found),
            }
        )

    async def force_release(self, request: Request) -> Response:
        """POST …/force-release."""
        ending = bodies.ending(await read(request), has_key=b"idempotency-key" in request.headers)
        caller = await caller_of(request)
        token, ended = await grants.force_release(self._router.of(ending.resource), ending, caller)
        when = "now" if ending.now else "at_expiry"
        return answer({"success": True, "ended": ended, "lockToken": token or None, "when": when})

    async def get(self, request: Request) -> Response:
        """GET …/{resource}?cursor=&limit=&stale=."""
        resource = _resource_of(request)
        wanted = queries.description(resource, queries.query_of(request.query))
        caller = await caller_of(request)
        lock, page = await reads.get(self._router.of(resource), wanted, caller)
        if lock is None:
            raise Problem("not-found", f"{resource!r} is not held", **views.description(page))
        return answer({**views.lock(lock), **views.description(page)})

    async def leader(self, request: Request) -> Response:
        """GET /api/v1/leaders/{resource}?stale=."""
        resource = _resource_of(request)
        query = queries.query_of(request.query)
        fields.only(query, ("stale",))
        stale, caller = queries.stale(query), await caller_of(request)
        client = self._router.of(resource)
        leader, age_ms = await reads.leader(client, resource, caller, stale=stale)
        if leader is None:
            raise Problem("not-found", f"{resource!r} has no leader", ageMs=age_ms)
        return answer({**views.leader(leader), "ageMs": age_ms})

    async def list(self, request: Request) -> Response:
        """GET …?prefix=&owner=&show=&cursor=&limit=&stale=&shard=."""
        router, query = self._router, queries.query_of(request.query)
        wanted, caller = queries.page(query), await caller_of(request)
        shards = lists.shards_of(router, wanted, only=queries.shard(query, router.count))
        page = await lists.list_locks(router, shards, wanted, caller)
        locks = [views.listed(info) for info in page.locks]
        return answer({"locks": locks, "cursor": page.cursor or None, "ageMs": page.age_ms})

    def _lease_json(self, lease: Lease) -> dict[str, Any]:
        body: dict[str, Any] = {
            "success": True,
            "lockToken": lease.token,
            "lockId": f"{lease.resource}#{lease.token}",
            "ttl": lease.ttl_ms / 1_000,
            "expiresAt": None,
            "expiresInMs": None,
        }
        if lease.deadline_us is not None:
            left_ms = (lease.deadline_us - self._router.now_us()) // 1_000
            if left_ms <= 0:
                # A caller that looks only at the status would go on to work without the lock.
                raise Problem("unknown", "the cluster took longer than the ttl to respond; retry")
            body["expiresInMs"] = left_ms
            body["expiresAt"] = time.time_ns() // 1_000_000 + left_ms
        return body


def _release_json(found: Answer) -> dict[str, Any]:
    released = None if isinstance(found, MaybeReleased) else found.status == Status.OK
    return {"success": True, "released": released, **views.if_forced(found)}


def _resource_of(request: Request) -> str:
    # Split by position, because the prefix may be percent-encoded too.
    return queries.resource_in_path(request.path.split("/", PREFIX.count("/") + 1)[-1])


async def read(request: Request, *, own_page: bool = False) -> dict[str, Any]:
    """Read a body within the time and size limits. Requiring JSON keeps web pages from posting across origins.

    `own_page` says that the request is known to come from the node's own web page.
    """
    content_type = (request.header(b"content-type") or "").partition(";")[0].rstrip().lower()
    if content_type != "application/json":
        raise Problem(
            "unsupported-media-type",
            f"Content-Type is {fields.show(content_type)}: send application/json (curl --json)",
            field="Content-Type",
            allowed="application/json",
        )
    if b"origin" in request.headers and not own_page:
        # After DNS rebinding a page can send JSON here, because the browser considers it the same origin.
        raise Problem(
            "forbidden",
            "requests with an Origin header are refused, so that web pages cannot change locks",
        )
    if request.query:
        raise bad_field("query", "a POST takes its fields from the body", "no query string")
    encoding = request.header(b"content-encoding")
    if encoding is not None and encoding.lower() != "identity":
        raise Problem(
            "unsupported-media-type",
            f"Content-Encoding is {encoding!a}: send the body uncompressed",
            field="Content-Encoding",
            allowed="identity",
        )
    try:
        data = await request.read_all(HTTP_BODY_SIZE_MAX)
    except BadBody as error:
        raise bad_field("body", str(error), decoding.OBJECT) from None
    except BodyTooLarge:
        raise Problem(
            "too-large",
            f"the body is larger than {HTTP_BODY_SIZE_MAX} bytes",
            field="body",
            allowed=f"at most {HTTP_BODY_SIZE_MAX} bytes",
        ) from None
    return decoding.parse(data)


def answer(body: dict[str, Any]) -> Response:
    """Return 200 with a JSON object."""
    return Response(200, _ANSWER_HEADERS, line(body))
