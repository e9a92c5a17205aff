"""Observes the order in which leases expire.

Each probe lease has a waiter. Expiry offers the lock to that waiter, and the fencing tokens of
the offers reveal the order in the log.
"""

import asyncio
import os
import random
from collections import Counter
from typing import Any

from bench.stats.summaries import Served, overtaken
from raftlock.loadgen.connection import LeanConnection
from raftlock.replica.leases.timers import TICK_US
from raftlock_wire.limits import TTL_MS_MIN
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status

GROUPS, GROUP_SIZE = 10, 100
APART_S = 0.05
WAIT_MS = 3_600_000
_COUNT = GROUPS * GROUP_SIZE
_RELEASE_ID = _COUNT + 1
_EXPECTED = (Status.OK, Status.QUEUED, Status.NOT_HELD)
"""NOT_HELD answers the release of an offer that had already lapsed."""


class OrderProbe(LeanConnection):
    """A connection that takes leases, queues behind them itself, and releases each offer."""

    def __init__(self) -> None:
        super().__init__()
        self._prefix = f"mark:{os.urandom(4).hex()}:"
        self._due: dict[int, tuple[float, float]] = {}
        """The earliest and latest possible deadline of each slot, in loop time."""
        self._ended: list[Served] = []
        self._answers: asyncio.Queue[None] = asyncio.Queue(GROUP_SIZE)
        self._all_ended = asyncio.Event()
        self.held = 0
        """How many of the locks on the leader belong to this probe."""
        self.statuses: Counter[str] = Counter()

    async def take(self, moment: float) -> None:
        """Acquire groups of leases, in random order, that expire one after another from `moment`."""
        loop = asyncio.get_running_loop()
        for group in random.sample(range(GROUPS), GROUPS):
            slots = range(group * GROUP_SIZE, (group + 1) * GROUP_SIZE)
            sent_at = loop.time()
            ttl_ms = max(TTL_MS_MIN, round((moment + group * APART_S - sent_at) * 1_000))
            await self._acquire(slots, n=1, ttl_ms=ttl_ms, wait_ms=0)
            # The TTL starts between request and answer, and the leader orders deadlines by tick.
            due = sent_at + ttl_ms / 1_000, loop.time() + ttl_ms / 1_000 + TICK_US / 1e6
            self._due |= dict.fromkeys(slots, due)
            self.held += GROUP_SIZE
            await self._acquire(slots, n=2, ttl_ms=TTL_MS_MIN, wait_ms=WAIT_MS)

    async def _acquire(self, slots: range, *, n: int, ttl_ms: int, wait_ms: int) -> None:
        terms = ("bench", ttl_ms, wait_ms, None)
        self.send([(int(Op.ACQUIRE), s + 1, self.session, s, n, f"{self._prefix}{s}", *terms) for s in slots])  # fmt: skip
        for _ in slots:
            await self._answers.get()

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        releases = []
        for request_id, code, *rest in messages:
            if not request_id and code == Event.OFFERED:
                _, _, slot, _, resource, token, *_ = rest
                self._ended.append(Served(token, *self._due[slot]))
                releases.append((int(Op.RELEASE), _RELEASE_ID + slot, resource, token))
            elif request_id:
                if code not in _EXPECTED:
                    self.statuses[f"mark {Status(code).name}"] += 1
                if request_id < _RELEASE_ID:
                    self._answers.put_nowait(None)
                else:
                    self.held -= 1
        if releases:
            self.send(releases)
        if len(self._ended) == _COUNT:
            self._all_ended.set()

    async def out_of_order(self, limit_s: float) -> int | None:
        """Count leases that expired after one with a certainly later deadline. None on a timeout."""
        try:
            async with asyncio.timeout(limit_s):
                await self._all_ended.wait()
        except TimeoutError:
            self.statuses["mark not offered"] += _COUNT - len(self._ended)
            return None
        return overtaken(self._ended)
