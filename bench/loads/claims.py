"""Batches of acquires of any kind, waiting readers and idle watches, on the wire protocol."""

import asyncio
import contextlib
import itertools
import time
from collections.abc import AsyncIterator, Sequence
from typing import Any

from bench.harness.timeouts import within
from bench.report.results import BenchError
from raftlock.loadgen.connection import SESSION_TTL_MS, LeanConnection, open_all
from raftlock_wire.limits import CLAIM_LIMIT_MAX
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status

type Claims = Sequence[tuple[str, int, int]]
"""The (resource, weight, limit) of each name in one acquire."""
type Message = tuple[Any, ...]

EXCLUSIVE, SHARED, SEMAPHORE = (1, 1), (1, 0), (1, CLAIM_LIMIT_MAX)
BATCH = 1_000
"""Requests in one frame, and waiters or watches on one connection."""
TTL_MS, WAIT_MS = 3_600_000, 60_000
ANSWER_TIMEOUT_S = 30.0
OWNER = "bench"


class Batches(LeanConnection):
    """A connection that sends a batch of requests and waits for all their answers."""

    def __init__(self) -> None:
        super().__init__()
        self._ids = itertools.count(1)
        self._numbers = itertools.count(1)
        self._asked: dict[int, Message] = {}
        self._answers: dict[int, Message] = {}
        self._offers: list[int] = []
        self._held = 0
        """How many short waits have ended in grants that `take_up` has not counted yet."""
        self._woken = asyncio.Event()
        self._kept_alive = time.monotonic()
        self._is_lost = False
        self.watches_ended = 0

    def answered(self, messages: list[Message]) -> None:
        for message in messages:
            if not message[0]:
                self._event(message)
            elif message[2] or message[1] == Status.QUEUED:
                self._asked.pop(message[0], None)
                self._answers[message[0]] = message
            else:
                self.repeat(self._asked[message[0]])
        self._woken.set()

    def _event(self, event: Message) -> None:
        if event[1] == Event.OFFERED and any(event[9:10]):
            self._held += 1
        elif event[1] == Event.OFFERED:
            self._offers.append(event[7])
        elif event[1] == Event.WATCH_ENDED:
            self.watches_ended += 1

    def lost(self) -> None:
        self._is_lost = True
        self._woken.set()

    async def _news(self) -> None:
        if self._is_lost:
            raise BenchError("a node closed its connection")
        self._woken.clear()
        await self._woken.wait()

    async def ask(self, requests: Sequence[Message], expected: Status = Status.OK) -> list[Message]:
        """Send requests that lack their IDs. Raise BenchError unless all get the expected status."""
        if time.monotonic() - self._kept_alive > SESSION_TTL_MS / 3_000:
            self._kept_alive = time.monotonic()
            self.keep_alive()
        frame = [(int(code), next(self._ids), *fields) for code, *fields in requests]
        self._asked = {request[1]: request for request in frame}
        self.send(frame)
        async with within(ANSWER_TIMEOUT_S, f"the answers to {requests[0][0].name}"):
            while self._asked:
                await self._news()
        answers = [self._answers.pop(request[1]) for request in frame]
        for answer in answers:
            if answer[1] != expected and not self.released_before(answer):
                got = f"{Status(answer[1]).name} {answer[3:]}"
                raise BenchError(f"{requests[0][0].name} got {got}, not {expected.name}")
        return answers

    def _acquires(self, batch: Sequence[Claims], wait_ms: int) -> list[Message]:
        """Return the requests that a client would send: plain ACQUIRE for one exclusive name."""
        n, terms = next(self._numbers), (OWNER, TTL_MS, wait_ms, None)
        return [
            (Op.ACQUIRE, self.session, slot, n, claims[0][0], *terms)
            if len(claims) == 1 and claims[0][1:] == EXCLUSIVE
            else (Op.ACQUIRE_CLAIMS, self.session, slot, n, claims, *terms, ())
            for slot, claims in enumerate(batch)
        ]

    async def acquire(self, batch: Sequence[Claims]) -> list[tuple[str, int]]:
        """Acquire without waiting. Return a name and the token of each grant."""
        answers = await self.ask(self._acquires(batch, 0))
        return [(claims[0][0], answer[4]) for claims, answer in zip(batch, answers, strict=True)]

    async def release(self, grants: Sequence[tuple[str, int]]) -> None:
        await self.ask([(Op.RELEASE, *grant) for grant in grants])

    async def queue(self, batch: Sequence[Claims]) -> None:
        await self.ask(self._acquires(batch, WAIT_MS), Status.QUEUED)

    async def take_up(self, name: str, count: int) -> int:
        """Renew offers as they arrive, until `count` waits have ended. Return how many hold."""
        taken = 0
        while count > 0:
            while not (self._offers or self._held):
                await self._news()
            tokens, held, self._offers, self._held = self._offers, self._held, [], 0
            if tokens:
                (answer,) = await self.ask([(Op.RENEW, [(name, token) for token in tokens])])
                taken += sum(item[0] == Status.OK for item in answer[3])
            taken += held
            count -= held + len(tokens)
        return taken


@contextlib.asynccontextmanager
async def connected(endpoint: str, access_key: str | None = None) -> AsyncIterator[Batches]:
    (connection,) = await open_all(endpoint, lambda _: Batches(), 1, None, access_key)
    with contextlib.closing(connection):
        yield connection


@contextlib.asynccontextmanager
async def idle_watches(endpoints: Sequence[str], count: int) -> AsyncIterator[None]:
    """Keep watches of unused names and prefixes open, half of each, spread over the nodes."""
    async with contextlib.AsyncExitStack() as stack:
        connections = []
        batches = itertools.batched(range(1, count + 1), BATCH, strict=False)
        for endpoint, numbers in zip(itertools.cycle(endpoints), batches):
            connections.append(await stack.enter_async_context(connected(endpoint)))
            watches = [(Op.WATCH, n, n % 2 == 0, f"watched:{n}/", None) for n in numbers]
            await connections[-1].ask(watches)
        yield
        if ended := sum(connection.watches_ended for connection in connections):
            raise BenchError(f"the nodes closed {ended:,} watches during the measurement")
