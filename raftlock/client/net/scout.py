"""Finds out whether an advertised address can be reached, while the client goes on using its connection."""

import asyncio

from raftlock.client.errors import Unavailable
from raftlock.client.net.connector import Connector
from raftlock_wire.errors import WireError

LEADER_UNREACHABLE_S = 60.0
"""How long to stop following the leader after failing to reach it."""


class Scout:
    """Tries one address at a time.

    Behind a load balancer, a firewall often drops packets to the nodes. A client that left its
    connection to find that out would renew no lock until the attempt timed out.
    """

    def __init__(self, connector: Connector) -> None:
        self._connector = connector
        self._address = ""
        self._attempt: asyncio.Task[None] | None = None

    def has_reached(self, address: str) -> bool:
        """Return True once for each successful attempt. Start one if none is running."""
        if self._attempt is None or address != self._address:
            self.stop()
            self._address = address
            self._attempt = asyncio.get_running_loop().create_task(self._reach(address))
        if not self._attempt.done():
            return False
        self._attempt = None
        return True

    def stop(self) -> None:
        """Abandon the attempt."""
        if self._attempt is not None:
            self._attempt.cancel()
            self._attempt = None

    async def _reach(self, address: str) -> None:
        while True:
            try:
                await self._connector.reach(address)
            except OSError, Unavailable, WireError, ValueError:
                await asyncio.sleep(LEADER_UNREACHABLE_S)
            else:
                return
