"""Very many sessions, which share connections as they would behind a multiplexing proxy."""

import asyncio
import os
from array import array
from collections import Counter
from collections.abc import Callable
from typing import Any

from bench.clients.pacing import paced
from bench.harness.timeouts import within
from bench.loads.idle import MAKE_TIMEOUT_S, SESSION_TTL_MS, BulkConnection
from bench.stats.rounds import shares
from raftlock.loadgen.connection import open_all
from raftlock_wire.limits import NONCE_SIZE
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

PER_CONNECTION = 4_000
PER_FRAME = 100
CONNECTIONS_AT_ONCE = 8
"""Connections that open or attach sessions at the same time, each with a frame in flight."""
_OK = int(Status.OK)

type Request = tuple[Any, ...]


class _Carrier(BulkConnection):
    """A connection that notes the ID of each session that it opens or attaches."""

    def __init__(self, sessions: array[int]) -> None:
        super().__init__()
        self.sessions = sessions
        self.kept_alive = 0

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        if self.done.done():
            self.kept_alive += sum([one[0] > 0 and one[1] == _OK for one in messages])
            return
        for message in messages:
            if message[0] and message[1] == _OK:
                self.sessions[message[0] - 1] = message[3]
        super().answered(messages)


class SharedSessions:
    """Sessions with the longest TTL. Each one's nonce follows from its position."""

    def __init__(self, count: int) -> None:
        parts = shares(count, -(-count // PER_CONNECTION))
        self._sessions = [array("q", [0]) * part for part in parts]
        self._stems = [os.urandom(NONCE_SIZE - 2) for _ in self._sessions]
        self._carriers: list[_Carrier] = []

    async def open(self, endpoint: str) -> Counter[str]:
        """Open the sessions, and return the other answers by status."""
        code = int(Op.OPEN_SESSION)
        return await self._each(endpoint, lambda n, _, nonce: (code, n, nonce, SESSION_TTL_MS))

    async def attach(self, endpoint: str) -> Counter[str]:
        """Move the sessions to new connections, and return the other answers by status."""
        code = int(Op.ATTACH)
        return await self._each(endpoint, lambda n, session, nonce: (code, n, session, nonce))

    async def _each(
        self, endpoint: str, request: Callable[[int, int, bytes], Request]
    ) -> Counter[str]:
        self.close()
        self._carriers = await open_all(
            endpoint, lambda at: _Carrier(self._sessions[at]), len(self._sessions)
        )
        left = iter(zip(self._carriers, self._stems, strict=True))

        async def work() -> None:
            for carrier, stem in left:
                sessions = enumerate(carrier.sessions, 1)
                requests = [request(n, session, stem + n.to_bytes(2)) for n, session in sessions]
                carrier.submit(requests, at_once=PER_FRAME * 2, wanted=_OK)
                await carrier.done

        async with within(MAKE_TIMEOUT_S, "the sessions"):
            await asyncio.gather(*(work() for _ in range(CONNECTIONS_AT_ONCE)))
        return sum((carrier.errors for carrier in self._carriers), Counter())

    async def keep_alive(self, per_second: float) -> None:
        """Send keep-alives in frames of PER_FRAME until cancelled."""
        code, count = int(Op.KEEP_ALIVE), len(self._carriers)
        async for frames in paced(per_second / PER_FRAME):
            for frame in frames:
                carrier = self._carriers[frame % count]
                first = frame // count * PER_FRAME % len(carrier.sessions)
                sessions = enumerate(carrier.sessions[first : first + PER_FRAME], first + 1)
                carrier.send([(code, n, session) for n, session in sessions])

    @property
    def kept_alive(self) -> int:
        """Return how many keep-alives have succeeded on the current connections."""
        return sum(carrier.kept_alive for carrier in self._carriers)

    def close(self) -> None:
        """Close the connections. The sessions stay open."""
        for carrier in self._carriers:
            carrier.close()
