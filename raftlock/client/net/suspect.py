"""A node that has fallen silent may be dead or only slow, and the client finds out which only later."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from functools import partial

from raftlock.client.net.connection import Connection

LINGER_S = 2.0
"""How long a replaced connection stays open, in case its node was only slow."""
PATIENCE_MAX_S = 1.5
"""Less than an attempt's timeout, which would end the connection without a replacement."""
SLOW_SPELL_S = 10.0
"""How long nodes count as slow after one has answered late."""


class Suspect:
    """A link's connections to silent nodes, and what their late answers have shown."""

    def __init__(self) -> None:
        self.wire: Connection | None = None
        """The connection for which a replacement is being sought."""
        self._patience_s = self._slow_until = self._silent_since = 0.0
        self._lingering: dict[Connection, asyncio.TimerHandle] = {}

    @property
    def patience_s(self) -> float:
        """How long an answer may take while the nodes are slow, and otherwise 0."""
        return self._patience_s if asyncio.get_running_loop().time() < self._slow_until else 0.0

    @contextlib.asynccontextmanager
    async def while_silent(self, wire: Connection, silent_s: float) -> AsyncIterator[None]:
        """Run a search for another node. Cancel it if this connection receives data or is lost."""

        def on_activity() -> None:
            self._note_delay(wire, self._silent_since)
            search.reschedule(0)

        self.wire, self._silent_since = wire, asyncio.get_running_loop().time() - silent_s
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None) as search:
                wire.on_activity = on_activity
                try:
                    yield
                finally:
                    wire.on_activity = None

    def take(self) -> Connection:
        """Return the connection for further use."""
        wire, self.wire = self.wire, None
        assert wire is not None
        return wire

    def replaced(self, received: Callable[[bytes], None]) -> None:
        """Pass the connection's frames to `received` from now on, and close it soon."""
        wire = self.take()
        wire.received = received
        wire.on_activity = partial(self._note_delay, wire, self._silent_since)
        self._lingering[wire] = asyncio.get_running_loop().call_later(LINGER_S, self._drop, wire)

    def close(self) -> None:
        """Close every connection."""
        for wire in list(self._lingering):
            self._drop(wire)
        if self.wire is not None:
            self.take().abort()

    def _drop(self, wire: Connection) -> None:
        self._lingering.pop(wire).cancel()
        wire.abort()

    def _note_delay(self, wire: Connection, silent_since: float) -> None:
        if not wire.lost.done():
            now = asyncio.get_running_loop().time()
            self._patience_s = min(2 * (now - silent_since), PATIENCE_MAX_S)
            self._slow_until = now + SLOW_SPELL_S
