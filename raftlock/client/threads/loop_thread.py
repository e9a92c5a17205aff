"""An event loop in a thread of its own, and how other threads ask things of it.

It owns the thread and what is called on it. It must not know what the coroutines are about.
"""

import asyncio
import os
import selectors
import sys
import threading
from collections import deque
from collections.abc import Callable, Coroutine, Iterable
from typing import Any

from raftlock.client.errors import ClientClosed
from raftlock.client.threads.latch import Latch
from raftlock.transport.threads import gevent_patched, start_thread, unpatched

WAIT_SLICE_S = 0.5
"""On Windows a thread that waits hears Ctrl-C only between two waits; on all systems it sees that the loop is gone."""

_loop_thread_ids: set[int] = set()
"""The native ids of the threads in which a LoopThread runs."""


def can_wait() -> bool:
    """Return whether the caller may wait for a client's loop. A finalizer can run in places where it may not.

    At the end of the interpreter daemon threads no longer run. On a client's own thread a wait would be for itself, or
    would hold up the renewals of that client.
    """
    if sys.is_finalizing() or threading.get_native_id() in _loop_thread_ids:
        return False
    if gevent_patched():
        from raftlock.client.threads import greenlets

        return not greenlets.in_hub()
    return True


class _Call[Value]:
    """One coroutine on the loop, and the thread that waits for its end. All but `done` is touched on the loop only."""

    def __init__(
        self,
        work: Callable[[], Coroutine[Any, Any, Value]],
        unwanted: Callable[[Value], None] | None,
    ) -> None:
        self._work = work
        self._unwanted = unwanted
        self._task: asyncio.Task[Value] | None = None
        self._left = False
        self.done = Latch()
        self.error: BaseException | None = None
        self.value: Value | None = None

    def begin(self) -> None:
        """Start the coroutine."""
        self._task = asyncio.get_running_loop().create_task(self._work())
        self._task.add_done_callback(self._ended)

    def leave(self) -> None:
        """Learn that nobody waits any more (Ctrl-C, a signal handler that raised): what it yields is given back."""
        self._left = True
        if self.done.is_set():
            self._give_back()
        elif self._task is not None:
            self._task.cancel()

    def _ended(self, task: asyncio.Task[Value]) -> None:
        if task.cancelled():
            self.error = ClientClosed("the client was closed during the call")
        elif (error := task.exception()) is not None:
            self.error = error
        else:
            self.value = task.result()
        self.done.set()
        if self._left:
            self._give_back()

    def _give_back(self) -> None:
        if self._unwanted is not None and self.error is None:
            assert self.value is not None
            self._unwanted(self.value)


class LoopThread:
    """A loop that runs in a daemon thread until it is stopped. Its calls come from any other thread."""

    def __init__(self, name: str, *, ended: Callable[[], None]) -> None:
        """Start the thread. It calls `ended` when its loop has stopped."""
        self._on_end = ended
        self._ended = Latch()
        self._pid = os.getpid()
        self._selector: selectors.BaseSelector | None = None
        self._loop = self._new_loop()
        self._thread = start_thread(self._main, name)

    @property
    def _alive(self) -> bool:
        # Unlike threads, greenlets survive a fork: one may be waiting for its parent's loop.
        return not self._ended.is_set() and os.getpid() == self._pid

    def _new_loop(self) -> asyncio.AbstractEventLoop:
        """Return asyncio's own loop. On systems that fork its selector is ours to let go of in a child."""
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
            # First: after a fork, `let_go` must not be called for a loop that is closed.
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
        """Run a coroutine on the loop and wait for what it returns. Raise ClientClosed if the loop is stopped.

        If the wait is interrupted the coroutine is cancelled; what it may have returned by then goes to `unwanted`.
        """
        if sys.is_finalizing():
            raise ClientClosed("the interpreter is shutting down")
        if not can_wait():
            raise RuntimeError(
                "this blocking call cannot be made from the client's own thread or from gevent's hub"
            )
        call = _Call(work, unwanted)
        waited = False
        try:
            # Within the try: the coroutine may have begun before a signal handler raises at the end of this line.
            self.post(call.begin)
            while not call.done.wait(WAIT_SLICE_S):
                if not self._alive and not call.done.is_set():
                    raise ClientClosed("the client is closed")
            waited = True
        finally:
            if not waited and self._alive:
                self.post(call.leave)
        if call.error is not None:
            raise call.error
        return call.value  # type: ignore[return-value]

    def post(self, function: Callable[[], None]) -> None:
        """Call a function on the loop soon, without waiting. Raise ClientClosed after its end."""
        try:
            self._loop.call_soon_threadsafe(function)
        except RuntimeError as error:
            raise ClientClosed("the client is closed") from error

    def stop(self) -> None:
        """End the loop soon: coroutines under way are cancelled."""
        self.post(self._loop.stop)

    def join(self) -> None:
        """Wait for the end of the thread, unless the caller cannot wait."""
        if can_wait():
            while not self._ended.wait(WAIT_SLICE_S):
                pass
            if self._thread is not None:
                self._thread.join()

    def let_go(self) -> None:
        """In a forked child: leave the loop, and the connections on it, to the parent.

        The thread does not exist here, but its files do. The selector is one object in the kernel for both processes:
        a change of it here, even from the clean-up of a coroutine, would deafen the parent. So its number, and those
        of the connections, are made to mean /dev/null: whoever closes or writes them later does no harm.
        """
        assert self._selector is not None
        _loop_thread_ids.clear()
        # It knows the connections that are still being made, too.
        file_numbers = [key.fd for key in self._selector.get_map().values()]
        # Epoll, kqueue and /dev/poll have a number of their own; select and poll have no object in the kernel.
        fileno = getattr(self._selector, "fileno", None)
        if fileno is not None:
            file_numbers.append(fileno())
        null = os.open(os.devnull, os.O_RDWR)
        for number in file_numbers:
            os.dup2(null, number, inheritable=False)
        os.close(null)


class Callbacks:
    """Calls functions one after another in a thread that lives as long as there is something to call.

    Not on the loop: a function that blocks there would hold up the renewals and deadlines of every other lock. Under
    gevent the thread is a greenlet of the program, so that a function can act on the other greenlets.
    """

    def __init__(self) -> None:
        self.muted = False
        """Whether functions are dropped instead of called."""
        self._spawn: Callable[[Callable[[], None]], object] | None = None
        if gevent_patched():
            from raftlock.client.threads import greenlets

            self._spawn = greenlets.spawner()
        self._mutex = unpatched("_thread", "allocate_lock")()
        self._waiting: deque[Callable[[], None]] = deque()
        self._running = False

    def call(self, functions: Iterable[Callable[[], None]]) -> None:
        """Call functions soon. Raise RuntimeError if the system has no thread: they are called with the next ones."""
        if self.muted:
            return
        with self._mutex:
            self._waiting.extend(functions)
            if self._running or not self._waiting:
                return
            self._running = True
        self._start()

    def _start(self) -> None:
        try:
            if self._spawn is None:
                start_thread(self._drain, "raftlock-callbacks")
            else:
                self._spawn(self._drain)
        except RuntimeError:
            with self._mutex:
                self._running = False
            raise

    def _drain(self) -> None:
        while True:
            with self._mutex:
                if not self._waiting:
                    self._running = False
                    return
                function = self._waiting.popleft()
            returned = False
            try:
                function()
                returned = True
            finally:
                if not returned:
                    # threading.excepthook reports it; the others are called all the same.
                    self._start()
