"""An event that a thread may set which must never wait for another one."""

import threading
from collections import deque
from typing import Protocol

from raftlock.transport.threads import gevent_patched


class _Waiter(Protocol):
    def acquire(self, *, timeout: float) -> bool: ...
    def release(self) -> None: ...


def _waiter() -> _Waiter:
    """Return a mutex that is locked, for the caller to wait on."""
    if gevent_patched():
        from raftlock.client.threads import greenlets

        return greenlets.Waiter()
    mutex = threading.Lock()
    mutex.acquire()
    return mutex


class Latch(threading.Event):
    """An event that is set once, and stays so.

    `threading.Event` has a mutex, which its `wait` leaves locked when a signal handler raises at the wrong moment (Ctrl-C).
    `set` then waits for it for ever: on the client's loop that would be the end of all renewals. Here is no mutex: what
    two threads do to a deque, and to a lock of their own, is one step each.
    """

    def __init__(self) -> None:
        super().__init__()
        self._over = False
        self._waiting: deque[_Waiter] = deque()
        """For each thread that waits a lock that it cannot get before the event is set."""

    def __repr__(self) -> str:
        return f"<Latch, {'set' if self._over else 'not set'}>"

    def is_set(self) -> bool:
        """Return whether it was set."""
        return self._over

    def set(self) -> None:
        """Let all go on that wait, and that will."""
        if not self._over:
            self._over = True
            for mine in list(self._waiting):
                mine.release()

    def clear(self) -> None:
        """Refuse: what it tells of is over for good."""
        raise RuntimeError("this event cannot be cleared")

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until it is set, for `timeout` seconds at most. Return whether it is."""
        mine = _waiter()
        self._waiting.append(mine)
        try:
            # Whoever sets it after this look finds the lock above.
            if not self._over:
                mine.acquire(timeout=-1 if timeout is None else max(0.0, timeout))
            return self._over
        finally:
            self._waiting.remove(mine)
