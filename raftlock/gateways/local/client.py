"""Lock operations on behalf of a gateway's callers.

Each operation is an ordinary client of the node, on an in-process connection of its caller's. So it is authorized, audited
and forwarded to the leader like any other request. It returns a type from `model`, or raises `Refused` or `NotServed`.
"""

import asyncio
import hashlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from msgspec import convert

from raftlock.gateways.local.acquire import Acquisition
from raftlock.gateways.local.connection import ANSWER_TIMEOUT_S, LocalConnection, Reply
from raftlock.gateways.local.errors import (
    AuditDisabled,
    InvalidRequest,
    NotServed,
    SeveralHolders,
    StaleSerial,
    not_held,
)
from raftlock.gateways.local.holders import describe, find_holders, get
from raftlock.gateways.local.model import (
    AcquireRequest,
    AuditPage,
    AuditRequest,
    Caller,
    CheckResult,
    DescribeRequest,
    ForceReleaseRequest,
    ForceReleaseResult,
    GetResult,
    Grant,
    LeaderResult,
    Lease,
    ListRequest,
    LockInfo,
    LockPage,
    Members,
    MetadataRequest,
    NodeStatus,
    ReleaseResult,
    WatchRequest,
    lease_deadline_s,
)
from raftlock.gateways.local.pool import ConnectionPool
from raftlock.gateways.local.watch import LocalWatch
from raftlock.gateways.ports import Priority
from raftlock_wire import answers
from raftlock_wire.ids import is_jwt
from raftlock_wire.limits import NUMBER_MAX
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

STOP_POLL_S = 0.005
CHANGES_TRIED_MAX = 8
"""Attempts to change a grant's metadata or TTL, each of which a concurrent change may overtake."""


class Acquired:
    """A lease that the caller has not been told of yet. The gateway must call `settle` once."""

    __slots__ = ("_acquisition", "_finish", "lease")

    def __init__(self, lease: Lease, acquisition: Acquisition, finish: Callable[[], None]) -> None:
        self.lease = lease
        self._acquisition = acquisition
        self._finish = finish

    def settle(self, *, delivered: bool) -> None:
        """End the acquire. If the caller has gone, withdraw the grant, unless it has an idempotency key."""
        if not delivered:
            self._acquisition.undelivered()
        self._finish()


class LocalClient:
    """Runs lock operations on one shard for any number of concurrent callers."""

    def __init__(
        self,
        connect: Callable[[Caller], LocalConnection],
        *,
        name: str,
        key_namespace: bytes,
        admit: Callable[[Caller, Priority], None],
        cluster_id: Callable[[], str],
        clock: Callable[[], float],
        nonces: Callable[[], bytes],
        count_idle: Callable[[int], None] = lambda _change: None,
        limits_sessions: Callable[[], bool] = lambda: False,
    ) -> None:
        """`connect` returns a connection that is not open yet.

        `name` identifies the gateway in its hellos, and `admit` raises `Overloaded` to shed a request.

        `key_namespace`, of at most 16 bytes, separates its idempotency keys from other gateways'. It must never change,
        or a retry during a rolling upgrade would become a second acquire.

        `count_idle` is told each change in the number of connections that are attached to the node between requests.
        `limits_sessions` says whether the node has a quota of sessions.
        """
        self._pool = ConnectionPool(
            connect,
            name=name,
            count_idle=count_idle,
            limits_sessions=limits_sessions,
        )
        self._key_namespace = key_namespace
        self._admit = admit
        self.cluster_id = cluster_id
        self.clock = clock
        self._nonces = nonces
        self._withdrawals: set[asyncio.Task[None]] = set()
        self._unkeyed: dict[Acquisition, asyncio.Future[None]] = {}
        """Acquires in progress without an idempotency key, each with a future that completes when it ends."""
        self._brief = 0
        """Operations in progress, apart from acquires and watches."""
        self._keyed: set[Acquisition] = set()

    @property
    def withdrawals(self) -> int:
        """Return the number of abandoned acquires whose withdrawal is not confirmed yet."""
        return len(self._withdrawals)

    @property
    def idle_connections(self) -> int:
        """Return the number of connections that are kept for a caller's next request."""
        return len(self._pool)

    def caller_left(self, caller: Caller) -> None:
        """Close what is kept for a caller. This ends no lock, and its session expires."""
        self._pool.caller_left(caller)

    async def withdraw(self, *, within_s: float) -> None:
        """Remove waiters without an idempotency key from their queues, while the node can still do so.

        Otherwise each would be offered the lock after the node has stopped, and block it until the offer expires.
        Operations that do not block get the same time to finish.
        """
        until_s = self.clock() + within_s
        for acquisition in self._unkeyed:
            acquisition.node_stops()
        pending = [*self._unkeyed.values(), *self._withdrawals]
        if pending:
            await asyncio.wait(pending, timeout=within_s)
        while self._is_busy() and self.clock() < until_s:  # noqa: ASYNC110 - an event would cost every request
            await asyncio.sleep(STOP_POLL_S)

    def _is_busy(self) -> bool:
        return bool(self._brief) or not all(one.has_waited for one in self._keyed)

    async def stop(self) -> None:
        """Abandon the remaining withdrawals. Session and lease expiry will clean up."""
        tasks = list(self._withdrawals)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    # Operations

    async def acquire(
        self, request: AcquireRequest, *, key: str | None, caller: Caller
    ) -> Acquired:
        """Acquire a lock. With an idempotency `key`, the caller may repeat the request through any node.

        Without one, an acquire that is cancelled or has an unknown outcome is withdrawn in the background.
        """
        self._admit(caller, Priority.WAIT if request.wait_ms else Priority.ORDINARY)
        if key is None:
            connection, nonce = self._pool.take(caller), self._nonces
        else:
            # A key's session is shared with its retries on other nodes. A later acquire in it would erase the outcome.
            connection = self._pool.open(caller)
            nonce = partial(self._nonce_of, key, caller, connection)
        acquisition = Acquisition(
            connection, request, nonce=nonce, keyed=key is not None, clock=self.clock
        )
        ended = asyncio.get_running_loop().create_future()
        if key is None:
            self._unkeyed[acquisition] = ended
        else:
            self._keyed.add(acquisition)
        try:
            if key is not None and is_jwt(caller.credentials):
                await connection.greeted()
            lease = await acquisition.run()
        except BaseException:
            self._finish(caller, connection, acquisition)
            raise
        finally:
            self._keyed.discard(acquisition)
            self._unkeyed.pop(acquisition, None)
            ended.set_result(None)
        return Acquired(lease, acquisition, partial(self._finish, caller, connection, acquisition))

    async def renew(self, grant: Grant, caller: Caller, ttl_ms: int | None = None) -> Lease:
        """Renew a lease, and lengthen its TTL to `ttl_ms`.

        A shorter TTL is refused: a delayed request would cut a lease that a later one has promised (L8).
        """
        for _ in range(CHANGES_TRIED_MAX):
            reply = await self._call(caller, Priority.HOLDER, Op.RENEW, [tuple(grant)])
            reply.expect(Status.OK)
            current_ms = reply.renewed_ttl_ms()
            if ttl_ms is None or ttl_ms == current_ms:
                deadline_s = lease_deadline_s(reply.sent_s, current_ms) if current_ms else None
                return Lease(*grant, deadline_s, current_ms)
            if not current_ms:
                raise InvalidRequest("ttl: the lock lasts as long as its session; omit ttl", "ttl")
            if ttl_ms < current_ms:
                why = f"ttl: the TTL is {current_ms / 1_000} s and cannot be shortened; send at least that, or omit ttl"
                raise InvalidRequest(why, "ttl")
            # The rev ties the change to the TTL that was compared, however late it arrives.
            items: Any = reply.read(answers.Renewed).items
            rev = answers.LeaseState.from_array(items[0]).rev
            reply = await self._call(caller, Priority.HOLDER, Op.CHANGE_TTL, *grant, ttl_ms, rev)
            if reply.status is Status.OK:
                return Lease(*grant, lease_deadline_s(reply.sent_s, ttl_ms), ttl_ms)
            # The next renewal says what has become of the lease.
            reply.expect(Status.HELD, Status.NOT_HELD, Status.ENDING)
        raise NotServed(unknown=True, why="other requests keep changing the lease; try again")

    async def release(self, grant: Grant, caller: Caller) -> ReleaseResult:
        """Release a lock."""
        reply = await self._call(caller, Priority.HOLDER, Op.RELEASE, *grant)
        reply.expect(Status.OK, Status.NOT_HELD)
        if reply.status is Status.NOT_HELD:
            return ReleaseResult(released=False, forcing=not_held(reply.array).forcing)
        return ReleaseResult(released=True)

    async def change_metadata(self, request: MetadataRequest, caller: Caller) -> int:
        """Replace a grant's metadata, and return the change's serial."""
        grant, metadata, given = request
        serial = given or 1
        for _ in range(CHANGES_TRIED_MAX):
            reply = await self._call(
                caller, Priority.HOLDER, Op.CHANGE_METADATA, *grant, serial, metadata
            )
            if reply.status is Status.NOT_HELD:
                raise not_held(reply.array)
            if reply.status is Status.ENDING:
                # Only the refusal of a renewal says who forced it.
                await self.renew(grant, caller)
            reply.expect(Status.OK, Status.HELD)
            current = reply.read(answers.MetadataSerial).serial
            if reply.status is Status.OK:
                return current
            if given is not None or current == NUMBER_MAX:
                break
            serial = current + 1
        raise StaleSerial(current)

    async def force_release(
        self, request: ForceReleaseRequest, caller: Caller
    ) -> ForceReleaseResult:
        """End a grant without its holder's consent."""
        resource, token, reason, now = request
        if token is None:
            # Name the token, so that a retry cannot end the next holder's grant as well.
            holders, _ = await self._oldest_holders(resource, caller, Priority.HOLDER, count=2)
            if not holders:
                return ForceReleaseResult(0, ended=False)
            if len(holders) > 1:
                raise SeveralHolders(f"{resource!r} has several holders; give the token of one")
            token = holders[0].token
        reply = await self._call(
            caller, Priority.HOLDER, Op.FORCE_RELEASE, resource, token, reason, now
        )
        reply.expect(Status.OK, Status.NOT_HELD)
        return ForceReleaseResult(token, ended=reply.status is Status.OK)

    async def check(self, grant: Grant, caller: Caller) -> CheckResult:
        """Check whether a token holds its lock."""
        reply = await self._call(caller, Priority.HOLDER, Op.CHECK, *grant)
        reply.expect(Status.OK, Status.OFFERED, Status.NOT_HELD)
        if reply.status is Status.NOT_HELD:
            refusal = not_held(reply.array)
            return CheckResult(reply.status, refusal.current_token, refusal.forcing)
        return CheckResult(reply.status, grant.token)

    async def get(self, request: DescribeRequest, caller: Caller) -> GetResult:
        """Return a name's oldest holder, and a page of its holders and queue.

        A `stale` read is answered from this node's own state.
        """
        with self._connected(caller, Priority.ORDINARY) as (connection, until_s):
            page = await describe(connection, request, until_s=until_s)
            lock = next(iter(page.holders), None)
            if request.cursor or (lock is None and page.cursor):
                lock = await get(connection, request.resource, stale=request.stale, until_s=until_s)
            return GetResult(lock, page)

    async def leader(self, resource: str, caller: Caller, *, stale: bool) -> LeaderResult:
        """Return the leader of an election: the exclusive holder, unless that is an offer that was not taken up."""
        holders, age_ms = await self._oldest_holders(
            resource, caller, Priority.ORDINARY, count=1, stale=stale
        )
        leaders = (one for one in holders if one.limit == 1 and not one.offer)
        return LeaderResult(next(leaders, None), age_ms)

    async def _oldest_holders(
        self, resource: str, caller: Caller, priority: Priority, *, count: int, stale: bool = False
    ) -> tuple[list[LockInfo], int]:
        with self._connected(caller, priority) as (connection, until_s):
            return await find_holders(
                connection, resource, count=count, stale=stale, until_s=until_s
            )

    async def watch(self, request: WatchRequest, caller: Caller) -> LocalWatch:
        """Open a watch, which the gateway must close."""
        self._admit(caller, Priority.WAIT)
        watch = LocalWatch(self._pool.open(caller), self.cluster_id())
        try:
            await watch.open(request)
        except BaseException:
            watch.close()
            raise
        return watch

    async def list_locks(
        self, request: ListRequest, caller: Caller, *, patience_s: float = ANSWER_TIMEOUT_S
    ) -> LockPage:
        """Return a page of locks.

        Empty pages, which a node returns while it builds its index, are skipped for `patience_s`: a caller that reads only
        the first page would conclude that there are no locks.
        """
        by, what, cursor, limit, stale = request
        until_s = self.clock() + patience_s
        while True:
            reply = await self._call(
                caller, Priority.ORDINARY, Op.LIST, int(by), what, cursor, limit, stale
            )
            reply.expect(Status.OK)
            page = reply.read(answers.LockPage)
            infos: Any = page.locks
            cursor = page.cursor
            if infos or not cursor or self.clock() >= until_s:
                return LockPage([LockInfo.from_wire(info) for info in infos], cursor, page.age_ms)

    async def read_audit(self, request: AuditRequest, caller: Caller) -> AuditPage:
        """Return a page of this node's audit records."""
        reply = await self._call(caller, Priority.ORDINARY, Op.AUDIT_READ, *request)
        if reply.status is Status.REFUSED:
            refused = reply.read(answers.Refused)
            if refused.cause == "no_audit":
                raise AuditDisabled(refused.why)
            raise NotServed(unknown=False, why=refused.why)
        reply.expect(Status.OK)
        page: Any = reply.read(answers.AuditPage)
        return AuditPage(
            applied_index=page.applied_index,
            spans=page.spans,
            next_index=page.next_index,
            next_position=page.next_position,
            complete=page.complete,
            records=page.rows,
        )

    async def members(self, caller: Caller, *, within_s: float) -> Members:
        """Return the members, once a majority has confirmed the leader."""
        with self._connected(caller, Priority.ORDINARY) as (connection, _):
            reply = await connection.call(Op.MEMBERS, until_s=self.clock() + within_s)
        reply.expect(Status.OK)
        listed: Any = reply.read(answers.MemberList)
        activity: Any = ()
        if len(reply.array) >= len(answers.MembersAndActivity.__struct_fields__):
            activity = reply.read(answers.MembersAndActivity).activity
        return Members(
            [answers.MemberInfo.from_array(member) for member in listed.members],
            [answers.ShardPeriod.from_array(period) for period in activity],
        )

    async def status(self, caller: Caller, *, within_s: float = ANSWER_TIMEOUT_S) -> NodeStatus:
        """Return the status of the node that serves this client."""
        with self._connected(caller, Priority.ORDINARY) as (connection, _):
            reply = await connection.call(Op.NODE_STATUS, until_s=self.clock() + within_s)
        reply.expect(Status.OK)
        return reply.read(answers.NamedValues).values

    async def details(
        self, resources: Sequence[str], caller: Caller, *, within_s: float
    ) -> answers.Details:
        """Return the samples and peers of the node that serves this client, with these locks or else the most contended."""
        with self._connected(caller, Priority.ORDINARY) as (connection, _):
            until_s = self.clock() + within_s
            reply = await connection.call(Op.NODE_DETAILS, resources, until_s=until_s)
        reply.expect(Status.OK)
        return convert(reply.array, answers.Details)

    async def authenticate[T](self, caller: Caller, inspect: Callable[[int], T]) -> T:
        """Have the node check the caller's credentials, and return `inspect` of the ID of the accepted connection."""
        with self._connected(caller, Priority.ORDINARY) as (connection, until_s):
            reply = await connection.call(Op.NODE_STATUS, until_s=until_s)
            reply.expect(Status.OK)
            return inspect(connection.tag)

    # Connections

    @contextmanager
    def _connected(
        self, caller: Caller, priority: Priority
    ) -> Iterator[tuple[LocalConnection, float]]:
        """Yield a connection for one operation, and the time by which that must be answered."""
        self._admit(caller, priority)
        connection = self._pool.take(caller)
        self._brief += 1
        try:
            yield connection, self.clock() + ANSWER_TIMEOUT_S
        finally:
            self._brief -= 1
            self._pool.give_back(caller, connection)

    async def _call(self, caller: Caller, priority: Priority, op: Op, *fields: object) -> Reply:
        with self._connected(caller, priority) as (connection, until_s):
            return await connection.call(op, *fields, until_s=until_s)

    def _nonce_of(self, key: str, caller: Caller, connection: LocalConnection) -> bytes:
        """Derive a session nonce from an idempotency key, identically on every node of the cluster.

        The caller's identity is part of the hash, so one caller's key can never name another's session (R8).
        A JWT counts only by its principal, so that a retry with a refreshed one keeps its place in the queue.
        """
        digest = hashlib.blake2b(digest_size=16, person=self._key_namespace)
        parts = [self.cluster_id(), connection.principal, key]
        if caller.credentials is not None and connection.principal == caller.principal:
            parts.append(caller.credentials)
        for part in parts:
            encoded = part.encode()
            digest.update(len(encoded).to_bytes(4, "big") + encoded)
        return digest.digest()

    def _finish(
        self, caller: Caller, connection: LocalConnection, acquisition: Acquisition
    ) -> None:
        """Keep or close an acquire's connection, after withdrawing the acquire in the background if necessary."""
        if acquisition.keyed or connection.closed_because:
            connection.finish()
            return
        if not acquisition.unresolved:
            self._pool.give_back(caller, connection)
            return

        # The session is not kept: once a later acquire had taken the slot, the CANCEL would have no effect (R3).
        async def withdraw() -> None:
            try:
                await acquisition.withdraw(until_s=None)
            except NotServed:
                # The node is stopping. A waiter will expire with its session, and an offer or a lease on its own.
                return
            finally:
                self._pool.discard(connection)

        task = asyncio.get_running_loop().create_task(withdraw())
        self._withdrawals.add(task)
        task.add_done_callback(self._withdrawals.discard)
