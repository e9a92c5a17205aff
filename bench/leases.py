"""`python -m bench renew`: N leases of their own, renewed in batches on a schedule.

Each batch has its time, and latency counts from it. How many leases are acquired is here too, for `expiry` and `scale`.
"""

import argparse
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

import uvloop

from bench.arithmetic import latency_summary
from bench.cluster import own_or
from bench.open_loop import PACE_S
from bench.report import add_common, count, machine_line, positive, table, write
from bench.throughput import WORKLOADS, measure
from bench.waiting import within
from raftlock.client.lean import LeanConnection, open_all
from raftlock.client.load import find_leader
from raftlock_wire.codec import array_header, pack, unpack
from raftlock_wire.limits import RENEW_ITEMS_MAX, TTL_MS_MAX, TTL_MS_MIN
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

HELP = "N leases renewed in batches, on a schedule"
FILLERS = 4
FILL_SLOTS = 1_024
FILL_TIMEOUT_S = 600.0
RENEWALS_PER_TTL = 3
KEEP_ALIVE_EVERY_S = 15.0
LATE_TIMEOUT_S = 60.0
_OK = int(Status.OK)
_NUMBER = b"(?:[\x00-\x7f]|\xcc.|\xcd.{2}|\xce.{4}|\xcf.{8})"
_ALL_RENEWED = re.compile(
    b"(?s)\x92%(n)b\x94(?P<id>%(n)b)%(ok)c\xc3\xdc(?P<count>..)"
    b"(?:(?P<item>\x95%(ok)c\xc0%(n)b%(n)b%(n)b)(?P=item)*+)++" % {b"n": _NUMBER, b"ok": _OK}
)
"""[leader, [id, OK, true, [[OK, nil, rev, ttl_ms, expires_in_ms], ...]]], of sixteen leases or more."""


class NotKept(Exception):
    """Renewals take longer than a ttl: no more leases than so many can be kept."""

    def __init__(self, leases: int) -> None:
        super().__init__(leases)
        self.leases = leases


class Filler(LeanConnection):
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
        """The encoding of each batch that was sent, by its first grant."""
        self.renewing: dict[int, float] = {}
        self.renewed = array("d")
        self.items_ok = 0
        self.batched = 0
        """How many of the grants are renewed, or soon will be."""

    def count_anew(self) -> None:
        """Forget what was measured so far."""
        self.renewed, self.items_ok = array("d"), 0
        self.statuses.clear()

    def lost(self) -> None:
        """Fail the fill; count the loss."""
        self.statuses["connection lost"] += 1
        if not self.filled.done():
            self.filled.set_exception(ConnectionResetError("lost while acquiring"))

    def fill(self, *, ttl_ms: int = 0, ends_at: float | None = None) -> None:
        """Begin to acquire: each for `ttl_ms`, or so that it ends at a time of the loop's clock."""
        self._ttl_ms, self._ends_at = ttl_ms, ends_at
        self._acquire(range(min(FILL_SLOTS, self._total)))

    def _acquire(self, slots: Iterator[int] | range | list[int]) -> None:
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
        """Renew a batch of the grants, under a request id of its own."""
        self.renewing[number] = intended
        if first not in self._batches:
            self._batches[first] = pack(self.grants[first : first + size])
        head = array_header(1) + array_header(3) + pack(int(Op.RENEW)) + pack(FILL_SLOTS + number)
        self.send_encoded(head + self._batches[first])

    def reorder(self, first: int, size: int) -> None:
        """Let the first lease of a batch be its last: the next request is none that the leader has seen."""
        batch = self.grants[first : first + size]
        self.grants[first : first + size] = [*batch[1:], batch[0]]
        self._batches.pop(first, None)

    def messages_of(self, payload: bytearray) -> Sequence[tuple[Any, ...]]:
        """Count an answer that says OK of each lease as it lies: to make objects of them costs more than the servers' work."""
        found = _ALL_RENEWED.fullmatch(payload)
        if found is None:
            return super().messages_of(payload)
        self.items_ok += int.from_bytes(found["count"], "big")
        return [(unpack(found["id"]), _OK, True, ())]

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        """Keep grants and acquire more; check renewals item by item."""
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


async def filled(
    endpoint: str,
    leases: int,
    *,
    ttl_ms: int = 0,
    ends_at: float | None = None,
    remember: bool = True,
    meanwhile: Callable[[list[Filler]], Coroutine[Any, Any, None]] | None = None,
) -> tuple[list[Filler], float]:
    """Acquire leases over a few connections. Return those and the seconds that it took. Raise what `meanwhile` raises."""
    run = os.urandom(4).hex()
    connections = min(FILLERS, leases)
    parts = [leases // connections + (n < leases % connections) for n in range(connections)]
    fillers = await open_all(
        endpoint, lambda n: Filler(n, parts[n], run, remember=remember), connections
    )
    began = time.perf_counter()
    beside = asyncio.create_task(meanwhile(fillers)) if meanwhile is not None else None
    try:
        for filler in fillers:
            filler.fill(ttl_ms=ttl_ms, ends_at=ends_at)
        all_filled = asyncio.gather(*(filler.filled for filler in fillers))
        async with within(FILL_TIMEOUT_S, "all leases to be granted"):
            tasks: list[asyncio.Future[Any]] = [all_filled, *([beside] if beside else [])]
            ended, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for one in ended:
            one.result()
    except BaseException:
        for filler in fillers:
            filler.close()
        raise
    finally:
        if beside is not None:
            beside.cancel()
    return fillers, time.perf_counter() - began


class Renewals:
    """Renews every lease three times a ttl, from its acquire on, in batches that each have their time."""

    def __init__(self, *, batch: int, ttl_s: float, changing: bool = False) -> None:
        """`changing`: no request is like the one before it for the same leases."""
        self._changing = changing
        self._batch = batch
        self._every_s = ttl_s / RENEWALS_PER_TTL
        self._due: deque[tuple[float, Filler, int]] = deque()
        """In order: what is new is due after all that was renewed before."""
        self._keep_alive_at = time.perf_counter() + KEEP_ALIVE_EVERY_S
        self.sent = 0
        self.late_max = 0.0
        self._paused = False

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Renew nothing meanwhile, and do not make up for it: all times are put off by as much."""
        began, self._paused = time.perf_counter(), True
        try:
            yield
        finally:
            took, self._paused = time.perf_counter() - began, False
            self._due = deque((at + took, filler, first) for at, filler, first in self._due)

    def spread(self) -> None:
        """Give the batches times at even distances: so far they have those at which their leases were acquired."""
        now, each = time.perf_counter(), self._every_s / max(1, len(self._due))
        self._due = deque(
            (now + position * each, filler, first)
            for position, (_, filler, first) in enumerate(self._due)
        )

    async def go_on(self, fillers: list[Filler], seconds: float = math.inf) -> None:
        """Renew what is due, also of what is still being acquired. Raise NotKept if that takes too long."""
        until = time.perf_counter() + seconds
        while (now := time.perf_counter()) < until:
            for filler in fillers:
                while filler.batched + self._batch <= len(filler.grants) or (
                    filler.filled.done() and filler.batched < len(filler.grants)
                ):
                    self._due.append((now + self._every_s, filler, filler.batched))
                    filler.batched += self._batch
            while self._due and self._due[0][0] <= now and not self._paused:
                intended, filler, first = self._due.popleft()
                self._due.append((intended + self._every_s, filler, first))
                self.sent += 1
                self.late_max = max(self.late_max, now - intended)
                if self._changing:
                    filler.reorder(first, self._batch)
                filler.renew(self.sent, first, self._batch, intended)
            oldest = min(
                (next(iter(f.renewing.values())) for f in fillers if f.renewing), default=now
            )
            if now - oldest > self._every_s * RENEWALS_PER_TTL:
                raise NotKept(sum(len(filler.grants) for filler in fillers))
            if now >= self._keep_alive_at:
                self._keep_alive_at = now + KEEP_ALIVE_EVERY_S
                for filler in fillers:
                    filler.keep_alive()
            await asyncio.sleep(PACE_S)


async def renew(endpoints: list[str], options: argparse.Namespace) -> dict[str, Any]:
    """Fill and renew; measure for `seconds` once all leases are there."""
    renewals = Renewals(batch=options.batch, ttl_s=options.ttl, changing=options.changing)
    leader = await find_leader(endpoints)
    fillers, fill_s = await filled(
        leader, options.leases, ttl_ms=round(options.ttl * 1_000), meanwhile=renewals.go_on
    )
    try:
        for filler in fillers:
            filler.count_anew()
        renewals.spread()
        sent_before, renewals.late_max = renewals.sent, 0.0
        _, beside = await asyncio.gather(
            renewals.go_on(fillers, options.seconds), _beside(leader, options)
        )
        until = time.perf_counter() + LATE_TIMEOUT_S
        while any(filler.renewing for filler in fillers) and time.perf_counter() < until:  # noqa: ASYNC110 - answers of many connections, with a limit
            await asyncio.sleep(0.01)
    finally:
        for filler in fillers:
            filler.close()
    statuses: Counter[str] = sum((filler.statuses for filler in fillers), Counter())
    if beside is not None:
        wrong = +Counter(beside["errors"] | {"wrong token": beside["token_errors"]})
        statuses.update({f"beside: {name}": number for name, number in wrong.items()})
    unanswered = sum(len(filler.renewing) for filler in fillers)
    return {
        "leases": options.leases,
        "batch": options.batch,
        "ttl_s": options.ttl,
        "changing": options.changing,
        "fill_per_second": round(options.leases / fill_s),
        "batches": renewals.sent - sent_before,
        "renewals_per_second": round(sum(f.items_ok for f in fillers) / options.seconds),
        **latency_summary(latency for filler in fillers for latency in filler.renewed),
        "sent_late_max_ms": round(renewals.late_max * 1e3, 3),
        "beside": beside,
        "errors": dict(statuses) | ({"unanswered": unanswered} if unanswered else {}),
    }


async def _beside(leader: str, options: argparse.Namespace) -> dict[str, Any] | None:
    """Run the workload that was asked for beside the renewals, if any."""
    if options.beside is None:
        return None
    connections, depth = WORKLOADS[options.beside]
    return await measure(leader, connections=connections, depth=depth, seconds=options.seconds)


def run(options: argparse.Namespace) -> int:
    """Measure, print a table, write JSON. Return 1 if a lease was lost, or something was refused.

    Where so many leases cannot be kept, it says with how many that showed.
    """
    with own_or(options.endpoints) as endpoints:
        try:
            result = uvloop.run(renew(endpoints, options))
        except NotKept as error:
            print(f"of {options.leases:,} leases of {options.ttl:g} s, {error.leases:,} were more than can be renewed in time; {machine_line()}")  # fmt: skip
            write(options, {"leases": options.leases, "not_kept": error.leases})
            return 0
    row = [result[key] for key in ("leases", "batch", "fill_per_second", "renewals_per_second", "p50_ms", "p99_ms", "max_ms", "sent_late_max_ms", "errors")]  # fmt: skip
    print(table(("leases", "batch", "filled/s", "renewals/s", "p50 ms", "p99 ms", "max ms", "sent late ms", "errors"), [row]))  # fmt: skip
    print(f"every lease of {options.ttl:g} s three times a ttl, for {options.seconds:g} s; latency is a batch's, from its intended time; {machine_line()}")  # fmt: skip
    if beside := result["beside"]:
        print(f"beside them, {options.beside}: {beside['operations_per_second']:,} op/s, p50 {beside['p50_ms']:.1f} ms, p99 {beside['p99_ms']:.1f} ms")  # fmt: skip
    write(options, result)
    return 1 if result["errors"] else 0


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    parser.add_argument("--leases", type=count, default=100_000, help="default: 100000")
    parser.add_argument(
        "--batch",
        type=int,
        choices=range(1, RENEW_ITEMS_MAX + 1),
        metavar=f"1..{RENEW_ITEMS_MAX}",
        default=RENEW_ITEMS_MAX,
        help=f"leases a request (default: {RENEW_ITEMS_MAX})",
    )
    parser.add_argument(
        "--ttl", type=positive, default=10.0, help="of each lease, in seconds (default: 10)"
    )
    parser.add_argument(
        "--changing",
        action="store_true",
        help="no request is the same as before, as for a holder whose leases come and go",
    )
    parser.add_argument(
        "--beside", choices=WORKLOADS, help="a workload of `throughput` that runs meanwhile"
    )
    add_common(parser, seconds=10.0)
