"""A closed-loop load of acquires and releases, cheap enough not to be the bottleneck."""

import asyncio
import os
import ssl
import time
from array import array
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any, NamedTuple

from raftlock.client.errors import Unavailable
from raftlock.client.net.connection import fetch_status
from raftlock.loadgen.connection import (
    OPENING_TIMEOUT_S,
    LeanConnection,
    open_all,
    sleep_and_keep_alive,
)
from raftlock_wire.messages import Event, Op
from raftlock_wire.shards import shard_of
from raftlock_wire.status import Status

_ACQUIRE, _RELEASE = int(Op.ACQUIRE), int(Op.RELEASE)
_OK = int(Status.OK)
LEASE_TTL_MS = 10_000


class Terms(NamedTuple):
    """The last fields of each acquire. A `ttl_ms` of 0 ties the lock to the session."""

    ttl_ms: int = LEASE_TTL_MS
    wait_ms: int = 0
    metadata: dict[str, str] | None = None


OWN_LEASE = Terms()
STEM = "bench:"


def stem_on(shard: int, shard_count: int) -> str:
    """Return a prefix whose names all belong to one shard, so that the load computes no hash."""
    if shard_count == 1:
        return STEM
    stems = (f"{STEM}{{{key}}}:" for key in count())
    return next(stem for stem in stems if shard_of(stem, shard_count) == shard)


@dataclass(slots=True)
class Tally:
    """A load's results. Latencies are in seconds, in an array because there are millions."""

    operations: int = 0
    latencies: array[float] = field(default_factory=lambda: array("d"))
    statuses: dict[str, int] = field(default_factory=dict)
    """Counts of events and of responses other than OK, by name."""
    token_errors: int = 0
    """The number of tokens that were not larger than the previous one in their slot."""

    def percentiles_ms(self, *shares: float) -> list[float]:
        """Return the latency in milliseconds at each quantile (0 to 1), or 0 without samples."""
        values = sorted(self.latencies)
        last = len(values) - 1
        return [
            round(values[min(last, int(len(values) * share))] * 1_000, 3) if values else 0.0
            for share in shares
        ]


class LoadConnection(LeanConnection):
    """A connection with `depth` slots, each of which alternately acquires and releases.

    A slot reuses its resource name. With `new_names`, every acquire uses a new one, as locks on
    orders or jobs do.
    """

    def __init__(
        self,
        number: int,
        depth: int,
        tally: Tally,
        *,
        new_names: bool = False,
        terms: Terms = OWN_LEASE,
        stem: str = STEM,
    ) -> None:
        super().__init__()
        self._terms = terms
        self._new_names = new_names
        self._depth = depth
        self._tally = tally
        self._n = 0
        self._running = False
        self._open_requests = 0
        self.idle = asyncio.Event()
        # A slot's request ID is its number plus 1. Names are unique to this run, so that leases
        # left by an earlier run cannot block it.
        run = os.urandom(3).hex()
        self._first_names = [f"{stem}{run}:{number}:{slot}" for slot in range(depth)]
        self._names = self._first_names.copy()
        self._tokens = [0] * depth
        self._ns = [0] * depth
        self._last_tokens = [0] * depth
        self._sent_at = [0.0] * depth

    def lost(self) -> None:
        """Count the lost connection, and stop waiting for its responses."""
        self._tally.statuses["connection lost"] = self._tally.statuses.get("connection lost", 0) + 1
        self._running = False
        self.idle.set()

    # The load

    def start(self) -> None:
        """Send every slot's first acquire."""
        self._running = True
        self._n = 1
        self._sent_at = [time.perf_counter()] * self._depth
        self._open_requests = self._depth
        self.send([self._acquire(slot) for slot in range(self._depth)])

    def stop(self) -> None:
        """Stop sending. `idle` is set once every request is answered."""
        self._running = False
        if not self._open_requests:
            self.idle.set()

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        """Send each answered slot's next request, all in one frame."""
        now = time.perf_counter()
        tally, tokens, sent_at = self._tally, self._tokens, self._sent_at
        names, session, ns = self._names, self.session, self._ns
        ttl_ms, wait_ms, metadata = self._terms
        self._n = n = self._n + 1
        frame: list[Any] = []
        send, running = frame.append, self._running
        latency = tally.latencies.append
        suffix = f":{n}" if self._new_names else None
        for message in messages:
            slot = message[0] - 1
            if slot < 0 or message[1] != _OK:
                if not self._count_unusual(slot, message):
                    continue
            else:
                tally.operations += 1
                latency(now - sent_at[slot])
            if tokens[slot] or message[1] != _OK:
                tokens[slot] = 0
            else:
                token = message[4]
                tally.token_errors += token <= self._last_tokens[slot]
                tokens[slot] = self._last_tokens[slot] = token
                if running:
                    sent_at[slot] = now
                    send((_RELEASE, slot + 1, names[slot], token))
                    continue
            if running:
                sent_at[slot] = now
                ns[slot] = n
                if suffix:
                    names[slot] = self._first_names[slot] + suffix
                # `_acquire`, inlined: a function call is a significant part of this loop's cost.
                send(
                    (
                        _ACQUIRE, slot + 1, session, slot, n, names[slot], "bench", ttl_ms, wait_ms, metadata,
                    )
                )  # fmt: skip
            else:
                self._open_requests -= 1
        if frame:
            self.send(frame)
        elif not running and self._open_requests <= 0:
            self.idle.set()

    def _acquire(self, slot: int) -> tuple[Any, ...]:
        self._ns[slot] = self._ns[slot] or self._n
        key = (self.session, slot, self._ns[slot])
        return (_ACQUIRE, slot + 1, *key, self._names[slot], "bench", *self._terms)

    def _count_unusual(self, slot: int, message: tuple[Any, ...]) -> bool:
        """Count an event or a response other than OK. Return whether the operation is over."""
        if self._tokens[slot] and self.released_before(message):
            return True
        name = (Status(message[1]) if slot >= 0 else Event(message[1])).name
        self._tally.statuses[name] = self._tally.statuses.get(name, 0) + 1
        if slot < 0 or message[2]:
            return slot >= 0
        if self._tokens[slot]:
            self.repeat((_RELEASE, slot + 1, self._names[slot], self._tokens[slot]))
        else:
            self.repeat(self._acquire(slot))
        return False


async def find_leader(
    endpoints: list[str],
    *,
    timeout: float = OPENING_TIMEOUT_S,  # noqa: ASYNC109 - spans many attempts
    tls: ssl.SSLContext | None = None,
) -> str:
    """Poll the endpoints, and return the one that reports being a healthy leader."""
    deadline = time.monotonic() + timeout
    while time.monotonic() < deadline:
        for endpoint in endpoints:
            try:
                status = await fetch_status(endpoint, tls=tls)
            except OSError, TimeoutError, Unavailable:
                continue
            if status.role == "leader" and status.healthy:
                return endpoint
        await asyncio.sleep(0.1)
    raise Unavailable(f"no leader at {', '.join(endpoints)} within {timeout:g} s")


async def run_load(
    leaders: str | Sequence[str],
    *,
    connections: int,
    depth: int,
    seconds: float,
    warmup: float,
    new_names: bool = False,
    terms: Terms = OWN_LEASE,
    tls: ssl.SSLContext | None = None,
    access_key: str | None = None,
    meter: AbstractContextManager[None] | None = None,
) -> tuple[Tally, float]:
    """Keep `connections * depth` operations in flight on each shard. Return the tally and the seconds measured.

    `leaders` is the address of a cluster's leader, or those of all shards' leaders in order.
    `meter` is entered only for the measured period, without setup, warm-up and teardown.
    """
    tally = Tally()
    make = partial(LoadConnection, depth=depth, tally=tally, new_names=new_names, terms=terms)
    leaders = [leaders] if isinstance(leaders, str) else leaders
    opened: list[LoadConnection] = []
    try:
        for shard, leader in enumerate(leaders):
            on_shard = partial(make, stem=stem_on(shard, len(leaders)))
            opened += await open_all(leader, on_shard, connections, tls, access_key)
        for protocol in opened:
            protocol.start()
        await asyncio.sleep(warmup)
        tally.operations, tally.latencies = 0, array("d")
        began = time.perf_counter()
        with meter or nullcontext():
            await sleep_and_keep_alive(opened, seconds)
        took = time.perf_counter() - began
        counted = Tally(
            tally.operations, tally.latencies[:], dict(tally.statuses), tally.token_errors
        )
        for protocol in opened:
            protocol.stop()
        async with asyncio.timeout(10):
            await asyncio.gather(*(protocol.idle.wait() for protocol in opened))
    finally:
        for protocol in opened:
            protocol.close()
    return counted, took
