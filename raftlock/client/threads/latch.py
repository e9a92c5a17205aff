"""A one-shot event whose `set` never blocks."""

import threading
from typing import Protocol

from raftlock.transport.threads import gevent_patched


class _Waiter(Protocol):
    def acquire(self, *, timeout: float) -> bool: ...
    def release(self) -> None: ...


def _waiter() -> _Waiter:
    """Return a locked mutex for the caller to wait on."""
    if gevent_patched():
        from raftlock.client.threads import greenlets

        return greenlets.Waiter()
    mutex = threading.Lock()
    mutex.acquire()
    return mutex


class Latch(threading.Event):
    """An event that stays set once it is set.

    `threading.Event.wait` can leave its internal mutex locked if a signal handler raises at the
    wrong moment (Ctrl-C). `set` would then block forever, and on the client's loop that would stop
    all renewals. This class shares no mutex: it uses only atomic operations on a list and one lock
    per waiter.
    """

    def __init__(self) -> None:
        # Event's constructor is not called: its Condition would be unused, and is slow to create.
        self._over = False
        self._waiting: list[_Waiter] = []
        """One lock per waiting thread, which `set` releases."""

    def __repr__(self) -> str:
        return f"<Latch, {'set' if self._over else 'not set'}>"

    def is_set(self) -> bool:
        """Return whether the event is set."""
        return self._over

    def set(self) -> None:
        """Wake all waiters. Later waits return immediately."""
        if not self._over:
            self._over = True
            for mine in self._waiting.copy():
                # Two threads may set it at the same moment.
                try:  # noqa: SIM105 - `suppress` would double the cost of waking a thread
                    mine.release()
                except RuntimeError:
                    pass

    def clear(self) -> None:
        """Raise RuntimeError: a latch cannot be cleared."""
        raise RuntimeError("this event cannot be cleared")

    def wait(self, timeout: float | None = None) -> bool:
        """Wait up to `timeout` seconds for the event, and return whether it is set."""
        mine = _waiter()
        self._waiting.append(mine)
        try:
            # Check after appending: any later `set` will find this waiter.
            if not self._over:
                mine.acquire(timeout=-1 if timeout is None else max(0.0, timeout))
            return self._over
        finally:
            self._waiting.remove(mine)
