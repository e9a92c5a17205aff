"""The asyncio client.

`ClientSession` makes the protocol's decisions and `Link` does the I/O. This module validates
arguments and turns the core's callbacks into futures.
"""

import asyncio
import contextlib
import os
import random
import warnings
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from types import TracebackType
from typing import Any, NoReturn, cast

from raftlock.client import arguments
from raftlock.client.arguments import DEFAULT_ENDPOINTS, Tls
from raftlock.client.clock import client_now_us
from raftlock.client.core.acquire import Acquire, AcquireResult, check_taken
from raftlock.client.core.core import ClientSession
from raftlock.client.core.handles import Handle, HandleState
from raftlock.client.errors import (
    ClientClosed,
    LockLost,
    NotAcquired,
    OutcomeUnknown,
    RaftlockError,
    Unavailable,
    refusal,
)
from raftlock.client.lock import Holding, Lock
from raftlock.client.net.connection import fetch_status
from raftlock.client.net.reconnect import Link
from raftlock.client.owners import default_owner
from raftlock.client.pending_calls import PendingCalls, resolver
from raftlock.client.queries import Queries
from raftlock_wire import limits
from raftlock_wire.status import Status

__all__ = ["DEFAULT_ENDPOINTS", "AsyncClient", "Lock", "client_now_us", "fetch_status"]

REQUEST_TIMEOUT_S = 10.0
REQUEST_TIMEOUT_MS_MIN, REQUEST_TIMEOUT_MS_MAX = 100, 600_000
CLOSE_TIMEOUT_S = 2.0
HOLDER_TIMEOUT_S = 1.0
GIVE_UP_S = 2.0
"""How long to wait for the cancel of a timed-out acquire before raising OutcomeUnknown."""


class AsyncClient(Queries):
    """The client for asyncio. It belongs to one event loop in one process.

    Share it between tasks: it keeps one connection and one session, and batches their requests.

    Example:
        import asyncio

        from raftlock.client import AsyncClient


        async def main():
            async with AsyncClient("127.0.0.1:7401") as client:
                async with client.lock("report", ttl=10, wait=5) as lock:
                    print(lock.token)


        asyncio.run(main())
    """

    _loop: asyncio.AbstractEventLoop | None = None
    """The loop that the client was started on."""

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
        addresses = arguments.endpoints(endpoints)
        session_ttl_ms = arguments.milliseconds(
            "session_ttl", session_ttl, limits.SESSION_TTL_MS_MIN, limits.SESSION_TTL_MS_MAX
        )
        self._timeout_ms = arguments.milliseconds(
            "request_timeout", request_timeout, REQUEST_TIMEOUT_MS_MIN, REQUEST_TIMEOUT_MS_MAX
        )
        self._owner = arguments.owner(default_owner() if owner is None else owner)
        tls = arguments.tls(tls)
        access_key = arguments.access_key(access_key)
        rng = random.SystemRandom()
        self._core = ClientSession(
            rng=rng,
            nonces=lambda: os.urandom(limits.NONCE_SIZE),
            session_ttl_ms=session_ttl_ms,
        )
        self._pid = os.getpid()
        self._link = Link(self._core, rng.sample(addresses, len(addresses)), rng, tls, access_key)
        self._waiting = PendingCalls()
        self._closing: asyncio.Task[None] | None = None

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
        if self._loop is None or self._closing is not None or getpid() != self._pid:
            return
        # A Lock refers to its client, so none is held if the loop is still running. If the loop is
        # closed, any locks are left to expire.
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._begin_close, CLOSE_TIMEOUT_S)
        warn("unclosed raftlock AsyncClient", ResourceWarning, stacklevel=1, source=self)

    def start(self) -> None:
        """Start connecting in the background. Call this first unless you use `async with`."""
        self._check_open()
        self._loop = self._loop or asyncio.get_running_loop()
        self._check_loop()
        self._link.start()

    async def close(self, *, timeout: float = CLOSE_TIMEOUT_S) -> None:  # noqa: ASYNC109 - it bounds only the cleanup
        """Release all locks and close the session, waiting at most `timeout` seconds.

        Locks that could not be released by then are left to expire. A block that still holds a lock
        is cancelled and raises LockLost.
        """
        if self._closing is None:
            self._check_loop()
            self._closing = self._begin_close(timeout)
        # Shielded, because closing cancels the caller if it is inside a lock's block.
        await asyncio.shield(self._closing)

    def _begin_close(self, timeout_s: float) -> asyncio.Task[None]:
        self._closing = asyncio.get_running_loop().create_task(self._close(timeout_s))
        return self._closing

    async def _close(self, timeout_s: float) -> None:
        try:
            self._core.close(client_now_us())
            self._link.flush()
            await self._link.settle(timeout_s)
        finally:
            await self._link.stop()
            self._waiting.close()

    # Locks

    def lock(
        self,
        resource: str,
        *,
        ttl: float | None = None,
        wait: float = 0.0,
        owner: str | None = None,
        metadata: Mapping[str, str] | None = None,
    ) -> Holding:
        """Return an async context manager that acquires a lock, yields a `Lock` and releases it.

        If the lock is lost, the block is cancelled and raises LockLost. The arguments and errors
        are those of `Client.lock`.
        """

        async def acquired() -> Lock:
            result = await self._acquire(
                resource, ttl=ttl, wait=wait, owner=owner, metadata=metadata
            )
            if isinstance(result, AcquireResult):
                raise NotAcquired(
                    resource, result.status, result.holder, result.holder_token, result.why
                )
            return result

        return Holding(acquired)

    async def acquire(
        self,
        resource: str,
        *,
        ttl: float | None = None,
        wait: float = 0.0,
        owner: str | None = None,
        metadata: Mapping[str, str] | None = None,
        renew: bool = True,
    ) -> Lock | None:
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
        result = await self._acquire(
            resource, ttl=ttl, wait=wait, owner=owner, metadata=metadata, renew=renew
        )
        if isinstance(result, Lock):
            return result
        check_taken(result)
        return None

    async def try_acquire(
        self,
        resource: str,
        *,
        ttl: float | None = None,
        wait: float = 0.0,
        owner: str | None = None,
        metadata: Mapping[str, str] | None = None,
        renew: bool = True,
    ) -> Lock | AcquireResult:
        """Like `acquire`, including `wait`, but return an `AcquireResult` with the reason instead of None."""
        return await self._acquire(
            resource, ttl=ttl, wait=wait, owner=owner, metadata=metadata, renew=renew
        )

    async def _acquire(self, resource: str, *, wait: float, **wanted: Any) -> Lock | AcquireResult:
        began_us, wait_us = client_now_us(), arguments.wait_milliseconds(wait) * 1_000
        while True:
            result = await self._acquire_once(resource, wait=wait, **wanted)
            past_us = client_now_us() - began_us
            # An acquire loses its place in the queue if its session expires or it misses an offer.
            # Neither means that the lock is held or that the wait is over, so try again.
            if (
                isinstance(result, Lock)
                or result.status not in (Status.SESSION_EXPIRED, Status.NOT_HELD)
                or past_us >= wait_us + self._timeout_ms * 1_000
            ):
                return result
            wait = max(0, wait_us - past_us) / 1e6

    async def _acquire_once(
        self,
        resource: str,
        *,
        ttl: float | None,
        wait: float,
        owner: str | None,
        metadata: Mapping[str, str] | None,
        renew: bool = True,
    ) -> Lock | AcquireResult:
        self._check_process()
        ttl_ms = arguments.ttl_milliseconds(ttl)
        wait_ms = arguments.wait_milliseconds(wait)
        resource = arguments.resource(resource)
        name = self._owner if owner is None else arguments.owner(owner)
        metadata = arguments.metadata(metadata)
        arguments.flag("renew", renew)
        if ttl is None and not renew:
            raise ValueError(
                "renew: False requires a ttl, because a lock without one is tied to the session"
            )
        future: asyncio.Future[AcquireResult | RaftlockError]
        future = asyncio.get_running_loop().create_future()
        now_us = client_now_us()
        wanted = Acquire(
            resource=resource,
            owner=name,
            ttl_ms=ttl_ms,
            wait_ms=wait_ms,
            metadata=metadata,
            # The server times the wait. This limit covers a cluster that does not respond.
            limit_us=now_us + (wait_ms + self._timeout_ms) * 1_000,
            on_done=resolver(future),
            renews=renew,
        )
        self._core.acquire(wanted, now_us)
        self._waiting.add(future)
        self._link.flush_soon()
        try:
            await asyncio.wait({future}, timeout=(self._timeout_ms + wait_ms) / 1_000)
            if not future.done() and wanted.begun:
                await asyncio.wait({future}, timeout=GIVE_UP_S)
        except asyncio.CancelledError:
            # The caller is gone. Release or cancel in the background, so no grant is orphaned.
            result = future.result() if future.done() else None
            if isinstance(result, AcquireResult) and result.handle is not None:
                self._core.release(result.handle, client_now_us())
            wanted.give_up(client_now_us())
            self._link.flush()
            raise
        if not future.done():
            if not wanted.begun:
                wanted.give_up(client_now_us())
                raise Unavailable(self._unreachable)
            raise OutcomeUnknown(f"the acquire of {resource!r} timed out")
        answer = future.result()
        if isinstance(answer, RaftlockError):
            raise self._explained(answer)
        if answer.handle is not None:
            return Lock(self, answer.handle)
        self._check_open()
        return await self._with_holder(resource, answer) if wait_ms else answer

    async def _with_holder(self, resource: str, result: AcquireResult) -> AcquireResult:
        """Add the current holder to a TIMEOUT, which does not name one. It is only a hint."""
        if result.status is not Status.TIMEOUT:
            return result
        with contextlib.suppress(TimeoutError, RaftlockError):
            async with asyncio.timeout(HOLDER_TIMEOUT_S):
                if (info := await self.get(resource)) is not None:
                    return replace(result, holder=info.owner, holder_token=info.token)
        return result

    async def release(self, lock: Lock) -> None:
        """Release a lock, as `lock.release()` does."""
        await self._release(lock.handle)

    async def _release(self, handle: Handle) -> tuple[Any, ...]:
        try:
            async with asyncio.timeout(self._timeout_ms / 1_000):
                return await self._call(
                    lambda done: self._core.release(handle, client_now_us(), done)
                )
        except TimeoutError:
            why = f"the release of {handle.resource!r} timed out"
            raise OutcomeUnknown(why) from None

    def release_later(self, lock: Lock) -> None:
        """Release a lock in the background. If the client is closed, the lock is left to expire."""
        if self._link.started:
            self._core.release(lock.handle, client_now_us())
            self._link.flush()

    async def change_ttl(self, lock: Lock, ttl: float) -> None:
        """Change a lock's TTL, in seconds, as `lock.change_ttl(ttl)` does."""
        ttl_ms = arguments.milliseconds("ttl", ttl, limits.TTL_MS_MIN, limits.TTL_MS_MAX)
        if lock.handle.in_session:
            raise ValueError("ttl: cannot be changed, because this lock was acquired without one")
        until_us = client_now_us() + self._timeout_ms * 1_000
        while True:
            answer = await self._call(
                lambda done: self._core.change_ttl(
                    lock.handle, ttl_ms, client_now_us(), until_us, done
                )
            )
            # HELD means that the revision changed, through a concurrent renewal or an earlier
            # attempt of this change.
            if answer[1] != Status.HELD or answer[4] == ttl_ms:
                break
        if answer[1] == Status.NOT_HELD:
            raise LockLost(
                lock.resource, lock.token, "the cluster reports that it is no longer held"
            )
        if answer[1] not in (Status.OK, Status.HELD):
            raise refusal(Status(answer[1]), tuple(answer[3:]))

    async def release_token(self, resource: str, token: int) -> bool:
        """Release a lock by its token, from any process. Return whether the token held the lock.

        Use this only for your own locks: a holder keeps working until it notices. To take a lock
        from someone else, use `force_release`.
        """
        resource, token = arguments.grant(resource, token)
        if (handle := self._core.held_under(resource, token)) is not None:
            answer = await self._release(handle)
        else:
            until_us = client_now_us() + self._timeout_ms * 1_000
            answer = await self._call(
                lambda done: self._core.release_token(
                    resource, token, client_now_us(), until_us, done
                )
            )
        if answer[1] in (Status.OK, Status.NOT_HELD):
            return bool(answer[1] == Status.OK)
        raise refusal(Status(answer[1]), tuple(answer[3:]))

    def deadline_us(self, handle: Handle) -> int:
        """Internal: return a handle's deadline on the client's clock."""
        return self._core.deadline_us(handle) if handle.state is HandleState.HELD else 0

    # Requests

    async def _request(self, build: Callable[[int], tuple[Any, ...]]) -> tuple[Any, ...]:
        code, _, *fields = arguments.request(build(1))
        until_us = client_now_us() + self._timeout_ms * 1_000
        answer = await self._call(
            lambda done: self._core.request(
                lambda i: (code, i, *fields), client_now_us(), until_us, done
            )
        )
        status = Status(answer[1])
        if status in (Status.OK, Status.OFFERED, Status.NOT_HELD, Status.HELD, Status.ENDING):
            return answer
        raise refusal(status, tuple(answer[3:]))

    async def _call(self, begin: Callable[[Callable[[Any], None]], None]) -> tuple[Any, ...]:
        self._check_process()
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        begin(resolver(future))
        self._waiting.add(future)
        self._link.flush_soon()
        result = await future
        if isinstance(result, RaftlockError):
            raise self._explained(result)
        return cast("tuple[Any, ...]", result)

    def _explained(self, error: RaftlockError) -> RaftlockError:
        """Replace an Unavailable without a message, from a request that was never sent."""
        asked = str(error) or not isinstance(error, Unavailable)
        return error if asked else Unavailable(self._unreachable)

    @property
    def _unreachable(self) -> str:
        if self._link.wire is not None:
            none = "the request timed out: the cluster has no leader or no quorum"
            return self._core.why_no_session or none
        return "; ".join(["no node could be reached in time", *self._link.failures.values()])

    def _check_process(self) -> None:
        if os.getpid() != self._pid:
            raise RuntimeError(
                "this client belongs to the process that created it: create a new one after a fork"
            )
        self._check_open()
        if not self._link.started:
            raise RuntimeError("the client is not started: use `async with`, or call start()")
        self._check_loop()

    def _check_loop(self) -> None:
        # On another loop a call would hang, since nothing there reads responses or runs timers.
        if self._loop is not None and asyncio.get_running_loop() is not self._loop:
            raise RuntimeError(
                "this client belongs to the event loop that started it: create one for each loop"
            )

    def _check_open(self) -> None:
        if self._closing is not None:
            raise ClientClosed("the client is closed")


def renews_locks(client: AsyncClient) -> bool:
    """Return whether a client keeps any lock alive, by renewals or through its session."""
    return any(handle.renews for handle in client._core.handles)
