"""A Client's background thread and AsyncClient, and what happens to them on close, fork and exit."""

import asyncio
import atexit
import contextlib
import os
import threading
import warnings
from collections.abc import Callable, Coroutine
from typing import Any

from raftlock.client.async_client import CLOSE_TIMEOUT_S, AsyncClient, renews_locks
from raftlock.client.errors import ClientClosed
from raftlock.client.net.credential import THREAD_NAME as TOKEN_THREAD_NAME
from raftlock.client.threads.callbacks import Callbacks
from raftlock.client.threads.latch import Latch
from raftlock.client.threads.loop_thread import LoopThread
from raftlock.transport.resolver import THREAD_NAME as RESOLVER_THREAD_NAME
from raftlock.transport.threads import gevent_patched

THREAD_NAME = "raftlock-client"
IDLE_CHECK_S = 1.0
"""How often the engine of a garbage-collected Client checks whether its last lock has ended."""

_running: set[Engine] = set()
_inherited: list[Engine] = []
"""Engines inherited through a fork. They stay referenced, so that their finalizers never run here.
"""


class Engine:
    """A thread that runs an AsyncClient. Only `run` and `join` block; finalizers can use the rest."""

    def __init__(self, client: AsyncClient) -> None:
        self.pid = os.getpid()
        self.client = client
        self.callbacks = Callbacks()
        self.closing = False
        self._stopping = False
        self._released = Latch()
        """Set once `close` has released the locks that no block is using."""
        self._tasks: list[asyncio.Task[None]] = []
        self._thread = LoopThread(THREAD_NAME, ended=lambda: _running.discard(self))
        _running.add(self)
        self.post(client.start)

    def run[Value](
        self,
        work: Callable[[], Coroutine[Any, Any, Value]],
        unwanted: Callable[[Value], None] | None = None,
    ) -> Value:
        """Run a coroutine on the loop and wait for its result."""
        return self._thread.run(work, unwanted=unwanted)

    def post(self, function: Callable[[], None]) -> None:
        """Schedule a function on the loop."""
        self._thread.post(function)

    def close(self, timeout_s: float = CLOSE_TIMEOUT_S) -> None:
        """Start releasing all locks and stopping the thread."""
        self.closing = True
        self._start_task(lambda: self._close(timeout_s))

    def close_when_idle(self) -> None:
        """Close once no lock is being renewed.

        Garbage collection must not release a lock: after `Client(...).acquire(...)`, the protected
        work may still be running.
        """

        async def close() -> None:
            while renews_locks(self.client):  # noqa: ASYNC110 - the core has no callback for this
                await asyncio.sleep(IDLE_CHECK_S)
            await self._close(CLOSE_TIMEOUT_S)

        self._start_task(close)

    def join(self) -> None:
        """Wait for `close`, unless the caller may not block. The thread stays for running blocks."""
        self._thread.wait_for(self._released)
        if not self.client.blocks.renewed:
            self._thread.join()

    def disown(self) -> None:
        """In a forked child, leave the connection and session to the parent."""
        self._thread.disown()

    async def _close(self, timeout_s: float) -> None:
        if self._stopping:
            return
        self._stopping = True
        try:
            lingering = await self.client.release_unused(timeout_s)
            self._released.set()
            if lingering is not None:
                await lingering
        finally:
            self._released.set()
            self._thread.stop()

    def _start_task(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        with contextlib.suppress(ClientClosed):
            self.post(lambda: self._tasks.append(asyncio.create_task(work())))


def _after_fork_in_child() -> None:
    while _running:
        _inherited.append(engine := _running.pop())
        engine.disown()


def _close_at_exit() -> None:
    """Release the remaining locks, unless a block, a daemon thread or a greenlet may still be using them."""
    ours = (THREAD_NAME, RESOLVER_THREAD_NAME, TOKEN_THREAD_NAME)
    others = set(threading.enumerate()) - {threading.current_thread()}
    in_use = gevent_patched() or any(thread.name not in ours for thread in others)
    engines = list(_running)
    if not in_use:
        for engine in engines:
            # A normal exit is not a loss. A callback might report one, or change the exit code.
            engine.callbacks.muted = True
            engine.close()
    for engine in engines:
        if engine.closing:
            engine.join()
    if any(renews_locks(engine.client) for engine in engines):
        what = "unclosed raftlock Client at exit: a block or another thread may still use its locks, so these are left to expire"
        warnings.warn(what, ResourceWarning, stacklevel=1)


class _LastAtExit:
    """An exit handler that acts last, since others, such as multiprocessing's, may need their
    locks.

    `atexit` has no priorities. However, it drops its handlers only after calling them all, while
    threads still run, so the work is done in `__del__`.
    """

    _exiting = False

    def __call__(self) -> None:
        self._exiting = True

    def __del__(self) -> None:
        if self._exiting and _running:
            _close_at_exit()


atexit.register(_LastAtExit())
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
