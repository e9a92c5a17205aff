"""The asyncio client.

`ClientSession` makes the protocol's decisions, `Link` does the I/O, and `Router` has one of each for
every shard in use. `Dispatcher` turns the core's callbacks into coroutines. This class is the public
API on top of them, and validates its arguments.
"""

import asyncio
import builtins
import os
import warnings
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from types import TracebackType
from typing import TYPE_CHECKING, NoReturn, Self, Unpack

from msgspec import convert, structs

from raftlock.client import administration, arguments, listing
from raftlock.client.access_keys import AccessKey, KeyPath, from_arguments
from raftlock.client.arguments import Seconds, Tls
from raftlock.client.clock import client_now_us
from raftlock.client.core.handles import Handle, HandleState
from raftlock.client.core.results import AcquireResult, check_taken
from raftlock.client.deferred import environment, records, values
from raftlock.client.errors import OutcomeUnknown, refusal, refusal_of
from raftlock.client.lifetime import Lifetime
from raftlock.client.locking.acquiring import Acquirer
from raftlock.client.locking.blocks import Holding
from raftlock.client.locking.decorating import finished, unfinished_kinds
from raftlock.client.locking.lock import Lock, Reentry
from raftlock.client.locking.nesting import Caller, Nesting, current_caller
from raftlock.client.locking.periods import Attempt, JobOptions
from raftlock.client.locking.running import Blocks
from raftlock.client.locking.terms import Names, Options, Terms, terms
from raftlock.client.net.connection import fetch_status
from raftlock.client.net.connector import Connector
from raftlock.client.net.dispatcher import Dispatcher
from raftlock.client.net.router import Channel, Router
from raftlock.client.owners import default_owner
from raftlock.transport.environment import DEFAULT_ENDPOINTS
from raftlock_wire import answers, limits
from raftlock_wire.answers import Answer, LeaseTerms, MemberList, NamedValues, RecoveryWait, Renewed
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.client.observe.election import Election
    from raftlock.client.observe.watch import Watch, Watches

__all__ = ["DEFAULT_ENDPOINTS", "AsyncClient", "Lock", "client_now_us", "fetch_status"]

REQUEST_TIMEOUT_S = 10.0
REQUEST_TIMEOUT_MS_MIN, REQUEST_TIMEOUT_MS_MAX = 100, 600_000
CLOSE_TIMEOUT_S = 2.0


class AsyncClient:
    """The client for asyncio. It belongs to one event loop in one process.

    Share it between tasks: it keeps one connection and one session for each shard that it uses,
    and batches their requests.

    Example:
        import asyncio

        from raftlock.client import AsyncClient


        async def main():
            async with AsyncClient("127.0.0.1:7401") as client:
                async with client.lock("report", ttl=10, wait=5) as lock:
                    print(lock.token)


        asyncio.run(main())
    """

    _watches: Watches | None = None
    _whole: AsyncClient | None = None
    """In a result of `shard`: the client that it stands for, which has the watches."""

    def __init__(
        self,
        endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
        *,
        session_ttl: Seconds = limits.SESSION_TTL_MS_DEFAULT / 1_000,
        owner: str | None = None,
        request_timeout: Seconds = REQUEST_TIMEOUT_S,
        tls: Tls = None,
        access_key: AccessKey = None,
        access_key_file: KeyPath = None,
    ) -> None:
        """Create a client without connecting.

        Args:
            endpoints: The nodes' client addresses as `host:port`, in a list or in one string
                separated by commas or white space.
            session_ttl: Seconds that the session survives without a keep-alive, from 1 to 300.
            owner: The label that others see on this client's locks, up to 256 bytes. The default is
                `user@host:pid`.
            request_timeout: Seconds for which a request is retried on any node, from 0.1 to 600. An
                acquire gets its `wait` in addition.
            tls: Enables TLS: a CA file's path, an `ssl.SSLContext`, or a function returning one.
            access_key: The API key or JWT, if the nodes have an access file, or a function that
                returns one. The function may be async, and is called again before a JWT expires.
            access_key_file: A file that holds the API key or JWT, in place of `access_key`. It is
                read again before a JWT expires.

        Raises:
            ValueError: An argument is invalid.
        """
        addresses = arguments.endpoints(endpoints)
        session_ttl_ms = arguments.milliseconds(
            "session_ttl", session_ttl, limits.SESSION_TTL_MS_MIN, limits.SESSION_TTL_MS_MAX
        )
        timeout_ms = arguments.milliseconds(
            "request_timeout", request_timeout, REQUEST_TIMEOUT_MS_MIN, REQUEST_TIMEOUT_MS_MAX
        )
        owner = arguments.owner(default_owner() if owner is None else owner)
        tls = arguments.tls(tls)
        access_key = from_arguments(access_key, access_key_file)
        self._lifetime = Lifetime()
        self._router = Router(addresses, Connector(tls, session_ttl_ms), access_key)
        self._dispatcher = Dispatcher(self._router, self._lifetime, timeout_ms)
        self._nesting = Nesting()
        self._acquirer = Acquirer(self._dispatcher, self._nesting, owner, session_ttl_ms)
        self.blocks = Blocks()

    @classmethod
    def from_env(cls, **options: Unpack[environment.ClientOptions]) -> Self:
        """Create a client from the environment variables that the command line reads.

        They are `RAFTLOCK_ENDPOINTS`, `RAFTLOCK_TLS_CA`, `RAFTLOCK_TLS_CERT`, `RAFTLOCK_TLS_KEY`,
        and `RAFTLOCK_ACCESS_KEY_FILE` or else `RAFTLOCK_ACCESS_KEY`. It also takes the constructor's
        arguments, which override them.

        Raises:
            ValueError: A variable or an argument is invalid, or a file cannot be used.
        """
        return cls(**environment.completed(options))

    # Lifecycle

    async def __aenter__(self) -> AsyncClient:
        self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "an AsyncClient cannot be pickled: create one in each process, or pass a Client"
        )

    def __del__(
        self, warn: Callable[..., None] = warnings.warn, getpid: Callable[[], int] = os.getpid
    ) -> None:
        # The functions are bound as defaults, because modules may be gone at interpreter exit.
        life = vars(self).get("_lifetime")  # The constructor may have raised.
        if self._whole or life is None or life.loop is None or life.closing or getpid() != life.pid:
            return
        # A Lock refers to its client, so none is held if the loop is still running. If the loop is
        # closed, any locks are left to expire.
        if not life.loop.is_closed():
            life.loop.call_soon_threadsafe(self._begin_close, CLOSE_TIMEOUT_S)
        warn("unclosed raftlock AsyncClient", ResourceWarning, stacklevel=1, source=self)

    def start(self) -> None:
        """Start connecting in the background. Call this first unless you use `async with`."""
        self._lifetime.check_open()
        self._lifetime.loop = self._lifetime.loop or asyncio.get_running_loop()
        self._lifetime.check_loop()
        self._router.start()

    async def close(self, *, timeout: Seconds = CLOSE_TIMEOUT_S) -> None:  # noqa: ASYNC109 - it bounds only the cleanup
        """Release all locks and close the session, waiting at most `timeout` seconds.

        A lock whose `min_hold` is not over stays taken until it is.

        Locks that could not be released by then are left to expire. A running block is cancelled
        and raises LockLost, but its lock is renewed until the block has ended.
        """
        loop, timeout_s = asyncio.get_running_loop(), arguments.seconds(timeout)
        end_s = loop.time() + timeout_s
        if lingering := await self.release_unused(timeout_s):
            await asyncio.wait({lingering}, timeout=end_s - loop.time())

    async def release_unused(self, timeout_s: float) -> asyncio.Task[None] | None:
        """Internal: close as far as running blocks allow. Return the task that does the rest, if any."""
        if (closing := self._lifetime.closing) is None:
            self._lifetime.check_loop()
            closing = (self._whole or self)._begin_close(timeout_s)
        # Shielded, because closing cancels the caller if it is inside a lock's block.
        await asyncio.shield(closing)
        return self._lifetime.lingering

    def _begin_close(self, timeout_s: float) -> asyncio.Task[None]:
        self._lifetime.closing = asyncio.get_running_loop().create_task(self._close(timeout_s))
        return self._lifetime.closing

    async def _close(self, timeout_s: float) -> None:
        in_use = self.blocks.close()
        try:
            await self._router.release_all(timeout_s, in_use)
            if in_use:
                self._lifetime.lingering = asyncio.create_task(self._close_after_blocks(timeout_s))
        finally:
            if self._watches is not None:
                self._watches.close()
            if self._lifetime.lingering is None:
                await self._router.stop()
            self._dispatcher.waiting.close()

    async def _close_after_blocks(self, timeout_s: float) -> None:
        try:
            await self.blocks.ended()
            await self._router.release_all(max(timeout_s, CLOSE_TIMEOUT_S), ())
        finally:
            await self._router.stop()

    # Locks

    def lock(self, resource: Names, **options: Unpack[Options]) -> Holding:
        """Return an async context manager that acquires a lock, yields a `Lock` and releases it.

        If the lock is lost, the block is cancelled and raises LockLost. The result also decorates
        `async def` functions. The arguments and errors are those of `Client.lock`.
        """
        return Holding(self.take, terms(resource, True, True, **options))

    async def acquire(
        self, resource: Names, *, renew: bool = True, **options: Unpack[Options]
    ) -> Lock | None:
        """Acquire a lock. Return None if it is still taken after `wait` seconds.

        It takes the arguments of `lock`, and `renew`. Release the result with `release()`, or use
        it as a context manager. Unlike a block of `lock`, it is not counted when deadlocks are
        looked for, since any thread or task may release it.

        Args:
            renew: With False, which requires a `ttl`, the lease is not renewed and `close` does not
                release it. After `close`, only `held` and `raise_if_lost` report its end; `lost`
                and `on_lost` do not.

        Raises:
            Deadlock: Waiting inside the caller's blocks would never end.
            Unavailable: The cluster did not accept the request in time.
            OutcomeUnknown: No node responded in time. The acquire is cancelled in the background.
        """
        result = await self.try_acquire(resource, renew=renew, **options)
        if isinstance(result, Lock):
            return result
        check_taken(result)
        return None

    async def try_acquire(
        self, resource: Names, *, renew: bool = True, **options: Unpack[Options]
    ) -> Lock | AcquireResult:
        """Like `acquire`, including `wait`, but return an `AcquireResult` instead of None or `Deadlock`."""
        wanted = terms(resource, False, renew, **options)
        return await self.take(wanted, current_caller(wanted))

    async def once_per(
        self,
        resource: str,
        period: Seconds,
        job: Callable[[Lock], Awaitable[object]],
        **options: Unpack[JobOptions],
    ) -> bool:
        """Await `job(lock)` unless it has succeeded in this period, as `Client.once_per` does."""
        attempt = Attempt(period)
        async with self.lock(resource, **attempt.lock_options(**options)) as lock:
            if not (await self.begin_run(attempt, lock)).due:
                return False
            try:
                finished(job, await job(lock), unfinished_kinds(job))
            except Exception:
                await self.finish_run(attempt, lock, 1)
                raise
            await self.finish_run(attempt, lock, 0)
        return True

    async def begin_run(self, attempt: Attempt, lock: Lock) -> answers.RunPeriod:
        """Internal: ask whether the job of a held lock is due."""
        return await attempt.begin(self._dispatcher, lock)

    async def finish_run(self, attempt: Attempt, lock: Lock, exit_code: int) -> None:
        """Internal: record how a job has ended."""
        await attempt.finish(self._dispatcher, lock, exit_code)

    async def take(
        self, wanted: Terms, caller: Caller, kind: type[Lock] = Lock
    ) -> Lock | AcquireResult:
        """Internal: acquire or re-enter a lock for a thread or task."""
        self._lifetime.check()
        known = self._nesting.settle(caller, wanted, wanted.owner or self._acquirer.owner)
        if isinstance(known, Lock):
            if not known.is_granted:
                raise known.loss()
            return caller.given(Reentry(self, known), wanted)
        if known is not None:
            return known
        result = await self._acquirer.acquire(wanted, caller)
        if result.handle is None:
            return result
        lock = kind(self, result.handle)
        self._nesting.enter(caller, lock, wanted)
        return caller.given(lock, wanted)

    def abandon(self, lock: Lock) -> None:
        """Internal: give back a lock that its caller never received, despite its `min_hold`."""
        if not isinstance(lock, Reentry):
            lock.handle.hold = None
        self.release_later(lock)

    async def release(self, lock: Lock) -> None:
        """Release a lock, as `lock.release()` does."""
        if lock.let_go():
            await self._release(lock.handle)

    async def _release(self, handle: Handle) -> Answer:
        self._nesting.leave(handle)
        return await self._dispatcher.release(handle)

    def release_later(self, lock: Lock) -> None:
        """Release a lock in the background. If the client is closed, the lock is left to expire."""
        if lock.let_go():
            self._nesting.leave(lock.handle)
            self._dispatcher.release_later(lock.handle)

    async def change_ttl(self, lock: Lock, ttl: Seconds) -> None:
        """Change a lock's TTL, in seconds, as `lock.change_ttl(ttl)` does."""
        ttl_ms = arguments.milliseconds("ttl", ttl, limits.TTL_MS_MIN, limits.TTL_MS_MAX)
        if lock.handle.in_session:
            raise ValueError("ttl: cannot be changed, because this lock was acquired without one")
        until_us = self._dispatcher.limit_us()
        while True:
            if lock.handle.channel.retired:
                raise lock.loss()
            answer = await self._dispatcher.call(
                lock.handle.channel,
                lambda core, done: core.change_ttl(
                    lock.handle, ttl_ms, client_now_us(), until_us, done
                ),
            )
            # HELD means that the revision changed, through a concurrent renewal or an earlier
            # attempt of this change.
            if (
                not isinstance(answer, LeaseTerms)
                or answer.status == Status.OK
                or answer.ttl_ms == ttl_ms
            ):
                break
        if not isinstance(answer, LeaseTerms):
            raise lock.refused() if answer.status == Status.NOT_HELD else refusal_of(answer)

    async def change_metadata(self, lock: Lock, metadata: Mapping[str, str] | None) -> None:
        """Replace a lock's metadata, as `lock.change_metadata(metadata)` does."""
        pairs = arguments.metadata(metadata)
        lock.raise_if_lost()
        until_us = self._dispatcher.limit_us()
        answer = await self._dispatcher.call(
            lock.handle.channel,
            lambda core, done: core.change_metadata(
                lock.handle, pairs, client_now_us(), until_us, done
            ),
        )
        if answer.status in (Status.NOT_HELD, Status.ENDING):
            raise lock.refused(ending=answer.status == Status.ENDING)
        if answer.status not in (Status.OK, Status.HELD):
            raise refusal_of(answer)

    async def release_token(self, resource: str, token: int) -> bool:
        """Release a lock by its token, from any process. Return whether the token held the lock.

        Use this only for your own locks: a holder keeps working until it notices. To take a lock
        from someone else, use `force_release`. It also ends a `min_hold`.
        """
        resource, token = arguments.grant(resource, token)
        if (handle := self._held_under(resource, token)) is not None:
            handle.hold = None
            answer = await self._release(handle)
        else:
            answer = await self._dispatcher.routed(
                resource,
                lambda core, until_us, done: core.release_token(
                    resource, token, client_now_us(), until_us, done
                ),
            )
        if answer.status in (Status.OK, Status.NOT_HELD):
            return answer.status == Status.OK
        raise refusal_of(answer)

    def _held_under(self, resource: str, token: int) -> Handle | None:
        self._lifetime.check()
        if not self._router.count:
            return None
        channel = self._dispatcher.channel_of(resource)
        if (handle := channel.core.held_under(resource, token)) is not None:
            # The task that acquired it may not have resumed yet.
            handle.channel = channel
        return handle

    def deadline_us(self, handle: Handle) -> int:
        """Internal: return a handle's deadline on the client's clock."""
        channel: Channel = handle.channel
        return channel.core.deadline_us(handle) if handle.state is HandleState.HELD else 0

    # Watches and elections. Their modules are imported on first use, to keep start-up short.

    def watch(
        self, name: str | None = None, *, prefix: str | None = None, cursor: str | None = None
    ) -> Watch:
        """Return an iterator of the changes of one lock, or of all locks under a prefix.

        It begins with the current holders, and then yields each `Change` once, in the order of its
        shard's log. If its node fails, it resumes on another by itself. A watch shows the past, so it
        proves no ownership.

        Args:
            name: The lock's name.
            prefix: Instead of `name`, the start of the names. An empty prefix matches all.
            cursor: Continue after this `cursor` of a change or a watch, without the holders.

        Raises:
            Unavailable: From the iterator: no node accepted the watch within `request_timeout`.
            Forbidden: From the iterator: the client may not read these names.
        """
        from raftlock.client.observe.watch import Watches

        self._lifetime.check()
        whole = self._whole or self
        if whole._watches is None:
            whole._watches = Watches(self._router, self._dispatcher.timeout_ms)
        return whole._watches.open(name, prefix, cursor, self._dispatcher.shard)

    def election(self, name: str) -> Election:
        """Return the election on the lock `name`, to campaign in it or to find its leader."""
        from raftlock.client.observe.election import Election

        return Election(self, name)

    # Shards

    def shard(self, number: int) -> Self:
        """Return this client confined to one shard, as administration and the audit log need.

        Its lists and watches cover that shard alone, and another shard's name raises ValueError. It
        shares this client's connections and locks, so closing either closes both.
        """
        # Not `copy.copy`, which `__reduce__` forbids.
        view = object.__new__(type(self))
        vars(view).update(vars(self), _whole=self._whole or self)
        number = arguments.integer("shard", number, 0, limits.SHARDS_MAX - 1)
        view._dispatcher = structs.replace(self._dispatcher, shard=number)
        view._acquirer = structs.replace(self._acquirer, dispatcher=view._dispatcher)
        return view

    # Requests that need no session

    async def renew_token(self, resource: str, token: int) -> bool:
        """Renew a lease once by its token, from any process. Return whether it was renewed.

        False means that the token does not hold the lock, or that the lock was force-released and
        is expiring. `check` tells the two apart.
        """
        resource, token = arguments.grant(resource, token)
        answer = await self._dispatcher.request(
            Renewed, Op.RENEW, ((resource, token),), to=resource
        )
        status = Status(answer.items[0].status)
        # Each lease has its own status, and an unknown outcome must not be read as "not held".
        if status is Status.UNKNOWN:
            raise OutcomeUnknown(f"it is unknown whether {resource!r} was renewed")
        if status not in (Status.OK, Status.NOT_HELD, Status.ENDING):
            raise refusal(status, ())
        return status is Status.OK

    async def check(self, resource: str, token: int) -> bool:
        """Return whether `token` is a current grant of `resource`.

        The read is linearizable, but the result can be out of date when it arrives, so it does not
        replace fencing.
        """
        resource, token = arguments.grant(resource, token)
        answer = await self._dispatcher.request(Answer, Op.CHECK, resource, token, to=resource)
        return answer.status == Status.OK

    async def get(self, resource: str, *, stale: bool = False) -> values.LockDetails | None:
        """Return a name's oldest holder, with all its `holders` and its `queue`, or None if it is free.

        With `stale`, the connected node responds from its own table, which may be out of date.
        """
        return values.lock_details(await self.describe(resource, stale=stale))

    async def describe(
        self, resource: str, *, stale: bool = False, entries_max: int | None = None
    ) -> values.Description:
        """Return a name's holders, queue and recent force-releases, even if it is free.

        Entries are fetched in pages of up to 1,000. Each page is consistent, but the name may change
        between pages.

        Args:
            stale: As for `get`.
            entries_max: Fetch at most this many entries, holders before waiters.
        """
        return await listing.describe(self._dispatcher, resource, stale, entries_max)

    async def list(
        self,
        *,
        prefix: str = "",
        owner: str | None = None,
        principal: str | None = None,
        session: int | None = None,
        waiting: bool = False,
        stale: bool = False,
    ) -> list[values.LockInfo]:
        """Return every holder of every name, by at most one of `prefix`, `owner`, `principal` and `session`.

        With `waiting=True`, return an owner's or principal's waiters instead. A session's list
        includes its offers and waiters, each under its first name only. Locks are fetched in pages
        of up to 1,000. Each page is consistent, but the table may change between pages.

        It covers all shards, and fails if one that it needs does not answer. A session belongs to
        one shard, so list it with `shard(n).list(session=...)`.
        """
        by, what = listing.selection(prefix, owner, principal, session, waiting)
        pages = listing.pages(self._dispatcher, by, what, stale)
        return [info async for page in pages for info in page]

    async def list_pages(
        self,
        *,
        prefix: str = "",
        owner: str | None = None,
        principal: str | None = None,
        session: int | None = None,
        waiting: bool = False,
        stale: bool = False,
    ) -> AsyncIterator[builtins.list[values.LockInfo]]:
        """Yield the result of `list` one page at a time. A page may be empty."""
        by, what = listing.selection(prefix, owner, principal, session, waiting)
        async for page in listing.pages(self._dispatcher, by, what, stale):
            yield page

    async def force_release(
        self, resource: str, token: int, *, reason: str, now: bool = False
    ) -> bool:
        """Take a lock away from its holder. Return whether the token held the lock.

        Args:
            reason: Recorded in the audit log, 1 to 1,024 bytes.
            now: By default, renewals are refused and the lease expires. With True, the lock is
                released at once, while its holder may still be working.
        """
        fields = (arguments.resource(resource), token, arguments.reason(reason), now)
        answer = await self._dispatcher.request(Answer, Op.FORCE_RELEASE, *fields, to=resource)
        return answer.status == Status.OK

    # The audit log

    async def audit_page(
        self,
        question: records.AuditQuestion | None = None,
        *,
        from_index: int = 1,
        from_position: int = 0,
        limit: int = limits.AUDIT_PAGE_MAX,
    ) -> records.AuditPage:
        """Return up to `limit` matching records from the connected node's audit log.

        To continue, pass the page's `next_index` and `next_position` as `from_index` and
        `from_position`.
        """
        question = question or records.AuditQuestion()
        fields = arguments.checked(records.audit_fields, question, from_index, from_position, limit)
        page = await self._dispatcher.request(
            answers.AuditPage, Op.AUDIT_READ, *fields, to=question.resource
        )
        return records.audit_page(page)

    async def audit_records(
        self, question: records.AuditQuestion | None = None, *, from_index: int = 1
    ) -> AsyncIterator[records.Record]:
        """Yield the matching records from the connected node's audit log, in log order.

        It stops at the newest record. An operation appears within a second of its response.

        Raises:
            RecordsMissing: The node's audit log has a gap.
        """
        page, position = None, 0
        while page is None or not page.complete:
            page = await self.audit_page(question, from_index=from_index, from_position=position)
            records.check_no_gap(page, from_index)
            for record in page.records:
                yield record
            from_index, position = page.next_index, page.next_position

    # Membership

    async def members(self) -> values.Members:
        """Return the cluster's members, as the leader sees them."""
        return values.members_info(await self._dispatcher.request(MemberList, Op.MEMBERS))

    async def identify_node(self, peer_address: str) -> values.NodeIdentity:
        """Have a member ask the node at a peer address who it is.

        Raises:
            ChangeRefused: No node answered there.
        """
        answer = await self._dispatcher.request(NamedValues, Op.IDENTIFY_NODE, peer_address)
        return convert(answer.values, values.NodeIdentity)

    async def add_member(
        self,
        node_id: int,
        *,
        incarnation: str,
        peer_address: str,
        client_address: str,
        reason: str,
    ) -> None:
        """Add a node as a learner, or update a member's addresses. The call is idempotent.

        Args:
            incarnation: The ID of the node's data directory, from `identify_node`.
            reason: Recorded in the audit log.

        Raises:
            ChangeRefused: The cluster cannot make the change now.
        """
        new = (arguments.node_id(node_id), incarnation, peer_address, client_address)
        await self._dispatcher.request(Answer, Op.ADD_MEMBER, *new, arguments.reason(reason))

    async def promote_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Make a learner a voter.

        Raises:
            ChangeRefused: With the cause `behind`, the learner has not caught up yet.
        """
        of = (arguments.node_id(node_id), incarnation, arguments.reason(reason))
        await self._dispatcher.request(Answer, Op.PROMOTE_MEMBER, *of)

    async def remove_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Remove a member. The call is idempotent, and the node's data directory can never rejoin.

        Raises:
            ChangeRefused: No quorum would remain, or (cause `audit`) its records are still needed.
        """
        of = (arguments.node_id(node_id), incarnation, arguments.reason(reason))
        await administration.step_down(self._dispatcher, *of)
        await self._dispatcher.request(Answer, Op.REMOVE_MEMBER, *of)

    async def transfer_leader(self, node_id: int | None = None, *, reason: str) -> int:
        """Move leadership to a voter, and return the new leader's ID once it serves.

        Args:
            node_id: The new leader. By default the leader chooses the best other voter.
            reason: Recorded in the audit log.

        Raises:
            ChangeRefused: The node cannot lead now, or did not take over.
        """
        wanted = 0 if node_id is None else arguments.node_id(node_id)
        arguments.reason(reason)
        return await administration.transfer_leader(self._dispatcher, wanted, reason)

    # Shards

    async def shards(self) -> values.Shards:
        """Return the shards of the service. An unsharded cluster is a set of one."""
        return await administration.shards(self._dispatcher)

    async def replace_shard(
        self, number: int, *, old_cluster_id: str, cluster_id: str, reason: str
    ) -> None:
        """Give a shard's number to another cluster. The call is idempotent.

        Another shard logs the change, and passes it on to the rest. Stop the old cluster first.

        Args:
            old_cluster_id: The cluster that has the number now, from `shards`.
            cluster_id: The recovered or empty cluster that takes its place.
            reason: Recorded in the audit log.

        Raises:
            ChangeRefused: The set cannot make the change.
        """
        number = arguments.integer("number", number, 0, limits.SHARDS_MAX - 1)
        change = (old_cluster_id, cluster_id, arguments.reason(reason))
        await administration.replace_shard(self._dispatcher, number, *change)

    async def confirm_shard(self, *, reason: str) -> None:
        """Let a shard grant again after all its nodes have restarted. It must not have been replaced."""
        await self._dispatcher.request(Answer, Op.CONFIRM_SHARD, reason)

    # Cluster settings

    async def settings(self) -> dict[str, int | str]:
        """Return the cluster-wide settings by name."""
        answer = await self._dispatcher.request(NamedValues, Op.SETTINGS)
        return dict(answer.values)

    async def change_setting(self, setting: str, value: int | str, *, reason: str) -> None:
        """Change a cluster-wide setting. `reason` is recorded in the audit log.

        Raises:
            BadRequest: The setting is unknown or the value is invalid.
            ChangeRefused: A member runs a version that does not support the change.
        """
        arguments.reason(reason)
        text = str(arguments.plain(value))
        await self._dispatcher.request(Answer, Op.CHANGE_SETTING, setting, text, reason)

    async def shorten_recovery_wait(self, remaining: Seconds, *, reason: str) -> float:
        """Cut the wait after `raftlock recover` to `remaining` seconds. Return the seconds left.

        It never lengthens the wait. It is safe only if every lock and session of the old cluster
        will have expired by then.

        Raises:
            ChangeRefused: A member runs a version that does not support the change.
        """
        remaining_ms = arguments.milliseconds("remaining", remaining, 0, limits.TTL_MS_MAX)
        fields = (remaining_ms, arguments.reason(reason))
        answer = await self._dispatcher.request(RecoveryWait, Op.SHORTEN_RECOVERY_WAIT, *fields)
        return answer.remaining_ms / 1_000


def renews_locks(client: AsyncClient) -> bool:
    """Return whether a client keeps any lock alive, by renewals or through its session."""
    channels = list(client._router.channels.values())
    return any(handle.renews for channel in channels for handle in channel.core.handles)
