"""Closed loops with other request patterns: reads among the writes, and skewed names."""

import asyncio
import itertools
import os
import random
import time
from array import array
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Any

from bench.harness.timeouts import within
from bench.loads.closed_loop import PIPELINED, WARM_UP_S
from bench.loads.open_loop import DRAIN_S
from raftlock.loadgen.connection import LeanConnection, open_all, sleep_and_keep_alive
from raftlock.loadgen.load import LEASE_TTL_MS, Tally
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

CONNECTIONS, DEPTH = PIPELINED
READ_SHARE = 0.05
ZIPF_NAMES, ZIPF_EXPONENT = 10_000, 1.1
_ZIPF_WEIGHTS = list(itertools.accumulate(k**-ZIPF_EXPONENT for k in range(1, ZIPF_NAMES + 1)))
type Message = tuple[Any, ...]


class SlotConnection(LeanConnection):
    """A connection whose slots each keep one request in flight, chosen by the subclass."""

    def __init__(self, number: int, run: str, tally: Tally) -> None:
        super().__init__()
        self._number, self._run, self._tally = number, run, tally
        self._rng = random.Random(number)
        self._n = 0
        self._in_flight: dict[int, tuple[Message, float]] = {}
        self._held: dict[int, tuple[str, int]] = {}
        """The name and token of each slot that holds a lock."""
        self.running = True
        self.idle = asyncio.Event()

    def next_request(self, slot: int) -> Message:
        raise NotImplementedError

    def is_expected(self, slot: int, request: Message, answer: Message) -> bool:
        """Return whether a final answer is right, given what the slot held before it."""
        raise NotImplementedError

    def acquire(self, slot: int, name: str) -> Message:
        self._n += 1
        key = (self.session, slot, self._n)
        return (int(Op.ACQUIRE), slot + 1, *key, name, "bench", LEASE_TTL_MS, 0, None)

    def send_next(self, slots: Sequence[int]) -> None:
        now, frame = time.perf_counter(), [self.next_request(slot) for slot in slots]
        self._in_flight |= {request[1] - 1: (request, now) for request in frame}
        self.send(frame)

    def answered(self, messages: list[Message]) -> None:
        now, tally, free = time.perf_counter(), self._tally, []
        for answer in messages:
            if (slot := answer[0] - 1) < 0:
                continue
            request, sent_at = self._in_flight[slot]
            released = request[0] == Op.RELEASE and self.released_before(answer)
            if answer[2] and (released or self.is_expected(slot, request, answer)):
                tally.operations += 1
                tally.latencies.append(now - sent_at)
            else:
                self._count_error(f"{Op(request[0]).name} {Status(answer[1]).name}")
            if not answer[2]:
                self.repeat(request)
                continue
            if request[0] == Op.ACQUIRE and answer[1] == Status.OK:
                self._held[slot] = request[5], answer[4]
            elif request[0] == Op.RELEASE:
                del self._held[slot]
            del self._in_flight[slot]
            free.append(slot)
        if self.running and free:
            self.send_next(free)
        elif not self._in_flight:
            self.idle.set()

    def lost(self) -> None:
        self._count_error("connection lost")
        self.idle.set()

    def _count_error(self, name: str) -> None:
        self._tally.statuses[name] = self._tally.statuses.get(name, 0) + 1


class MixConnection(SlotConnection):
    """95% acquire and release, 5% get and check. A slot owns its name, so it can verify each read."""

    def next_request(self, slot: int) -> Message:
        name, token = self._held.get(slot) or (f"mix:{self._run}:{self._number}:{slot}", 0)
        draw = self._rng.random()
        if draw < READ_SHARE / 2:
            return (int(Op.GET), slot + 1, name, False)
        if draw < READ_SHARE:
            return (int(Op.CHECK), slot + 1, name, token or 1)
        return (int(Op.RELEASE), slot + 1, name, token) if token else self.acquire(slot, name)

    def is_expected(self, slot: int, request: Message, answer: Message) -> bool:
        _, token = self._held.get(slot, ("", 0))
        if request[0] == Op.CHECK and not token:
            return bool(answer[1] == Status.NOT_HELD)
        if request[0] == Op.GET and answer[1] == Status.OK:
            return (0 if answer[4] is None else int(answer[4][2])) == token
        return bool(answer[1] == Status.OK)


class SkewConnection(SlotConnection):
    """Names follow a Zipf distribution, so many acquires are answered HELD. Those count too."""

    def next_request(self, slot: int) -> Message:
        if slot in self._held:
            return (int(Op.RELEASE), slot + 1, *self._held[slot])
        (rank,) = self._rng.choices(range(ZIPF_NAMES), cum_weights=_ZIPF_WEIGHTS)
        return self.acquire(slot, f"skew:{self._run}:{rank}")

    def is_expected(self, slot: int, request: Message, answer: Message) -> bool:  # noqa: ARG002
        return answer[1] in (Status.OK, Status.HELD)


async def run_mixed(
    leader: str,
    kind: Callable[[int, str, Tally], SlotConnection],
    seconds: float,
    meter: AbstractContextManager[None],
) -> tuple[Tally, float]:
    """Warm up, then run for `seconds` inside `meter`. Return the tally and its duration."""
    tally, run = Tally(), os.urandom(4).hex()
    opened = await open_all(leader, lambda number: kind(number, run, tally), CONNECTIONS)
    try:
        for connection in opened:
            connection.send_next(range(DEPTH))
        await asyncio.sleep(WARM_UP_S)
        tally.operations, tally.latencies = 0, array("d")
        began = time.perf_counter()
        with meter:
            await sleep_and_keep_alive(opened, seconds)
        took = time.perf_counter() - began
        counted = Tally(tally.operations, tally.latencies[:], tally.statuses)
        for connection in opened:
            connection.running = False
        async with within(DRAIN_S, "the last answers"):
            await asyncio.gather(*(connection.idle.wait() for connection in opened))
    finally:
        for connection in opened:
            connection.close()
    return counted, took
