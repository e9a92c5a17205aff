"""A node that has fallen silent may be dead or only slow, and the client finds out which only later."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from raftlock.client.net.connection import Connection

LINGER_S = 2.0
"""How long a replaced connection stays open, to show whether its node was only slow."""
PATIENCE_MAX_S = 1.5
"""Less than an attempt's timeout, which would end the connection without a replacement."""
SLOW_SPELL_S = 10.0
"""How long nodes count as slow after one has answered late."""


class Suspect:
    """The connection to a link's latest silent node, and what its late answers have shown."""

    def __init__(self) -> None:
        self.wire: Connection | None = None
        self._patience_s = self._slow_until = self._silent_since = 0.0
        self._lingering: asyncio.TimerHandle | None = None

    @property
    def patience_s(self) -> float:
        """How long an answer may take while the nodes are slow, and otherwise 0."""
        return self._patience_s if asyncio.get_running_loop().time() < self._slow_until else 0.0

    @contextlib.asynccontextmanager
    async def while_silent(self, wire: Connection, silent_s: float) -> AsyncIterator[None]:
        """Run a search for another node. Cancel it if this connection receives data or is lost."""

        def stirred() -> None:
            self._note_delay()
            search.reschedule(0)

        self.drop()
        self.wire, self._silent_since = wire, asyncio.get_running_loop().time() - silent_s
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None) as search:
                wire.on_stir = stirred
                try:
                    yield
                finally:
                    wire.on_stir = None

    def acquit(self) -> Connection | None:
        """Return the connection for further use."""
        wire, self.wire = self.wire, None
        return wire

    def replaced(self) -> None:
        """Ignore the connection's frames from now on, and close it soon."""
        assert self.wire is not None
        self.wire.received, self.wire.on_stir = lambda _: None, self._note_delay
        self._lingering = asyncio.get_running_loop().call_later(LINGER_S, self.drop)

    def drop(self) -> None:
        """Close the connection, if there is one."""
        if self._lingering is not None:
            self._lingering.cancel()
        if (wire := self.acquit()) is not None:
            wire.on_stir = None
            wire.abort()

    def _note_delay(self) -> None:
        if self.wire is not None and not self.wire.lost.done():
            now = asyncio.get_running_loop().time()
            self._patience_s = min(2 * (now - self._silent_since), PATIENCE_MAX_S)
            self._slow_until = now + SLOW_SPELL_S
