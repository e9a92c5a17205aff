"""The thread that runs the callbacks of lost locks."""

from collections import deque
from collections.abc import Callable, Iterable

from raftlock.transport.threads import gevent_patched, start_thread, unpatched


class Callbacks:
    """Runs callbacks in order, on a thread that exists only while there are some to run.

    A callback that blocked on the loop would delay the renewals and deadlines of every lock. Under
    gevent, a greenlet of the main thread is used instead, so that callbacks can act on other
    greenlets.
    """

    def __init__(self) -> None:
        self.muted = False
        """Whether to drop callbacks instead of running them."""
        self._spawn: Callable[[Callable[[], None]], object] | None = None
        if gevent_patched():
            from raftlock.client.threads import greenlets

            self._spawn = greenlets.spawner()
        self._mutex = unpatched("_thread", "allocate_lock")()
        self._waiting: deque[Callable[[], None]] = deque()
        self._running = False

    def call(self, functions: Iterable[Callable[[], None]]) -> None:
        """Queue callbacks. If no thread can start, raise RuntimeError and keep them queued."""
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
                    # threading.excepthook reports the exception. A new thread runs the rest.
                    self._start()
