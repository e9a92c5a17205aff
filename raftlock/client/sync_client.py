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
from typing import Any

from raftlock.client import arguments
from raftlock.client.arguments import DEFAULT_ENDPOINTS, Tls
from raftlock.client.async_client import CLOSE_TIMEOUT_S, REQUEST_TIMEOUT_S, AsyncClient
from raftlock.client.core.acquire import AcquireResult, check_taken
from raftlock.client.errors import ClientClosed, NotAcquired
from raftlock.client.lock import Lock
from raftlock.client.records import AuditPage, AuditQuestion, Record, check_no_gap
from raftlock.client.sync_lock import SyncHolding, SyncLock
from raftlock.client.threads.engine import Engine
from raftlock.client.values import LockInfo, Members
from raftlock.transport.threads import unpatched
from raftlock_wire import limits

_mutex = unpatched("_thread", "RLock")()
"""Guards starting and closing any Client. Reentrant, as finalizers and signal handlers may close.
"""


class Client:
    """A thread-safe client for programs that do not use asyncio.

    It connects on first use and keeps one connection and one session. A background thread renews
    the locks and watches their deadlines. After a fork, or when it is unpickled, the client opens a
    connection and a session of its own.

    Example:
        from raftlock.client import Client

        with Client("127.0.0.1:7401") as client, client.lock("report", ttl=10, wait=5) as lock:
            print(lock.token)
    """

    _engine: Engine | None = None
    _closed = False
    _is_copy = False

    def __init__(
        self,
        endpoints: str | Iterable[str] = DEFAULT_ENDPOINTS,
        *,
        session_ttl: float = limits.SESSION_TTL_MS_DEFAULT / 1_000,
        owner: str | None = None,
        request_timeout: float = REQUEST_TIMEOUT_S,
        tls: Tls = None,
        access_key: str | None = None,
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
            tls: An `ssl.SSLContext`, or a function that returns one, to connect with TLS.
            access_key: The API key, if the nodes have an access file.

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
            access_key=access_key,
        )
        self._make()  # Validate the arguments now, not at first use.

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
                " such as tls=functools.partial(ssl.create_default_context, cafile=...)"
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

    def close(self, *, timeout: float = CLOSE_TIMEOUT_S) -> None:
        """Release all locks and close the session, waiting at most `timeout` seconds.

        Locks that could not be released by then are left to expire. It is safe to call from
        `__del__`.
        """
        if sys.is_finalizing():
            # The background thread no longer runs, and the exit handler has released what it could.
            return
        with _mutex:
            self._closed = True
            engine, self._engine = self._engine, None
        if engine is not None and engine.pid == os.getpid():
            engine.close(timeout)
            engine.join()

    def _running(self) -> Engine:
        engine = self._engine
        if engine is not None and engine.pid == os.getpid():
            return engine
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

    def lock(
        self,
        resource: str,
        *,
        ttl: float | None = None,
        wait: float = 0.0,
        owner: str | None = None,
        metadata: Mapping[str, str] | None = None,
    ) -> SyncHolding:
        """Return a context manager that acquires a lock, yields a `SyncLock` and releases it.

        The block is not interrupted if the lock is lost, so call `lock.raise_if_lost()` before each
        step that needs it.

        Args:
            resource: The lock's name, 1 to 512 bytes of UTF-8.
            ttl: Seconds, from 0.1 to 86,400, of a lease that is renewed automatically. With None,
                the lock is tied to the client's session.
            wait: Seconds to wait in the queue, up to 86,400. With 0, the call does not wait.
            owner: Overrides the client's `owner` for this lock.
            metadata: Strings that `get` and `list` show, up to 64 keys and 1,024 bytes when
                encoded.

        Raises:
            NotAcquired: The lock was not granted within `wait` seconds.
            LockLost: The lock was lost before the block ended.
            Unavailable: No node accepted the request in time.
            OutcomeUnknown: No node responded in time to the acquire, or to the release.
        """

        def acquired() -> SyncLock:
            result = self._acquire(
                resource, ttl=ttl, wait=wait, owner=owner, metadata=metadata, renew=True
            )
            if isinstance(result, AcquireResult):
                raise NotAcquired(
                    resource, result.status, result.holder, result.holder_token, result.why
                )
            return result

        return SyncHolding(acquired)

    def acquire(
        self,
        resource: str,
        *,
        ttl: float | None = None,
        wait: float = 0.0,
        owner: str | None = None,
        metadata: Mapping[str, str] | None = None,
        renew: bool = True,
    ) -> SyncLock | None:
        """Acquire a lock. Return None if someone else still holds it after `wait` seconds.

        It takes the arguments of `lock`, and `renew`. Release the result with `release()`, or use
        it as a context manager.

        Args:
            renew: With False, which requires a `ttl`, the lease is not renewed and `close` does not
                release it. After `close`, only `held` and `raise_if_lost` report its end; `lost`
                and `on_lost` do not.

        Raises:
            Unavailable: The cluster did not accept the request in time.
            OutcomeUnknown: No node responded in time. The acquire is cancelled in the background.
        """
        result = self._acquire(
            resource, ttl=ttl, wait=wait, owner=owner, metadata=metadata, renew=renew
        )
        if isinstance(result, SyncLock):
            return result
        check_taken(result)
        return None

    def try_acquire(
        self,
        resource: str,
        *,
        ttl: float | None = None,
        wait: float = 0.0,
        owner: str | None = None,
        metadata: Mapping[str, str] | None = None,
        renew: bool = True,
    ) -> SyncLock | AcquireResult:
        """Like `acquire`, including `wait`, but return an `AcquireResult` with the reason instead of None."""
        return self._acquire(
            resource, ttl=ttl, wait=wait, owner=owner, metadata=metadata, renew=renew
        )

    def _acquire(
        self,
        resource: str,
        *,
        ttl: float | None,
        wait: float,
        owner: str | None,
        metadata: Mapping[str, str] | None,
        renew: bool,
    ) -> SyncLock | AcquireResult:
        engine = self._running()

        async def work() -> SyncLock | AcquireResult:
            result = await engine.client.try_acquire(
                resource, ttl=ttl, wait=wait, owner=owner, metadata=metadata, renew=renew
            )
            # Create it on the loop, so that it is listening before a loss can be reported.
            return SyncLock(engine, result, self) if isinstance(result, Lock) else result

        def unwanted(result: SyncLock | AcquireResult) -> None:
            if isinstance(result, SyncLock):
                result.release_later()

        return engine.run(work, unwanted)

    def release(self, lock: SyncLock) -> None:
        """Release a lock, as `lock.release()` does."""
        lock.release()

    def change_ttl(self, lock: SyncLock, ttl: float) -> None:
        """Change a lock's TTL, in seconds, as `lock.change_ttl(ttl)` does."""
        lock.change_ttl(ttl)

    # By name and token

    def release_token(self, resource: str, token: int) -> bool:
        """Release a lock by its token, from any process. Return whether the token held the lock.

        Use this only for your own locks: a holder keeps working until it notices. To take a lock
        from someone else, use `force_release`.
        """
        return self._ask(lambda client: client.release_token(resource, token))

    def renew_token(self, resource: str, token: int) -> bool:
        """Renew a lease once by its token, from any process. Return whether it was renewed.

        False means that the token does not hold the lock, or that the lock was force-released and
        is expiring. `check` tells the two apart.
        """
        return self._ask(lambda client: client.renew_token(resource, token))

    def check(self, resource: str, token: int) -> bool:
        """Return whether `token` is the current grant of `resource`.

        The read is linearizable, but the result can be out of date when it arrives, so it does not
        replace fencing.
        """
        return self._ask(lambda client: client.check(resource, token))

    def get(self, resource: str, *, stale: bool = False) -> LockInfo | None:
        """Return the lock's current grant, or None if it is free.

        With `stale`, the connected node responds from its own table, which may be out of date.
        """
        return self._ask(lambda client: client.get(resource, stale=stale))

    def list(
        self,
        *,
        prefix: str = "",
        owner: str | None = None,
        session: int | None = None,
        stale: bool = False,
    ) -> list[LockInfo]:
        """Return all locks, filtered by at most one of `prefix`, `owner` and `session`.

        A session's list includes its offers and waiters. Locks are fetched in pages of up to 1,000.
        Each page is consistent, but the table may change between pages.
        """
        return self._ask(
            lambda client: client.list(prefix=prefix, owner=owner, session=session, stale=stale)
        )

    def list_pages(
        self,
        *,
        prefix: str = "",
        owner: str | None = None,
        session: int | None = None,
        stale: bool = False,
    ) -> Iterator[builtins.list[LockInfo]]:
        """Yield the result of `list` one page at a time. A page may be empty."""
        engine = self._running()
        pages = engine.client.list_pages(prefix=prefix, owner=owner, session=session, stale=stale)

        async def next_page() -> builtins.list[LockInfo] | None:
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
        return self._ask(
            lambda client: client.force_release(resource, token, reason=reason, now=now)
        )

    # The audit log

    def audit_page(
        self,
        question: AuditQuestion | None = None,
        *,
        from_index: int = 1,
        from_position: int = 0,
        limit: int = limits.AUDIT_PAGE_MAX,
    ) -> AuditPage:
        """Return up to `limit` matching records from the connected node's audit log.

        To continue, pass the page's `next_index` and `next_position` as `from_index` and
        `from_position`.
        """
        return self._ask(
            lambda client: client.audit_page(
                question, from_index=from_index, from_position=from_position, limit=limit
            )
        )

    def audit_records(
        self, question: AuditQuestion | None = None, *, from_index: int = 1
    ) -> Iterator[Record]:
        """Yield the matching records from the connected node's audit log, in log order.

        It stops at the newest record. An operation appears within a second of its response.

        Raises:
            RecordsMissing: The node's audit log has a gap.
        """
        page, position = None, 0
        while page is None or not page.complete:
            page = self.audit_page(question, from_index=from_index, from_position=position)
            check_no_gap(page, from_index)
            yield from page.records
            from_index, position = page.next_index, page.next_position

    # Membership

    def members(self) -> Members:
        """Return the cluster's members, as the leader sees them."""
        return self._ask(lambda client: client.members())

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
            incarnation: The ID of the node's data directory, as the node reports it.
            reason: Recorded in the audit log.

        Raises:
            ChangeRefused: The cluster cannot make the change now.
        """
        self._ask(
            lambda client: client.add_member(
                node_id,
                incarnation=incarnation,
                peer_address=peer_address,
                client_address=client_address,
                reason=reason,
            )
        )

    def promote_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Make a learner a voter.

        Raises:
            ChangeRefused: With the cause `behind`, the learner has not caught up yet.
        """
        self._ask(
            lambda client: client.promote_member(node_id, incarnation=incarnation, reason=reason)
        )

    def remove_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Remove a member. The call is idempotent, and the node's data directory can never rejoin.

        Raises:
            ChangeRefused: Too few of the remaining voters are up to date to form a quorum.
        """
        self._ask(
            lambda client: client.remove_member(node_id, incarnation=incarnation, reason=reason)
        )

    # Cluster settings

    def settings(self) -> dict[str, int | str]:
        """Return the cluster-wide settings by name."""
        return self._ask(lambda client: client.settings())

    def change_setting(self, setting: str, value: int | str, *, reason: str) -> None:
        """Change a cluster-wide setting. `reason` is recorded in the audit log.

        Raises:
            BadRequest: The setting is unknown or the value is invalid.
            ChangeRefused: A member runs a version that does not support the change.
        """
        self._ask(lambda client: client.change_setting(setting, value, reason=reason))

    def shorten_recovery_wait(self, remaining: float, *, reason: str) -> float:
        """Cut the wait after `raftlock recover` to `remaining` seconds. Return the seconds left.

        It never lengthens the wait. It is safe only if every lock and session of the old cluster
        will have expired by then.

        Raises:
            ChangeRefused: A member runs a version that does not support the change.
        """
        return self._ask(lambda client: client.shorten_recovery_wait(remaining, reason=reason))

    def _ask[Value](self, ask: Callable[[AsyncClient], Coroutine[Any, Any, Value]]) -> Value:
        engine = self._running()
        return engine.run(lambda: ask(engine.client))


def _after_fork_in_child() -> None:
    # Another thread may have held the mutex at the fork, and does not exist here to release it.
    global _mutex
    _mutex = unpatched("_thread", "RLock")()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
