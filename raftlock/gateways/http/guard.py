"""Limits the number of HTTP connections and the time that each may take to send a request.

aiohttp waits forever for the rest of a request's headers, so a guard sits between the socket and aiohttp's protocol and
closes connections that are too slow. At the connection limit, a new connection evicts the one that has gone longest
without a complete request, so idle or slow clients cannot lock others out.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from typing import Protocol, cast

from raftlock.gateways.local.deadline import Deadline
from raftlock.transport.connections import address_text, is_silence, tune
from raftlock.transport.proxies import Proxied
from raftlock_wire.limits import (
    CLIENT_SILENCE_MS,
    HTTP_HEADER_TIMEOUT_S,
    HTTP_IDLE_TIMEOUT_S,
)


class ConnectionLimit(Protocol):
    """How many connections a port has, and may have."""

    http_connections: int
    """Open connections, which the guards keep up to date."""

    @property
    def http_connections_max(self) -> int:
        """Return the current limit on connections."""


class Guards:
    """The guards of all open connections, by their transports."""

    def __init__(
        self,
        make_protocol: Callable[[], asyncio.Protocol],
        refused: Callable[[str, str, str], None],
        descriptors: ConnectionLimit,
    ) -> None:
        """`refused` is called with the address, a metric label and a message for each refused or dropped connection."""
        self._make_protocol = make_protocol
        self._refused = refused
        self._descriptors = descriptors
        self._open: dict[asyncio.BaseTransport, Guard] = {}
        self._idle: OrderedDict[asyncio.BaseTransport, Guard] = OrderedDict()
        """Connections without a complete request, oldest first."""

    def __len__(self) -> int:
        return len(self._open)

    def incoming(self) -> asyncio.Protocol:
        """Create the protocol for a new connection."""
        return Guard(self, self._make_protocol)

    def opened(self, transport: asyncio.BaseTransport, guard: Guard) -> bool:
        """Register a connection. Return False if there is no room for it."""
        if len(self._open) >= self._descriptors.http_connections_max and not self.evict():
            self.refused(guard, "limit", f"all {len(self._open)} HTTP connections are busy")
            return False
        self._open[transport] = self._idle[transport] = guard
        self._descriptors.http_connections = len(self._open)
        return True

    def evict(self) -> bool:
        """Close the connection that has gone longest without a complete request. Return whether there was one."""
        if not self._idle:
            return False
        transport, guard = self._idle.popitem(last=False)
        self.refused(guard, "limit", "an idle HTTP connection is closed to make room for a new one")
        self.closed(transport)
        guard.abort()
        return True

    def closed(self, transport: asyncio.BaseTransport) -> None:
        """Forget a connection."""
        self._open.pop(transport, None)
        self._idle.pop(transport, None)
        self._descriptors.http_connections = len(self._open)

    def refused(self, guard: Guard, reason: str, why: str) -> None:
        """Report a refused or dropped connection."""
        self._refused(guard.address, reason, why)

    def request_begins(self, transport: asyncio.BaseTransport | None) -> None:
        """Record that a request's headers are complete. Its handler times the body."""
        guard = self._open.get(transport) if transport is not None else None
        if guard is not None:
            guard.request_begins()

    def request_is_complete(self, transport: asyncio.BaseTransport | None) -> None:
        """Record that the body is complete too, which protects the connection from eviction."""
        if transport is not None:
            self._idle.pop(transport, None)

    def may_evict(self, transport: asyncio.BaseTransport) -> None:
        """Let a connection be evicted again, without starting its idle timeout."""
        if (guard := self._open.get(transport)) is not None:
            self._idle[transport] = guard

    def request_ends(self, transport: asyncio.BaseTransport | None) -> None:
        """Record that a request has been fully read and answered, which makes the connection idle."""
        if transport is not None and (guard := self._open.get(transport)) is not None:
            guard.request_ends()
            self._idle[transport] = guard


class Guard(asyncio.Protocol, Proxied):
    """Wraps aiohttp's protocol to enforce the header and idle timeouts."""

    def __init__(self, guards: Guards, make_inner: Callable[[], asyncio.Protocol]) -> None:
        self._guards = guards
        self._make_inner = make_inner
        self._inner = asyncio.Protocol()
        """aiohttp's protocol, created only after admission: it is in a reference cycle until `connection_lost`."""
        self._transport: asyncio.Transport | None = None
        self._deadline: Deadline
        self._busy = 0
        self._begun = False
        self.address = "unknown"

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Admit the connection and start the header timeout, or abort it."""
        self.address = address_text(transport)
        self._deadline = Deadline()
        if not self._guards.opened(transport, self):
            cast("asyncio.Transport", transport).abort()
            return
        self._transport = cast("asyncio.Transport", transport)
        self._inner = self._make_inner()
        self._inner.connection_made(transport)
        # Detect a vanished client host, so that its acquire is withdrawn as after a disconnect.
        tune(transport, silence_ms=CLIENT_SILENCE_MS)
        self._arm(HTTP_HEADER_TIMEOUT_S, self._too_slow)

    def data_received(self, data: bytes) -> None:
        """Forward data. A request's first byte starts the header timeout, and later bytes do not extend it."""
        if not self._begun and not self._busy:
            self._begun = True
            self._arm(HTTP_HEADER_TIMEOUT_S, self._too_slow)
        self._inner.data_received(data)

    def request_begins(self) -> None:
        """Stop the header timeout."""
        self._busy += 1
        self._begun = False
        self._deadline.clear()

    def request_ends(self) -> None:
        """Start the idle timeout, unless another request is in progress."""
        self._busy -= 1
        if not self._busy:
            self._arm(HTTP_IDLE_TIMEOUT_S, self.abort)

    def eof_received(self) -> bool | None:
        """See asyncio.Protocol."""
        return self._inner.eof_received()

    def pause_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        self._inner.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio.BaseProtocol."""
        if self._transport is not None:
            self._deadline.close()
            self._guards.closed(self._transport)
            self._transport = None
            if is_silence(exc):
                self._guards.refused(
                    self, "silent", f"its host has been silent for {CLIENT_SILENCE_MS} ms"
                )
            self._inner.connection_lost(exc)

    def _arm(self, after_s: float, then: Callable[[], None]) -> None:
        if self._transport is not None:
            self._deadline.set(after_s, then)

    def _too_slow(self) -> None:
        if self._transport is None or self._transport.is_closing():
            return
        self._guards.refused(self, "slow", f"no HTTP headers within {HTTP_HEADER_TIMEOUT_S} s")
        self.abort()

    def abort(self) -> None:
        """Close the connection at once."""
        if self._transport is not None:
            self._transport.abort()
