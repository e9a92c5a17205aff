"""Limits the number of a port's connections, and the time for which each may do nothing useful.

At the limit, a new connection evicts the one that has gone longest without a complete request, so idle or slow clients
cannot lock others out.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from typing import cast

from raftlock.transport.connections import LINGER_S, address_text, is_silence, tune
from raftlock.transport.proxies import Proxied
from raftlock.transport.tls import shown_name
from raftlock_wire.limits import CLIENT_SILENCE_MS, HTTP_HEADER_TIMEOUT_S


class Guarded(asyncio.Protocol):
    """The protocol of an admitted connection."""

    expects_headers = True
    """Whether a new connection must send a request soon."""

    def __init__(self, guard: Guard) -> None:
        self.guard = guard
        self.transport = guard.transport

    def close(self) -> None:
        """Close the connection once its output is written, or soon if the client does not read."""
        self.guard.close(LINGER_S)


class Guards:
    """The guards of a port's open connections."""

    def __init__(
        self,
        make_protocol: Callable[[Guard], Guarded],
        refused: Callable[[str, str, str], None],
        connections_max: int,
        protocol: str = "HTTP",
    ) -> None:
        """`refused` is called with the address, a metric label and a message for each refused or dropped connection."""
        self.make_protocol = make_protocol
        self.refused = refused
        self._connections_max = connections_max
        self._protocol = protocol
        self._open: set[Guard] = set()
        self.evictable: OrderedDict[Guard, None] = OrderedDict()
        """Connections without a complete request, oldest first."""

    def __len__(self) -> int:
        return len(self._open)

    def incoming(self) -> asyncio.Protocol:
        """Create the protocol for a new connection."""
        return Guard(self)

    def admit(self, guard: Guard) -> bool:
        """Register a connection. Return False if there is no room for it."""
        if len(self._open) >= self._connections_max and not self.evict():
            why = f"all {len(self._open)} {self._protocol} connections are busy"
            self.refused(guard.address, "limit", why)
            return False
        self._open.add(guard)
        self.evictable[guard] = None
        return True

    def evict(self) -> bool:
        """Close the connection that has gone longest without a complete request. Return whether there was one."""
        if not self.evictable:
            return False
        guard = next(iter(self.evictable))
        why = f"an idle {self._protocol} connection is closed to make room for a new one"
        self.refused(guard.address, "limit", why)
        self.forget(guard)
        guard.transport.abort()
        return True

    def forget(self, guard: Guard) -> None:
        """Stop counting a connection."""
        guard.is_forgotten, guard.on_deadline = True, None
        self._open.discard(guard)
        self.evictable.pop(guard, None)

    async def close(self) -> None:
        """Close all connections, without waiting for any client."""
        for guard in list(self._open):
            cast("Guarded", guard.inner).close()
        await asyncio.sleep(0)


class Guard(asyncio.Protocol, Proxied):
    """Admits a connection, passes its events to `inner`, and keeps its one deadline."""

    def __init__(self, guards: Guards) -> None:
        self._guards = guards
        self._loop = asyncio.get_running_loop()
        self.inner = asyncio.Protocol()
        self.on_deadline: Callable[[], None] | None = None
        self._due_s = self._fires_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self.is_forgotten = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Admit the connection and start the header timeout, or abort it."""
        self.transport = cast("asyncio.Transport", transport)
        self.address = address_text(transport)
        if not self._guards.admit(self):
            self.transport.abort()
            return
        self.certificate_name = shown_name(transport)
        # Detect a vanished client host, so that its acquire is withdrawn as after a disconnect.
        tune(transport, silence_ms=CLIENT_SILENCE_MS)
        self.inner = inner = self._guards.make_protocol(self)
        if inner.expects_headers:
            self.expect_headers()

    def data_received(self, data: bytes) -> None:
        """See asyncio.Protocol."""
        self.inner.data_received(data)

    def eof_received(self) -> None:
        """See asyncio.Protocol."""
        self.inner.eof_received()

    def pause_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        self.inner.pause_writing()

    def resume_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        self.inner.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio.BaseProtocol."""
        if self._timer is not None:
            self._timer.cancel()
        self._guards.forget(self)
        if is_silence(exc):
            why = f"its host has been silent for {CLIENT_SILENCE_MS} ms"
            self._guards.refused(self.address, "silent", why)
        inner, self.inner = self.inner, asyncio.Protocol()
        inner.connection_lost(exc)

    def protect(self) -> None:
        """Protect the connection from eviction, because it has a complete request."""
        self._guards.evictable.pop(self, None)

    def may_evict(self) -> None:
        """Let the connection be evicted again."""
        if not self.is_forgotten:
            self._guards.evictable[self] = None

    def expect_headers(self) -> None:
        """Start the header timeout."""
        self.set_deadline(HTTP_HEADER_TIMEOUT_S, self._too_slow)

    def close(self, linger_s: float) -> None:
        """Close the connection once its output is written, or after `linger_s`."""
        if not self.transport.is_closing():
            self.transport.close()
        self.may_evict()
        self.set_deadline(linger_s, self.transport.abort)

    def set_deadline(self, after_s: float, then: Callable[[], None]) -> None:
        """Call `then` after this time, unless `on_deadline` is cleared or replaced first."""
        if self.is_forgotten:
            return
        self.on_deadline, self._due_s = then, self._loop.time() + after_s
        # A timer costs several microseconds. So it is left running when the deadline is cleared or moves later.
        if self._timer is None or self._due_s < self._fires_s:
            self._schedule()

    def _schedule(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._fires_s, self._timer = self._due_s, self._loop.call_at(self._due_s, self._fire)

    def _fire(self) -> None:
        self._timer = None
        if (then := self.on_deadline) is not None and self._due_s > self._fires_s:
            self._schedule()
        elif then is not None:
            self.on_deadline = None
            then()

    def _too_slow(self) -> None:
        why = f"no HTTP headers within {HTTP_HEADER_TIMEOUT_S} s"
        self._guards.refused(self.address, "slow", why)
        self.transport.abort()
