"""Client: the same client for programs without asyncio. It renews in a thread of its own; many threads may share it.

It owns an Engine for each process that uses it. Everything else is AsyncClient's, on that engine's loop.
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
from raftlock.client.acquiring import AcquireResult, check_taken
from raftlock.client.arguments import DEFAULT_ENDPOINTS, Tls
from raftlock.client.async_client import CLOSE_TIMEOUT_S, REQUEST_TIMEOUT_S, AsyncClient
from raftlock.client.engine import Engine
from raftlock.client.errors import ClientClosed, NotAcquired
from raftlock.client.lock import Lock
from raftlock.client.records import AuditPage, AuditQuestion, Record, check_whole
from raftlock.client.sync_lock import SyncHolding, SyncLock
from raftlock.client.values import LockInfo, Members
from raftlock.transport.threads import unpatched
from raftlock_wire import limits

_mutex = unpatched("_thread", "RLock")()
"""Guards the start and the close of every Client. Reentrant: a finalizer or a signal handler may close one meanwhile."""


class Client:
    """A client of a cluster. Use it as `with Client([...]) as client`, or keep one for the whole program.

    Times are seconds. It connects at its first use. It keeps one connection, to the leader when it can, and one session
    for all locks that live in it. A thread of its own renews, and watches the deadlines, whatever the other threads do.

    After a fork the parent goes on undisturbed. In the child every lock of the parent is lost, and the client opens a
    connection and a session of its own when it is used. A pickled client, as a pool worker gets it, does the same.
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
        """Know the nodes by their client addresses, host:port each, or one string of them with commas in between.

        `owner` is how people see this client (default: user@host:pid). A request is repeated, on any node, for
        `request_timeout` seconds; an acquire for its `wait` in addition. With `tls` it speaks TLS with them, by this context:
        `ssl.create_default_context(cafile=...)`, or a function that returns one. `access_key` says who it is, where the nodes have an access file. Raise
        ValueError for what is not allowed.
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
        self._make()  # What is not allowed is said here, not at the first use.

    # life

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
        """Begin to connect. The first use does it."""
        self._running()

    def __getstate__(self) -> dict[str, Any]:
        if isinstance(self._make.keywords["tls"], unpatched("ssl", "SSLContext")):
            raise TypeError(
                "an ssl.SSLContext cannot be pickled: give the Client a function that makes one,"
                " such as tls=functools.partial(ssl.create_default_context, cafile=...)"
            )
        return vars(self) | {"_engine": None, "_is_copy": True}

    def __del__(self) -> None:
        engine = self._engine
        if engine is None or engine.closing or sys.is_finalizing() or engine.pid != os.getpid():
            return
        engine.close_when_idle()
        # A pool worker is handed a new copy with each task: it did not open that one, and need not close it.
        if not self._is_copy:
            what = "unclosed raftlock Client: locks that it still holds are renewed until the program ends"
            warnings.warn(what, ResourceWarning, stacklevel=1, source=self)

    def close(self, *, timeout: float = CLOSE_TIMEOUT_S) -> None:
        """Release all locks and close the session; after `timeout` seconds they are left to run out.

        It is safe in `__del__`: where a finalizer cannot wait, the client closes in the background.
        """
        if sys.is_finalizing():
            # Its thread no longer runs. What could be released was released just before.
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

    # locks

    def lock(
        self,
        resource: str,
        *,
        ttl: float | None = None,
        wait: float = 0.0,
        owner: str | None = None,
        metadata: Mapping[str, str] | None = None,
    ) -> SyncHolding:
        """Hold a lock for the body of `with`. Raise NotAcquired if it is not to be had within `wait` seconds.

        The body is not interrupted when the lock is lost: ask `lock.lost`, `lock.held` or `lock.raise_if_lost()` before
        what must not be done without it. LockLost is raised at the end of a body that was overtaken. With `ttl` the lock
        has a lease of its own of that many seconds, renewed by itself; without it, it lives with the client's session.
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
        """Acquire a lock and return its handle, or None if somebody else has it for the next `wait` seconds.

        `renew=False`, with a `ttl`: the lock is left to run out by itself, and outlives this client. Once that is closed
        only `held` and `raise_if_lost` tell of its end: `lost` is not set any more, and no callback is called.
        Raise Unavailable when the cluster took no acquire, OutcomeUnknown when no node answered in time; the acquire is then cancelled in the background.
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
        """Acquire like `acquire`, but say why it was not to be had: the status, and who holds it."""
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
            # Made on the loop: a loss can come only after the new lock listens for it.
            return SyncLock(engine, result, self) if isinstance(result, Lock) else result

        def unwanted(result: SyncLock | AcquireResult) -> None:
            if isinstance(result, SyncLock):
                result.release_later()

        return engine.run(work, unwanted)

    def release(self, lock: SyncLock) -> None:
        """Release a lock."""
        lock.release()

    def change_ttl(self, lock: SyncLock, ttl: float) -> None:
        """Give a lock with a lease of its own another ttl, in seconds. Raise LockLost if it is not held."""
        lock.change_ttl(ttl)

    # by name and token

    def release_token(self, resource: str, token: int) -> bool:
        """Release by token a lock that was acquired elsewhere. Return whether it was held under this token.

        Who acquired it goes on until he hears of it: a token is its holder's own. Others use `force_release`.
        """
        return self._ask(lambda client: client.release_token(resource, token))

    def renew_token(self, resource: str, token: int) -> bool:
        """Renew by token a lock that was acquired elsewhere. Return whether it was renewed.

        It is not if the token does not hold it, or if an administrator lets it run out: `check` tells these apart.
        """
        return self._ask(lambda client: client.renew_token(resource, token))

    def check(self, resource: str, token: int) -> bool:
        """Return whether `token` is the current grant of `resource`: true at one point between call and return.

        It does not replace comparing tokens where the resource is kept: the answer may be old when it arrives.
        """
        return self._ask(lambda client: client.check(resource, token))

    def get(self, resource: str, *, stale: bool = False) -> LockInfo | None:
        """Return who holds a lock, or None. `stale`: from any node's own table."""
        return self._ask(lambda client: client.get(resource, stale=stale))

    def list(
        self,
        *,
        prefix: str = "",
        owner: str | None = None,
        session: int | None = None,
        stale: bool = False,
    ) -> list[LockInfo]:
        """Return all locks by prefix, or by owner, or all locks, offers and waiting acquires of a session.

        Each page is one picture; several pages are not.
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
        """Yield what `list` returns, one page at a time. A page may be empty."""
        engine = self._running()
        pages = engine.client.list_pages(prefix=prefix, owner=owner, session=session, stale=stale)

        async def next_page() -> builtins.list[LockInfo] | None:
            return await anext(pages, None)

        while (page := engine.run(next_page)) is not None:
            yield page

    def force_release(self, resource: str, token: int, *, reason: str, now: bool = False) -> bool:
        """End a lock for an administrator. Return whether the token was held.

        At expiry by default: renewals are refused and the lease runs out. `now` passes the lock on at once, while its
        old holder may act until it hears of it.
        """
        return self._ask(
            lambda client: client.force_release(resource, token, reason=reason, now=now)
        )

    # the audit

    def audit_page(
        self,
        question: AuditQuestion | None = None,
        *,
        from_index: int = 1,
        from_position: int = 0,
        limit: int = limits.AUDIT_PAGE_MAX,
    ) -> AuditPage:
        """Return a page of the records that the node has to which this client is connected, from a place on."""
        return self._ask(
            lambda client: client.audit_page(
                question, from_index=from_index, from_position=from_position, limit=limit
            )
        )

    def audit_records(
        self, question: AuditQuestion | None = None, *, from_index: int = 1
    ) -> Iterator[Record]:
        """Yield the records that fit and were not deleted yet, in the log's order, up to the last one that is there now.

        What was answered to anybody is there within a second. Raise RecordsMissing for a hole in them.
        """
        page, position = None, 0
        while page is None or not page.complete:
            page = self.audit_page(question, from_index=from_index, from_position=position)
            check_whole(page, from_index)
            yield from page.records
            from_index, position = page.next_index, page.next_position

    # the members of the cluster

    def members(self) -> Members:
        """Return who the members of the cluster are, as its leader sees them."""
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
        """Add a node as a learner, which gets the log and counts in no majority; of a member: set its addresses.

        It may be repeated. `incarnation` is that of the node's data directory, as the node itself says it, and `reason` is
        for the audit.
        Raise ChangeRefused, which says why.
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
        """Make a learner a voter. Raise ChangeRefused while it does not keep up, with the cause `behind`."""
        self._ask(
            lambda client: client.promote_member(node_id, incarnation=incarnation, reason=reason)
        )

    def remove_member(self, node_id: int, *, incarnation: str, reason: str) -> None:
        """Remove a member; its data directory cannot come back. What is not there is removed.

        Raise ChangeRefused where the voters that are left would have no majority that keeps up.
        """
        self._ask(
            lambda client: client.remove_member(node_id, incarnation=incarnation, reason=reason)
        )

    # the settings of the cluster

    def settings(self) -> dict[str, int | str]:
        """Return the settings that hold on all nodes, by name."""
        return self._ask(lambda client: client.settings())

    def change_setting(self, setting: str, value: int | str, *, reason: str) -> None:
        """Change one of them for all nodes; the reason is for the audit.

        Raise ChangeRefused while a member's build does not know how.
        """
        self._ask(lambda client: client.change_setting(setting, value, reason=reason))

    def shorten_recovery_wait(self, remaining: float, *, reason: str) -> float:
        """End the wait after `raftlock recover` within `remaining` seconds. Return the seconds that are left of it.

        It never lengthens the wait. It is safe only if every lock and session of the old cluster is over by then.
        Raise ChangeRefused while a member's build does not support it.
        """
        return self._ask(lambda client: client.shorten_recovery_wait(remaining, reason=reason))

    def _ask[Value](self, ask: Callable[[AsyncClient], Coroutine[Any, Any, Value]]) -> Value:
        engine = self._running()
        return engine.run(lambda: ask(engine.client))


def _after_fork_in_child() -> None:
    # Another thread of the parent may have held the mutex: here nobody will ever release that one.
    global _mutex
    _mutex = unpatched("_thread", "RLock")()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
