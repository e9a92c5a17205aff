"""Many raftlock clients that each queue for the same lock, get it, release and repeat."""

import os
import time
from collections import Counter
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from typing import Any

from bench.stats.summaries import Served, jain, latency_summary, overtaken
from raftlock.loadgen.connection import LeanConnection, open_all, sleep_and_keep_alive
from raftlock.loadgen.load import LEASE_TTL_MS, find_leader
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status

CLIENTS = 64
WAIT_MS = 60_000
_ACQUIRE_ID, _RENEW_ID, _RELEASE_ID = 1, 2, 3


@dataclass(slots=True)
class Contest:
    """Observations shared by all clients."""

    running: bool = True
    served: list[Served] = field(default_factory=list)
    waits: list[float] = field(default_factory=list)
    statuses: Counter[str] = field(default_factory=Counter)
    token: int = 0
    token_errors: int = 0


class Contender(LeanConnection):
    """A client that always wants the lock."""

    def __init__(self, resource: str, contest: Contest) -> None:
        super().__init__()
        self._resource = resource
        self._contest = contest
        self._n = 0
        self._sent_at = self._queued_at = 0.0
        self._token = 0
        self.grants = 0

    def lost(self) -> None:
        self._contest.statuses["connection lost"] += 1

    def acquire(self) -> None:
        """Join the queue."""
        self._n += 1
        self._token = 0
        self._sent_at = time.perf_counter()
        self._queued_at = 0.0
        self.send([self._acquire()])

    def _acquire(self) -> tuple[Any, ...]:
        key = (self.session, 0, self._n)
        return (int(Op.ACQUIRE), _ACQUIRE_ID, *key, self._resource, "bench", LEASE_TTL_MS, WAIT_MS, None)  # fmt: skip

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        for message in messages:
            if message[0] == 0:
                self._event(message)
            elif message[0] == _ACQUIRE_ID:
                self._acquired(message)
            elif message[0] == _RENEW_ID:
                self._accepted(message)
            elif message[1] == Status.OK or self.released_before(message):
                if self._contest.running:
                    self.acquire()
            else:
                self._count_and_retry(
                    message, (int(Op.RELEASE), _RELEASE_ID, self._resource, self._token)
                )

    def _event(self, message: tuple[Any, ...]) -> None:
        if message[1] == Event.OFFERED and message[5] == self._n:
            # After a short wait it is `held`, and needs no renewal (L10).
            (self._held if message[9:10] == (True,) else self._offered)(message[7])
        elif message[1] == Event.ROUTES_LOST:
            # Events may have been missed. Repeating the acquire returns its current state (R6).
            self._contest.statuses["ROUTES_LOST"] += 1
            if not self._token:
                self.repeat(self._acquire())

    def _acquired(self, message: tuple[Any, ...]) -> None:
        status = message[1]
        if status == Status.QUEUED:
            self._queued_at = self._queued_at or time.perf_counter()
        elif status == Status.OFFERED:
            self._offered(message[4])
        elif status == Status.OK:
            self._held(message[4])
        else:
            self._count_and_retry(message, self._acquire())

    def _held(self, token: int) -> None:
        if not self._token:
            self._token = token
            self._granted()

    def _offered(self, token: int) -> None:
        """Accept an offer only once: both the event and a repeated acquire may deliver it."""
        if self._token != token:
            self._token = token
            self.send([(int(Op.RENEW), _RENEW_ID, [(self._resource, token)])])

    def _accepted(self, message: tuple[Any, ...]) -> None:
        item = message[3] if message[1] == Status.OK else ()
        if item and item[0][0] == Status.OK:
            self._granted()
        elif item and item[0][0] == Status.NOT_HELD:
            self._contest.statuses["offer passed on"] += 1
            if self._contest.running:
                self.acquire()
        else:
            self._count_and_retry(
                message, (int(Op.RENEW), _RENEW_ID, [(self._resource, self._token)])
            )

    def _granted(self) -> None:
        now = time.perf_counter()
        contest = self._contest
        contest.token_errors += self._token <= contest.token
        contest.token = self._token
        contest.waits.append(now - self._sent_at)
        # An immediate grant was never queued, so it cannot have been overtaken.
        contest.served.append(Served(self._token, self._sent_at, self._queued_at or now))
        self.grants += 1
        self.send([(int(Op.RELEASE), _RELEASE_ID, self._resource, self._token)])

    def _count_and_retry(self, message: tuple[Any, ...], request: tuple[Any, ...]) -> None:
        self._contest.statuses[Status(message[1]).name] += 1
        if not message[2]:
            self.repeat(request)


async def measure(
    endpoints: list[str],
    *,
    clients: int,
    seconds: float,
    meter: AbstractContextManager[None] | None = None,
) -> dict[str, Any]:
    """Let the clients contend for one lock on the leader, inside `meter`."""
    contest = Contest()
    resource = f"contended:{os.urandom(4).hex()}"
    contenders = await open_all(
        await find_leader(endpoints), lambda _: Contender(resource, contest), clients
    )
    try:
        began = time.perf_counter()
        with meter or nullcontext():
            for contender in contenders:
                contender.acquire()
            await sleep_and_keep_alive(contenders, seconds)
        took = time.perf_counter() - began
        contest.running = False
    finally:
        for contender in contenders:
            contender.close()
    shares = [contender.grants for contender in contenders]
    return {
        "clients": clients,
        "handovers": len(contest.served),
        "handovers_per_second": round(len(contest.served) / took, 1),
        "wait": latency_summary(contest.waits),
        "grants_min": min(shares),
        "grants_max": max(shares),
        "jain": round(jain(shares), 6),
        "overtaken": overtaken(contest.served),
        "token_errors": contest.token_errors,
        "errors": dict(contest.statuses),
    }
