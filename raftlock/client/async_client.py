"""The asyncio client.

`ClientSession` makes the protocol's decisions, `Link` does the I/O, and `Router` has one of each for
every shard in use. This module validates arguments and turns the core's callbacks into futures.
"""

import asyncio
import os
import warnings
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from types import TracebackType
from typing import TYPE_CHECKING, Any, NoReturn, Self, Unpack

from raftlock.client import arguments
from raftlock.client.access_keys import AccessKey, KeyPath, from_arguments
from raftlock.client.arguments import Seconds, Tls
from raftlock.client.clock import client_now_us
from raftlock.client.core.handles import Handle, HandleState
from raftlock.client.core.results import AcquireResult, check_taken
from raftlock.client.deferred import environment
from raftlock.client.errors import (
    ClientClosed,
    LockLost,
    OutcomeUnknown,
    refusal_of,
)
from raftlock.client.locking.acquiring import Acquiring
from raftlock.client.locking.blocks import Holding
from raftlock.client.locking.lock import Lock, Reentry
from raftlock.client.locking.nesting import Caller, Nesting, current_caller
from raftlock.client.locking.running import Blocks
from raftlock.client.locking.terms import Names, Options, Terms, terms
from raftlock.client.net.connection import fetch_status
from raftlock.client.net.pending_calls import PendingCall, PendingCalls
from raftlock.client.net.router import Channel, Router
from raftlock.client.owners import default_owner
from raftlock.transport.environment import DEFAULT_ENDPOINTS
from raftlock_wire import limits
from raftlock_wire.answers import Answer, LeaseTerms
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.client.observe.election import Election
    from raftlock.client.observe.watch import Watch, Watches

__all__ = ["DEFAULT_ENDPOINTS", "AsyncClient", "Lock", "client_now_us", "fetch_status"]

REQUEST_TIMEOUT_S = 10.0
REQUEST_TIMEOUT_MS_MIN, REQUEST_TIMEOUT_MS_MAX = 100, 600_000
CLOSE_TIMEOUT_S = 2.0


class AsyncClient(Acquiring):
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

    _loop: asyncio.AbstractEventLoop | None = None
    """The loop that the client was started on."""
    _closing: asyncio.Task[None] | None = None
    _lingering: asyncio.Task[None] | None = None
    """The rest of the closing, which waits for running blocks."""
    _watches: Watches | None = None
    _whole: AsyncClient | None = None
    """In a result of `shard`: the client that it stands for, whose attributes above count."""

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
        self._timeout_ms = arguments.milliseconds(
            "request_timeout", request_timeout, REQUEST_TIMEOUT_MS_MIN, REQUEST_TIMEOUT_MS_MAX
        )
        self._owner = arguments.owner(default_owner() if owner is None else owner)
        tls = arguments.tls(tls)
        access_key = from_arguments(access_key, access_key_file)
        self._pid = os.getpid()
        self._router = Router(addresses, session_ttl_ms, tls, access_key)
        self._session_ttl_ms = session_ttl_ms
        self._nesting = Nesting()
        self.blocks = Blocks()
        self._waiting = PendingCalls()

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
        if self._whole or self._loop is None or self._closing is not None or getpid() != self._pid:
            return
        # A Lock refers to its client, so none is held if the loop is still running. If the loop is
        # closed, any locks are left to expire.
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._begin_close, CLOSE_TIMEOUT_S)
        warn("unclosed raftlock AsyncClient", ResourceWarning, stacklevel=1, source=self)

    def start(self) -> None:
        """Start connecting in the background. Call this first unless you use `async with`."""
        self._check_open()
        whole = self._whole or self
        whole._loop = whole._loop or asyncio.get_running_loop()
        self._check_loop()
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
        whole = self._whole or self
        if whole._closing is None:
            self._check_loop()
            whole._closing = whole._begin_close(timeout_s)
        # Shielded, because closing cancels the caller if it is inside a lock's block.
        await asyncio.shield(whole._closing)
        return whole._lingering

    def _begin_close(self, timeout_s: float) -> asyncio.Task[None]:
        self._closing = asyncio.get_running_loop().create_task(self._close(timeout_s))
        return self._closing

    async def _close(self, timeout_s: float) -> None:
        in_use = self.blocks.close()
        try:
            await self._router.release_all(timeout_s, in_use)
            if in_use:
                self._lingering = asyncio.create_task(self._close_after_blocks(timeout_s))
        finally:
            if self._watches is not None:
                self._watches.close()
            if self._lingering is None:
                await self._router.stop()
            self._waiting.close()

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

    async def take(
        self, wanted: Terms, caller: Caller, kind: type[Lock] = Lock
    ) -> Lock | AcquireResult:
        """Internal: acquire or re-enter a lock for a thread or task."""
        self._check_process()
        known = self._nesting.settle(caller, wanted, wanted.owner or self._owner)
        if isinstance(known, Lock):
            if not known.is_granted:
                raise known.loss()
            return caller.given(Reentry(self, known), wanted)
        if known is not None:
            return known
        if wanted.wait_ms is None:
            result = await self._acquire_for_ever(wanted, caller)
        else:
            result = await self._acquire_within(wanted, caller, wanted.wait_ms)
        if result.handle is not None:
            lock = kind(self, result.handle)
            self._nesting.enter(caller, lock, wanted)
            return caller.given(lock, wanted)
        if not result.resource:
            result = replace(result, resource=wanted.claims[0][0])
        return result if wanted.wait_ms == 0 else await self._with_holder(wanted, result)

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
        self._check_process()
        call = PendingCall()
        channel = _release_on_channel(handle, call.resolve)
        channel.link.flush_soon()
        # The core retries for as long as the lease may last, which can be far longer.
        await self._waiting.wait(call, self._timeout_ms / 1_000)
        if not call.done:
            call.resolve(OutcomeUnknown(f"the release of {handle.resource!r} timed out"))
        return self._answer(channel, call)

    def release_later(self, lock: Lock) -> None:
        """Release a lock in the background. If the client is closed, the lock is left to expire."""
        if lock.let_go():
            self._give_back(lock.handle)

    def _give_back(self, handle: Handle) -> None:
        self._nesting.leave(handle)
        if self._router.started and handle.state is not HandleState.RELEASED:
            _release_on_channel(handle, None).link.flush()

    async def change_ttl(self, lock: Lock, ttl: Seconds) -> None:
        """Change a lock's TTL, in seconds, as `lock.change_ttl(ttl)` does."""
        ttl_ms = arguments.milliseconds("ttl", ttl, limits.TTL_MS_MIN, limits.TTL_MS_MAX)
        if lock.handle.in_session:
            raise ValueError("ttl: cannot be changed, because this lock was acquired without one")
        until_us = client_now_us() + self._timeout_ms * 1_000
        while True:
            if lock.handle.channel.retired:
                raise lock.loss()
            answer = await self._call(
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
        if answer.status == Status.NOT_HELD:
            raise _not_held(lock)
        if answer.status not in (Status.OK, Status.HELD):
            raise refusal_of(answer)

    async def change_metadata(self, lock: Lock, metadata: Mapping[str, str] | None) -> None:
        """Replace a lock's metadata, as `lock.change_metadata(metadata)` does."""
        pairs = arguments.metadata(metadata)
        lock.raise_if_lost()
        until_us = client_now_us() + self._timeout_ms * 1_000
        answer = await self._call(
            lock.handle.channel,
            lambda core, done: core.change_metadata(
                lock.handle, pairs, client_now_us(), until_us, done
            ),
        )
        if answer.status in (Status.NOT_HELD, Status.ENDING):
            raise _not_held(lock, ending=answer.status == Status.ENDING)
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
            answer = await self._routed(
                resource,
                lambda core, until_us, done: core.release_token(
                    resource, token, client_now_us(), until_us, done
                ),
            )
        if answer.status in (Status.OK, Status.NOT_HELD):
            return answer.status == Status.OK
        raise refusal_of(answer)

    def _held_under(self, resource: str, token: int) -> Handle | None:
        self._check_process()
        if not self._router.count:
            return None
        channel = self._channel_of(resource)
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

        self._check_process()
        whole = self._whole or self
        if whole._watches is None:
            whole._watches = Watches(self._router, self._timeout_ms)
        return whole._watches.open(name, prefix, cursor, self._shard)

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
        view._shard = arguments.integer("shard", number, 0, limits.SHARDS_MAX - 1)
        return view

    # Checks

    def _check_process(self) -> None:
        if os.getpid() != self._pid:
            raise RuntimeError(
                "this client belongs to the process that created it: create a new one after a fork"
            )
        self._check_open()
        if not self._router.started:
            raise RuntimeError("the client is not started: use `async with`, or call start()")
        self._check_loop()

    def _check_loop(self) -> None:
        # On another loop a call would hang, since nothing there reads responses or runs timers.
        loop = (self._whole or self)._loop
        if loop is not None and asyncio.get_running_loop() is not loop:
            raise RuntimeError(
                "this client belongs to the event loop that started it: create one for each loop"
            )

    def _check_open(self) -> None:
        if (self._whole or self)._closing is not None:
            raise ClientClosed("the client is closed")


def _release_on_channel(handle: Handle, done: Callable[[Any], None] | None) -> Channel:
    """Start a release, which the caller must flush."""
    channel: Channel = handle.channel
    if channel.retired:
        handle.release_owed = False
    channel.core.release(handle, client_now_us(), done)
    return channel


def _not_held(lock: Lock, *, ending: bool = False) -> LockLost:
    """Return the error for a change that the cluster refused because the lock is over or ending."""
    if lock.forcing is not None:
        return lock.loss()
    why = "it was force-released" if ending else "the cluster reports that it is no longer held"
    return LockLost(lock.resource, lock.token, why)


def renews_locks(client: AsyncClient) -> bool:
    """Return whether a client keeps any lock alive, by renewals or through its session."""
    channels = list(client._router.channels.values())
    return any(handle.renews for channel in channels for handle in channel.core.handles)
