"""How the client's OS thread reaches the greenlets of a program that runs on gevent.

gevent is no dependency: this module is imported only where the program has patched itself with it.
"""

from collections.abc import Callable
from functools import partial

import gevent
from gevent.event import Event

WAIT_SLICE_S = 3_600.0
"""A wait without a timer would look like a deadlock to gevent, which does not know that a thread will end it."""


class Waiter:
    """Stands in for a locked mutex that one greenlet waits for, and any thread may release."""

    def __init__(self) -> None:
        self._hub = gevent.get_hub()
        self._released = Event()

    def acquire(self, *, timeout: float) -> bool:
        """Wait while the other greenlets run; -1 waits for ever."""
        while timeout < 0 and not self._released.is_set():
            self._released.wait(WAIT_SLICE_S)
        return bool(self._released.wait(max(0.0, timeout)))

    def release(self) -> None:
        """Wake the greenlet."""
        self._hub.loop.run_callback_threadsafe(self._released.set)


def in_hub() -> bool:
    """Return whether this is gevent's own event loop, where nothing may wait."""
    return gevent.getcurrent() is gevent.get_hub()


def spawner() -> Callable[[Callable[[], None]], object] | None:
    """Return how any thread starts a greenlet in this one; None unless it is the main thread, as others may end."""
    hub = gevent.get_hub()
    return partial(hub.loop.run_callback_threadsafe, gevent.spawn) if hub.main_hub else None


def free_hub() -> None:
    """Free the hub that gevent's sockets have made for this thread, which is about to end."""
    gevent.get_hub().destroy(destroy_loop=True)
