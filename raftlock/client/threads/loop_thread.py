"""An event loop on a background thread, and blocking calls into it."""

import asyncio
import contextlib
import contextvars
import os
import selectors
import sys
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any

from raftlock.client.errors import ClientClosed
from raftlock.client.threads.calls import Call, relay
from raftlock.client.threads.latch import Latch
from raftlock.transport.threads import gevent_patched, start_thread, unpatched

WAIT_SLICE_S = 0.5
"""Waits are sliced to notice a stopped loop, and because Windows delivers Ctrl-C only between them.
"""

_loop_thread_ids: set[int] = set()
"""The native IDs of the threads that run a LoopThread."""


def can_wait() -> bool:
    """Return whether the caller may block on a client's loop. Finalizers can run where it may not.

    Daemon threads no longer run at interpreter exit. On a client's own thread, blocking would
    deadlock or delay that client's renewals.
    """
    if sys.is_finalizing() or threading.get_native_id() in _loop_thread_ids:
        return False
    if gevent_patched():
        from raftlock.client.threads import greenlets

        return not greenlets.in_hub()
    return True


class LoopThread:
    """An event loop that runs in a daemon thread until stopped, and is called from other threads."""

    def __init__(self, name: str, *, ended: Callable[[], None]) -> None:
        """Start the thread, which calls `ended` when its loop has stopped."""
        self._on_end = ended
        self._ended = Latch()
        self._pid = os.getpid()
        self._selector: selectors.BaseSelector | None = None
        self._loop = self._new_loop()
        self._posted: deque[Callable[[], None]] = deque()
        self._woken = False
        """Whether `_run_posted` will run without another wake-up."""
        self._finished: list[Call[Any]] = []
        """The calls that have an outcome, and whose threads are yet to be woken."""
        self._context = contextvars.Context()
        self._thread = start_thread(self._main, name)

    @property
    def _alive(self) -> bool:
        # Unlike threads, greenlets survive a fork, so one may be waiting for the parent's loop.
        return not self._ended.is_set() and os.getpid() == self._pid

    def _new_loop(self) -> asyncio.AbstractEventLoop:
        """Return a standard asyncio loop, keeping its selector for `disown` after a fork."""
        if sys.platform == "win32":
            return asyncio.new_event_loop()
        self._selector = unpatched("selectors", "DefaultSelector")()
        return asyncio.SelectorEventLoop(self._selector)

    def _main(self) -> None:
        _loop_thread_ids.add(threading.get_native_id())
        try:
            self._loop.run_forever()
            tasks = asyncio.all_tasks(self._loop)
            for task in tasks:
                task.cancel()
            if tasks:
                self._loop.run_until_complete(asyncio.wait(tasks))
        finally:
            for call in self._finished:
                call.done.set()
            # Unregister first, so that a forked child never calls `disown` on a closed loop.
            self._on_end()
            self._loop.close()
            if gevent_patched():
                from raftlock.client.threads import greenlets

                greenlets.free_hub()
            _loop_thread_ids.discard(threading.get_native_id())
            self._ended.set()

    def run[Value](
        self,
        work: Callable[[], Coroutine[Any, Any, Value]],
        *,
        unwanted: Callable[[Value], None] | None = None,
    ) -> Value:
        """Run a coroutine on the loop and return its result. Raise ClientClosed if the loop stops.

        If the wait is interrupted, the coroutine is cancelled. A result that it has already
        produced is passed to `unwanted`.
        """
        if sys.is_finalizing():
            raise ClientClosed("the interpreter is shutting down")
        if not can_wait():
            raise RuntimeError(
                "this blocking call cannot be made from the client's own thread or from gevent's hub"
            )
        call = Call(work, unwanted, self._call_ended)
        waited = False
        try:
            # Inside the try: a signal handler can raise after the coroutine has been scheduled.
            self.post(call.begin)
            while not call.done.wait(WAIT_SLICE_S):
                if not self._alive and not call.done.is_set():
                    raise ClientClosed("the client is closed")
                self._wake_if_posted()
            if call.wake_next is not None:
                call.wake_next()
            waited = True
        finally:
            if not waited and self._alive:
                self.post(call.leave)
        return call.outcome()

    def _call_ended(self, call: Call[Any]) -> None:
        if not self._finished:
            self._loop.call_soon(self._wake_callers, context=self._context)
        self._finished.append(call)

    def _wake_callers(self) -> None:
        calls, self._finished = self._finished, []
        self._woken = True
        try:
            relay(calls)
        finally:
            self._run_posted()

    def post(self, function: Callable[[], None]) -> None:
        """Schedule a function on the loop. Raise ClientClosed if the loop is closed."""
        if self._loop.is_closed():
            raise ClientClosed("the client is closed")
        self._posted.append(function)
        # One wake-up serves all threads: each is a system call, and hands over the GIL.
        if not self._woken:
            try:
                self._woken = True
                self._wake()
            except BaseException:
                # A signal handler raised, perhaps before the wake-up that other threads rely on.
                self._woken = False
                self._wake_if_posted()
                raise

    def _wake(self) -> None:
        try:
            self._loop.call_soon_threadsafe(self._run_posted, context=self._context)
        except RuntimeError as error:
            raise ClientClosed("the client is closed") from error

    def _wake_if_posted(self) -> None:
        """Wake the loop for what is still posted, whatever `_woken` says.

        A signal handler or a finalizer may be waiting for the loop in the middle of a `post`.
        """
        if self._posted and self._alive:
            with contextlib.suppress(ClientClosed):
                self._wake()

    def _run_posted(self) -> None:
        # Cleared first, so that a function that is posted too late for this run gets another.
        self._woken = False
        try:
            for _ in range(len(self._posted)):
                self._posted.popleft()()
        except BaseException:
            self._wake_if_posted()
            raise

    def stop(self) -> None:
        """Stop the loop soon, cancelling its coroutines."""
        self.post(self._loop.stop)

    def wait_for(self, latch: Latch) -> None:
        """Wait until the loop sets a latch or ends, unless the caller may not block."""
        while can_wait() and self._alive and not latch.wait(WAIT_SLICE_S):
            self._wake_if_posted()

    def join(self) -> None:
        """Wait for the thread to end, unless the caller may not block."""
        self.wait_for(self._ended)
        if can_wait() and self._thread is not None:
            self._thread.join()

    def disown(self) -> None:
        """In a forked child, leave the loop and its connections to the parent.

        The child inherits the file descriptors but not the thread. Both processes share the
        selector's kernel object, so a change here, even from a coroutine's cleanup, would stop the
        parent's events. The descriptors are therefore redirected to /dev/null, where a later close
        or write is harmless.
        """
        assert self._selector is not None
        _loop_thread_ids.clear()
        # The selector's map also includes connections that are still being established.
        file_numbers = [key.fd for key in self._selector.get_map().values()]
        # epoll, kqueue and /dev/poll have a descriptor. select and poll have no kernel object.
        fileno = getattr(self._selector, "fileno", None)
        if fileno is not None:
            file_numbers.append(fileno())
        null = os.open(os.devnull, os.O_RDWR)
        for number in file_numbers:
            os.dup2(null, number, inheritable=False)
        os.close(null)
