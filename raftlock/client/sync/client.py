"""The synchronous client: a thread-safe wrapper of an AsyncClient on a background thread.

Each process that uses a Client starts its own Engine, which holds that thread.
"""

import builtins
import os
import sys
import warnings
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Concatenate, Self, Unpack

from raftlock.client import arguments
from raftlock.client.access_keys import AccessKey, KeyPath, from_arguments
from raftlock.client.arguments import Seconds, Tls
from raftlock.client.async_client import CLOSE_TIMEOUT_S, REQUEST_TIMEOUT_S, AsyncClient
from raftlock.client.core.results import AcquireResult, check_taken
from raftlock.client.deferred import environment, records, values
from raftlock.client.errors import ClientClosed
from raftlock.client.locking.decorating import finished, unfinished_kinds
from raftlock.client.locking.lock import Lock
from raftlock.client.locking.nesting import Caller, current_caller
from raftlock.client.locking.periods import Attempt, JobOptions
from raftlock.client.locking.terms import Names, Options, Terms, terms
from raftlock.client.sync.blocks import SyncHolding
from raftlock.client.sync.lock import SyncLock
from raftlock.client.threads.engine import Engine
from raftlock.transport.environment import DEFAULT_ENDPOINTS
from raftlock.transport.threads import unpatched
from raftlock_wire import limits

if TYPE_CHECKING:
    from raftlock.client.observe.sync_election import SyncElection
    from raftlock.client.observe.sync_watch import SyncWatch

_mutex = unpatched("_thread", "RLock")()
"""Guards starting and closing any Client. Reentrant, as finalizers and signal handlers may close.
"""


class Client:
    """A thread-safe client for programs that do not use asyncio.

    It connects on first use and keeps one connection and one session for each shard that it uses.
    A background thread renews the locks and watches their deadlines. After a fork, or when it is
    unpickled, the client opens connections and sessions of its own.

    Example:
        from raftlock.client import Client

        with Client("127.0.0.1:7401") as client, client.lock("report", ttl=10, wait=5) as lock:
            print(lock.token)
    """

    _engine: Engine | None = None
    _closed = False
    _is_copy = False
    _whole: Client | None = None
    """In a result of `shard`: the client that it stands for, which has the engine."""
    _shard: int | None = None
    """The shard that this client is confined to."""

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
        self._make = partial(
            AsyncClient,
            arguments.endpoints(endpoints),
            session_ttl=session_ttl,
            owner=owner,
            request_timeout=request_timeout,
            tls=tls,
            access_key=from_arguments(access_key, access_key_file),
        )
        self._make()  # Validate the arguments now, not at first use.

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

    def __enter__(self) -> Client:
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def start(self) -> None:
        """Start connecting in the background. The first call of any other method also does this."""
        self._running()

    def __getstate__(self) -> dict[str, Any]:
        if isinstance(self._make.keywords["tls"], unpatched("ssl", "SSLContext")):
            raise TypeError(
                "an ssl.SSLContext cannot be pickled: give the Client a function that creates one,"
                ' or the path of the CA, such as tls="ca.pem"'
            )
        return vars(self) | {"_engine": None, "_is_copy": True}

    def __del__(self) -> None:
        engine = self._engine
        if engine is None or engine.closing or sys.is_finalizing() or engine.pid != os.getpid():
            return
        engine.close_when_idle()
        # A pool worker unpickles a copy with each task, and is not expected to close it.
        if not self._is_copy:
            what = "unclosed raftlock Client: locks that it still holds are renewed until the program ends"
            warnings.warn(what, ResourceWarning, stacklevel=1, source=self)

    def close(self, *, timeout: Seconds = CLOSE_TIMEOUT_S) -> None:
        """Release all locks and close the session, waiting at most `timeout` seconds.

        A lock whose `min_hold` is not over stays taken until it is.

        Locks that could not be released by then are left to expire. A running block is told that
        its lock is lost, but the lock is renewed until the block ends. It is safe to call from
        `__del__`.
        """
        if self._whole is not None:
            self._whole.close(timeout=timeout)
            return
        if sys.is_finalizing():
            # The background thread no longer runs, and the exit handler has released what it could.
            return
        with _mutex:
            self._closed = True
            engine, self._engine = self._engine, None
        if engine is not None and engine.pid == os.getpid():
            engine.close(arguments.seconds(timeout))
            engine.join()

    def _running(self) -> Engine:
        engine = self._engine
        if engine is not None and engine.pid == os.getpid():
            return engine
        if self._whole is not None:
            return self._whole._running()
        if not (self._closed or sys.is_finalizing()):
            client = self._make()
            with _mutex:
                engine = self._engine
                if engine is None or engine.pid != os.getpid():
                    engine = self._engine = Engine(client)
            if not self._closed:
                return engine
            self.close()
        raise ClientClosed("the client is closed")

    # Locks

    def lock(self, resource: Names, **options: Unpack[Options]) -> SyncHolding:
        """Return a context manager that acquires a lock, yields a `SyncLock` and releases it.

        The block is not interrupted if the lock is lost, so call `lock.raise_if_lost()` before each
        step that needs it. The result is also a decorator, with which each call takes the lock.
        Times are seconds or a `timedelta`.

        Args:
            resource: The lock's name, 1 to 512 bytes of UTF-8, or a `Claim`, or a list of 1 to 64 of
                either. A list is granted all at once, under one token and one lease.
            shared: Hold each name together with other shared holders.
            limit: Make each name a semaphore, whose holders weigh at most this much together, from
                1 to 1,000,000,000.
            weight: How much of the `limit` to take.
            ttl: Seconds, from 0.1 to 86,400, of a lease that is renewed automatically. With None,
                the lock is tied to the client's session.
            wait: Seconds to wait in the queue, up to 86,400, or `math.inf`. With 0, the call does
                not wait.
            owner: Overrides the client's `owner` for this lock.
            metadata: Strings that `get` and `list` show, up to 64 keys and 1,024 bytes when
                encoded.
            reentrant: If this thread or task already holds the lock, use the same grant. The
                outermost block releases it.
            min_hold: Keep the name taken for this many seconds after the grant, up to 86,400, even
                if the block ends or the process dies. Without a `ttl`, the lease uses `session_ttl`.

        Raises:
            ValueError: An argument is invalid.
            NotAcquired: The lock was not granted within `wait` seconds.
            Deadlock: It cannot be granted while this thread or task stays in its enclosing blocks.
            LockLost: The lock was lost before the block ended.
            Unavailable: No node accepted the request in time.
            OutcomeUnknown: No node responded in time to the acquire, or to the release.
        """
        return SyncHolding(self._take, terms(resource, True, True, **options))

    def acquire(
        self, resource: Names, *, renew: bool = True, **options: Unpack[Options]
    ) -> SyncLock | None:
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
        result = self.try_acquire(resource, renew=renew, **options)
        if isinstance(result, SyncLock):
            return result
        check_taken(result)
        return None

    def try_acquire(
        self, resource: Names, *, renew: bool = True, **options: Unpack[Options]
    ) -> SyncLock | AcquireResult:
        """Like `acquire`, including `wait`, but return an `AcquireResult` instead of None or `Deadlock`."""
        return self._take(terms(resource, False, renew, **options), SyncLock)

    def once_per(
        self,
        resource: str,
        period: Seconds,
        job: Callable[[SyncLock], object],
        **options: Unpack[JobOptions],
    ) -> bool:
        """Call `job(lock)` unless it has succeeded in this period on any host. Return whether it ran.

        `period` is from a second to four weeks. A job fails by raising. The options `ttl`, `wait`,
        `owner` and `metadata`, and the errors, are those of `lock`, but `wait` defaults to one period.
        """
        attempt = Attempt(period)
        with self.lock(resource, **attempt.lock_options(**options)) as lock:
            if not self._ask(AsyncClient.begin_run, attempt, lock._lock).due:
                return False
            try:
                finished(job, job(lock), unfinished_kinds(job))
            except SystemExit as leaving:
                # Scripts commonly end with `sys.exit(0)`.
                self._ask(
                    AsyncClient.finish_run, attempt, lock._lock, int(leaving.code not in (0, None))
                )
                raise
            except Exception:
                self._ask(AsyncClient.finish_run, attempt, lock._lock, 1)
                raise
            self._ask(AsyncClient.finish_run, attempt, lock._lock, 0)
        return True

    def _take(self, wanted: Terms, kind: type[SyncLock]) -> SyncLock | AcquireResult:
        engine = self._running()
        caller = current_caller(wanted)
        return engine.run(partial(self._taken, engine, wanted, caller, kind), _give_back)

    async def _taken(
        self, engine: Engine, wanted: Terms, caller: Caller, kind: type[SyncLock]
    ) -> SyncLock | AcquireResult:
        result = await self._on(engine).take(wanted, caller)
        # Create it on the loop, so that it is listening before a loss can be reported.
        return kind(engine, result, self) if isinstance(result, Lock) else result

    def release(self, lock: SyncLock) -> None:
        """Release a lock, as `lock.release()` does."""
        lock.release()

    def change_ttl(self, lock: SyncLock, ttl: Seconds) -> None:
        """Change a lock's TTL, in seconds, as `lock.change_ttl(ttl)` does."""
        lock.change_ttl(ttl)

    def change_metadata(self, lock: SyncLock, metadata: Mapping[str, str] | None) -> None:
        """Replace a lock's metadata, as `lock.change_metadata(metadata)` does."""
        lock.change_metadata(metadata)

    def release_token(self, resource: str, token: int) -> bool:
        """Release a lock by its token, from any process. Return whether the token held the lock.

        Use this only for your own locks: a holder keeps working until it notices. To take a lock
        from someone else, use `force_release`. It also ends a `min_hold`.
        """
        return self._ask(AsyncClient.release_token, resource, token)

    # Watches and elections. Their modules are imported on first use, to keep start-up short.

    def watch(
        self, name: str | None = None, *, prefix: str | None = None, cursor: str | None = None
    ) -> SyncWatch:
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
        from raftlock.client.observe.sync_watch import SyncWatch

        engine = self._running()
        return SyncWatch(
            engine, self, partial(self._on(engine).watch, name, prefix=prefix, cursor=cursor)
        )

    def election(self, name: str) -> SyncElection:
        """Return the election on the lock `name`, to campaign in it or to find its leader."""
        from raftlock.client.observe.sync_election import SyncElection

        return SyncElection(self, name)

    # Shards

    def shard(self, number: int) -> Self:
        """Return this client confined to one shard, as administration and the audit log need.

        Its lists and watches cover that shard alone, and another shard's name raises ValueError. It
        shares this client's connections and locks, so closing either closes both.
        """
        view = object.__new__(type(self))
        vars(view).update(vars(self), _whole=self._whole or self, _engine=None)
        view._shard = arguments.integer("shard", number, 0, limits.SHARDS_MAX - 1)
        return view

    # Requests that need no session

    def renew_token(self, resource: str, token: int) -> bool:
        """Renew a lease once by its token, from any process. Return whether it was renewed.

        False means that the token does not hold the lock, or that the lock was force-released and
        is expiring. `check` tells the two apart.
        """
        return self._ask(AsyncClient.renew_token, resource, token)

    def check(self, resource: str, token: int) -> bool:
        """Return whether `token` is a current grant of `resource`.

        The read is linearizable, but the result can be out of date when it arrives, so it does not
        replace fencing.
        """
        return self._ask(AsyncClient.check, resource, token)

    def get(self, resource: str, *, stale: bool = False) -> values.LockDetails | None:
        """Return a name's oldest holder, with all its `holders` and its `queue`, or None if it is free.

        With `stale`, the connected node responds from its own table, which may be out of date.
        """
        return self._ask(AsyncClient.get, resource, stale=stale)

    def describe(
        self, resource: str, *, stale: bool = False, entries_max: int | None = None
    ) -> values.Description:
        """Return a name's holders, queue and recent force-releases, even if it is free.

        Entries are fetched in pages of up to 1,000. Each page is consistent, but the name may change
        between pages.

        Args:
            stale: As for `get`.
            entries_max: Fetch at most this many entries, holders before waiters.
        """
        return self._ask(AsyncClient.describe, resource, stale=stale, entries_max=entries_max)

    def list(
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
        return self._ask(
            AsyncClient.list,
            prefix=prefix,
            owner=owner,
            principal=principal,
            session=session,
            waiting=waiting,
            stale=stale,
        )

    def list_pages(
        self,
        *,
        prefix: str = "",
        owner: str | None = None,
        principal: str | None = None,
        session: int | None = None,
        waiting: bool = False,
        stale: bool = False,
    ) -> Iterator[builtins.list[values.LockInfo]]:
        """Yield the result of `list` one page at a time. A page may be empty."""
        engine = self._running()
        pages = self._on(engine).list_pages(
            prefix=prefix,
            owner=owner,
            principal=principal,
            session=session,
            waiting=waiting,
            stale=stale,
        )

        async def next_page() -> builtins.list[values.LockInfo] | None:
            return await anext(pages, None)

        while (page := engine.run(next_page)) is not None:
            yield page

    def force_release(self, resource: str, token: int, *, reason: str, now: bool = False) -> bool:
        """Take a lock away from its holder. Return whether the token held the lock.

        Args:
            reason: Recorded in the audit log, 1 to 1,024 bytes.
            now: By default, renewals are refused and the lease expires. With True, the lock is
                released at once, while its holder may still be working.
        """
        return self._ask(AsyncClient.force_release, resource, token, reason=reason, now=now)

    # The audit log

    def audit_page(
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
        return self._ask(
            AsyncClient.audit_page,
            question,
            from_index=from_index,
            from_position=from_position,
            limit=limit,
        )

    def audit_records(
        self, question: records.AuditQuestion | None = None, *, from_index: int = 1
    ) -> Iterator[records.Record]:
        """Yield the matching records from the connected node's audit log, in log order.

        It stops at the newest record. An operation appears within a second of its response.

        Raises:
            RecordsMissing: The node's audit log has a gap.
        """
        page, position = None, 0
        while page is None or not page.complete:
            page = self.audit_page(question, from_index=from_index, from_position=position)
            records.check_no_gap(page, from_index)
            yield from page.records
            from_index, position = page.next_index, page.next_position

    # Membership

    def members(self) -> values.Members:
        """Return the cluster's members, as the leader sees them."""
        return self._ask(AsyncClient.members)

    def identify_node(self, peer_address: str) -> values.NodeIdentity:
        """Have a member ask the node at a peer address who it is.

        Raises:
            ChangeRefused: No node answered there.
        """
        return self._ask(AsyncClient.identify_node, peer_address)

    def add_member(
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
        self._ask(
            AsyncClient.add_member,
            node_id,
            incarnation=incarnation,
            peer_address=peer_address,
            client_address=client_address,
            reason=reason,
        )

    def promote_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Make a learner a voter.

        Raises:
            ChangeRefused: With the cause `behind`, the learner has not caught up yet.
        """
        self._ask(AsyncClient.promote_member, node_id, incarnation=incarnation, reason=reason)

    def remove_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Remove a member. The call is idempotent, and the node's data directory can never rejoin.

        Raises:
            ChangeRefused: No quorum would remain, or (cause `audit`) its records are still needed.
        """
        self._ask(AsyncClient.remove_member, node_id, incarnation=incarnation, reason=reason)

    def transfer_leader(self, node_id: int | None = None, *, reason: str) -> int:
        """Move leadership to a voter, and return the new leader's ID once it serves.

        Args:
            node_id: The new leader. By default the leader chooses the best other voter.
            reason: Recorded in the audit log.

        Raises:
            ChangeRefused: The node cannot lead now, or did not take over.
        """
        return self._ask(AsyncClient.transfer_leader, node_id, reason=reason)

    # Shards

    def shards(self) -> values.Shards:
        """Return the shards of the service. An unsharded cluster is a set of one."""
        return self._ask(AsyncClient.shards)

    def replace_shard(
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
        self._ask(
            AsyncClient.replace_shard,
            number,
            old_cluster_id=old_cluster_id,
            cluster_id=cluster_id,
            reason=reason,
        )

    def confirm_shard(self, *, reason: str) -> None:
        """Let a shard grant again after all its nodes have restarted. It must not have been replaced."""
        self._ask(AsyncClient.confirm_shard, reason=reason)

    # Cluster settings

    def settings(self) -> dict[str, int | str]:
        """Return the cluster-wide settings by name."""
        return self._ask(AsyncClient.settings)

    def change_setting(self, setting: str, value: int | str, *, reason: str) -> None:
        """Change a cluster-wide setting. `reason` is recorded in the audit log.

        Raises:
            BadRequest: The setting is unknown or the value is invalid.
            ChangeRefused: A member runs a version that does not support the change.
        """
        self._ask(AsyncClient.change_setting, setting, value, reason=reason)

    def shorten_recovery_wait(self, remaining: Seconds, *, reason: str) -> float:
        """Cut the wait after `raftlock recover` to `remaining` seconds. Return the seconds left.

        It never lengthens the wait. It is safe only if every lock and session of the old cluster
        will have expired by then.

        Raises:
            ChangeRefused: A member runs a version that does not support the change.
        """
        return self._ask(AsyncClient.shorten_recovery_wait, remaining, reason=reason)

    def _ask[**Given, Value](
        self,
        method: Callable[Concatenate[AsyncClient, Given], Coroutine[Any, Any, Value]],
        *args: Given.args,
        **kwargs: Given.kwargs,
    ) -> Value:
        engine = self._running()
        return engine.run(lambda: method(self._on(engine), *args, **kwargs))

    def _on(self, engine: Engine) -> AsyncClient:
        return engine.client if self._shard is None else engine.client.shard(self._shard)


def _give_back(result: SyncLock | AcquireResult) -> None:
    if isinstance(result, SyncLock):
        result.abandon()


def _after_fork_in_child() -> None:
    # Another thread may have held the mutex at the fork, and does not exist here to release it.
    global _mutex
    _mutex = unpatched("_thread", "RLock")()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
