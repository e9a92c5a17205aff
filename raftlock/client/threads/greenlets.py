"""Signalling from the client's OS thread to the greenlets of a gevent program.

gevent is not a dependency. This module is imported only if the program is monkey-patched.
"""

from collections.abc import Callable
from functools import partial

import gevent
from gevent.event import Event

WAIT_SLICE_S = 3_600.0
"""gevent takes a wait without a timer for a deadlock, not knowing that a thread will end it."""


class Waiter:
    """Acts as a locked mutex that one greenlet waits for and any thread may release."""

    def __init__(self) -> None:
        self._hub = gevent.get_hub()
        self._released = Event()

    def acquire(self, *, timeout: float) -> bool:
        """Wait while other greenlets run. A timeout of -1 means forever."""
        while timeout < 0 and not self._released.is_set():
            self._released.wait(WAIT_SLICE_S)
        return bool(self._released.wait(max(0.0, timeout)))

    def release(self) -> None:
        """Wake the greenlet."""
        self._hub.loop.run_callback_threadsafe(self._released.set)


def in_hub() -> bool:
    """Return whether the caller is gevent's hub, which must not block."""
    return gevent.getcurrent() is gevent.get_hub()


def spawner() -> Callable[[Callable[[], None]], object] | None:
    """Return a thread-safe way to spawn a greenlet in this thread.

    Return None outside the main thread, because other threads may end.
    """
    hub = gevent.get_hub()
    return partial(hub.loop.run_callback_threadsafe, gevent.spawn) if hub.main_hub else None


def free_hub() -> None:
    """Destroy the hub that gevent's sockets created for this thread, which is about to end."""
    gevent.get_hub().destroy(destroy_loop=True)
