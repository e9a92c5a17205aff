"""Many locks with a lease each: acquiring them quickly, and renewing them in batches."""

import asyncio
import contextlib
import math
import os
import re
import time
from array import array
from collections import Counter, deque
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any

from bench.harness.timeouts import within
from bench.loads.open_loop import KEEP_ALIVE_EVERY_S, PACE_S
from bench.stats.rounds import shares
from raftlock.loadgen.connection import LeanConnection, open_all
from raftlock_wire.codec import array_header, pack, unpack
from raftlock_wire.limits import TTL_MS_MAX, TTL_MS_MIN
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

CONNECTIONS = 4
FILL_SLOTS = 1_024
FILL_TIMEOUT_S = 600.0
RENEWALS_PER_TTL = 3
LATE_TIMEOUT_S = 60.0
_OK = int(Status.OK)
_NUMBER = b"(?:[\x00-\x7f]|\xcc.|\xcd.{2}|\xce.{4}|\xcf.{8})"
_ALL_RENEWED = re.compile(
    b"(?s)\x92%(n)b\x94(?P<id>%(n)b)%(ok)c\xc3\xdc(?P<count>..)"
    b"(?:(?P<item>\x95%(ok)c\xc0%(n)b%(n)b%(n)b)(?P=item)*+)++" % {b"n": _NUMBER, b"ok": _OK}
)
"""Matches [leader, [id, OK, true, [[OK, nil, rev, ttl_ms, expires_in_ms], ...]]] of 16+ leases."""


class RenewalsBehind(Exception):
    """A renewal went unanswered for a whole TTL: the cluster cannot sustain this many leases."""

    def __init__(self, leases: int) -> None:
        super().__init__(leases)
        self.leases = leases


class LeaseConnection(LeanConnection):
    """A connection that acquires many leases, and remembers them if they are to be renewed."""

    def __init__(self, number: int, total: int, run: str, *, remember: bool = True) -> None:
        super().__init__()
        self._remember = remember
        self._prefix = f"lease:{run}:{number}:"
        self._total = total
        self._sent = 0
        self._ends_at: float | None = None
        self._ttl_ms = 0
        self._requests: dict[int, tuple[Any, ...]] = {}
        self.grants: list[tuple[str, int]] = []
        self.statuses: Counter[str] = Counter()
        self.filled: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._batches: dict[int, bytes] = {}
        """Encoded renewal batches, by the index of their first grant."""
        self.renewing: dict[int, float] = {}
        self.renewed = array("d")
        self.items_ok = 0
        self.batched = 0
        """How many grants have been assigned to a renewal batch."""

    def reset_counters(self) -> None:
        """Forget the renewals so far, but not the errors."""
        self.renewed, self.items_ok = array("d"), 0

    def lost(self) -> None:
        self.statuses["connection lost"] += 1
        if not self.filled.done():
            self.filled.set_exception(ConnectionResetError("connection lost while acquiring"))

    def fill(self, *, ttl_ms: int = 0, ends_at: float | None = None) -> None:
        """Start acquiring, with a fixed TTL or with TTLs that all end at `ends_at` (loop time)."""
        self._ttl_ms, self._ends_at = ttl_ms, ends_at
        self._acquire(range(min(FILL_SLOTS, self._total)))

    def _acquire(self, slots: Sequence[int]) -> None:
        frame = []
        ttl_ms = self._ttl_ms
        if self._ends_at is not None:
            left_ms = round((self._ends_at - asyncio.get_running_loop().time()) * 1_000)
            ttl_ms = min(TTL_MS_MAX, max(TTL_MS_MIN, left_ms))
        for slot in slots:
            if self._sent == self._total:
                break
            self._sent += 1
            key = (self.session, slot, self._sent)
            name = f"{self._prefix}{self._sent}"
            request = (int(Op.ACQUIRE), slot + 1, *key, name, "bench", ttl_ms, 0, None)
            self._requests[slot] = request
            frame.append(request)
        if frame:
            self.send(frame)

    def renew(self, number: int, first: int, size: int, intended: float) -> None:
        """Send one batch of renewals."""
        self.renewing[number] = intended
        if first not in self._batches:
            self._batches[first] = pack(self.grants[first : first + size])
        head = array_header(1) + array_header(3) + pack(int(Op.RENEW)) + pack(FILL_SLOTS + number)
        self.send_encoded(head + self._batches[first])

    def reorder(self, first: int, size: int) -> None:
        """Rotate a batch, so that the leader cannot recognise the request as a repeat."""
        batch = self.grants[first : first + size]
        self.grants[first : first + size] = [*batch[1:], batch[0]]
        self._batches.pop(first, None)

    def messages_of(self, payload: bytearray) -> Sequence[tuple[Any, ...]]:
        """Count an all-OK answer without decoding it, which would cost more than the servers' work."""
        found = _ALL_RENEWED.fullmatch(payload)
        if found is None:
            return super().messages_of(payload)
        self.items_ok += int.from_bytes(found["count"], "big")
        return [(unpack(found["id"]), _OK, True, ())]

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        free: list[int] = []
        for message in messages:
            slot = message[0] - 1
            if message[0] >= FILL_SLOTS + 1 and message[0] - FILL_SLOTS in self.renewing:
                self._renewal(message)
            elif 0 <= slot < FILL_SLOTS:
                if not message[2]:
                    self.statuses[f"acquire {Status(message[1]).name}"] += 1
                    self.repeat(self._requests[slot])
                    continue
                request = self._requests.pop(slot)
                if message[1] == _OK and self._remember:
                    self.grants.append((request[5], message[4]))
                elif message[1] != _OK:
                    self.statuses[f"acquire {Status(message[1]).name}"] += 1
                free.append(slot)
        self._acquire(free)
        if self._sent == self._total and not self._requests and not self.filled.done():
            self.filled.set_result(None)

    def _renewal(self, message: tuple[Any, ...]) -> None:
        intended = self.renewing.pop(message[0] - FILL_SLOTS)
        self.renewed.append(time.perf_counter() - intended)
        if message[1] != _OK:
            self.statuses[f"renew {Status(message[1]).name}"] += 1
            return
        for item in message[3]:
            if item[0] == _OK:
                self.items_ok += 1
            else:
                self.statuses[f"renew item {Status(item[0]).name}"] += 1


async def acquire_leases(
    endpoint: str,
    leases: int,
    *,
    ttl_ms: int = 0,
    ends_at: float | None = None,
    remember: bool = True,
    meanwhile: Callable[[list[LeaseConnection]], Coroutine[Any, Any, None]] | None = None,
) -> tuple[list[LeaseConnection], float]:
    """Acquire leases while `meanwhile` runs. Return the connections and the seconds taken."""
    run = os.urandom(4).hex()
    parts = shares(leases, CONNECTIONS)
    connections = await open_all(
        endpoint, lambda n: LeaseConnection(n, parts[n], run, remember=remember), len(parts)
    )
    began = time.perf_counter()
    background = asyncio.create_task(meanwhile(connections)) if meanwhile is not None else None
    try:
        for connection in connections:
            connection.fill(ttl_ms=ttl_ms, ends_at=ends_at)
        all_filled = asyncio.gather(*(connection.filled for connection in connections))
        async with within(FILL_TIMEOUT_S, "all leases to be granted"):
            tasks: list[asyncio.Future[Any]] = [all_filled, *([background] if background else [])]
            ended, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for one in ended:
            one.result()
    except BaseException:
        for connection in connections:
            connection.close()
        raise
    finally:
        if background is not None:
            background.cancel()
    return connections, time.perf_counter() - began


class Renewals:
    """Renews every lease three times per TTL, in batches that follow a fixed schedule."""

    def __init__(self, *, batch: int, ttl_s: float, changing: bool = False) -> None:
        """With `changing`, no request repeats the previous one for the same leases."""
        self._changing = changing
        self._batch = batch
        self._every_s = ttl_s / RENEWALS_PER_TTL
        self._due: deque[tuple[float, LeaseConnection, int]] = deque()
        """Sorted by time, because a new batch is always due after all the others."""
        self._keep_alive_at = time.perf_counter() + KEEP_ALIVE_EVERY_S
        self.sent = 0
        self._paused = False

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Suspend renewals, and shift the schedule so that they are not made up afterwards."""
        began, self._paused = time.perf_counter(), True
        try:
            yield
        finally:
            took, self._paused = time.perf_counter() - began, False
            self._due = deque((at + took, connection, first) for at, connection, first in self._due)

    def spread(self) -> None:
        """Space the batches evenly, instead of by the times at which they were acquired."""
        now, each = time.perf_counter(), self._every_s / max(1, len(self._due))
        self._due = deque(
            (now + position * each, connection, first)
            for position, (_, connection, first) in enumerate(self._due)
        )

    async def run(self, connections: list[LeaseConnection], seconds: float = math.inf) -> None:
        """Renew whatever is due, even during the fill. Raise RenewalsBehind if answers lag a TTL."""
        until = time.perf_counter() + seconds
        while (now := time.perf_counter()) < until:
            for connection in connections:
                while connection.batched + self._batch <= len(connection.grants) or (
                    connection.filled.done() and connection.batched < len(connection.grants)
                ):
                    self._due.append((now + self._every_s, connection, connection.batched))
                    connection.batched += self._batch
            while self._due and self._due[0][0] <= now and not self._paused:
                intended, connection, first = self._due.popleft()
                self._due.append((intended + self._every_s, connection, first))
                self.sent += 1
                if self._changing:
                    connection.reorder(first, self._batch)
                connection.renew(self.sent, first, self._batch, intended)
            oldest = min(
                (next(iter(f.renewing.values())) for f in connections if f.renewing), default=now
            )
            if now - oldest > self._every_s * RENEWALS_PER_TTL:
                raise RenewalsBehind(sum(len(connection.grants) for connection in connections))
            if now >= self._keep_alive_at:
                self._keep_alive_at = now + KEEP_ALIVE_EVERY_S
                for connection in connections:
                    connection.keep_alive()
            await asyncio.sleep(PACE_S)
