"""The scripts that a worker remembers, and the order in which they run."""

import asyncio
import time
from collections import Counter, deque
from collections.abc import Callable
from hashlib import sha1
from typing import Any

CACHE_SIZE_MAX = 8 << 20
ENTRY_SIZE = 512
"""What a cached script counts beyond its source."""
SLICE_S = 0.005
"""After running scripts for this long, the worker serves its sockets."""


class ScriptCache:
    """Each principal sees only its own scripts. When room runs out, the one with the most loses its oldest."""

    def __init__(self) -> None:
        self._scripts: dict[str, dict[bytes, bytes]] = {}
        self._sizes: Counter[str] = Counter()
        self._size = 0

    def get(self, principal: str, digest: bytes) -> bytes | None:
        """Return a script's source."""
        return self._scripts.get(principal, {}).get(digest.lower())

    def add(self, principal: str, source: bytes) -> bytes:
        """Remember a script, and return its digest."""
        digest = sha1(source, usedforsecurity=False).hexdigest().encode()
        if digest not in (scripts := self._scripts.setdefault(principal, {})):
            scripts[digest] = source
            self._sizes[principal] += len(source) + ENTRY_SIZE
            self._size += len(source) + ENTRY_SIZE
        while self._size > CACHE_SIZE_MAX:
            self._drop_oldest(self._sizes.most_common(1)[0][0])
        return digest

    def flush(self, principal: str) -> None:
        """Forget a principal's scripts."""
        self._scripts.pop(principal, None)
        self._size -= self._sizes.pop(principal, 0)

    def _drop_oldest(self, principal: str) -> None:
        scripts = self._scripts[principal]
        size = len(scripts.pop(next(iter(scripts)))) + ENTRY_SIZE
        self._sizes[principal] -= size
        self._size -= size
        if not scripts:
            self.flush(principal)


class ScriptQueue:
    """Tenants take turns, and one whose script was slow then rests for as long, so a flood delays only its own tenant."""

    def __init__(self, clock: Callable[[], float] = time.perf_counter) -> None:
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._queues: dict[str, deque[tuple[asyncio.Future[Any], Callable[[], Any]]]] = {}
        self._ready: deque[str] = deque()
        self._is_due = False

    def run[T](self, tenant: str, work: Callable[[], T]) -> asyncio.Future[T]:
        """Call `work` in the tenant's turn, unless the future is cancelled first."""
        done: asyncio.Future[T] = self._loop.create_future()
        is_idle = tenant not in self._queues
        self._queues.setdefault(tenant, deque()).append((done, work))
        if is_idle:
            self._wake(tenant)
        return done

    def _wake(self, tenant: str) -> None:
        if self._queues[tenant]:
            self._ready.append(tenant)
            self._schedule()
        else:
            del self._queues[tenant]

    def _schedule(self) -> None:
        if self._ready and not self._is_due:
            self._is_due = True
            self._loop.call_soon(self._run_slice)

    def _run_slice(self) -> None:
        until_s = self._clock() + SLICE_S
        while self._ready and (began_s := self._clock()) < until_s:
            tenant = self._ready.popleft()
            done, work = self._queues[tenant].popleft()
            try:
                if not done.cancelled():
                    done.set_result(work())
            except Exception as error:  # noqa: BLE001 - whoever awaits the future handles it
                done.set_exception(error)
            if (took_s := self._clock() - began_s) > SLICE_S:
                self._loop.call_later(took_s, self._wake, tenant)
            else:
                self._wake(tenant)
        self._is_due = False
        self._schedule()
