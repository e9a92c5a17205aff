"""A simulated HTTP client. It acquires, renews and releases through any gateway, hangs up, and repeats and cancels keys."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any

from raftlock.client.core.handles import Claims, Handle, HandleState
from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster import batches, grants
from raftlock.gateways.core.acquire import Lease, Terms
from raftlock.gateways.core.errors import Contended, NotServed, Refused
from raftlock_wire.requests import Claim, Release
from raftlock_wire.status import Status
from tests.verification.checks.history import Op
from tests.verification.checks.monitor import Monitor
from tests.verification.sim.world.gateway import FAILURES, SimGateway, Worker
from tests.verification.sim.world.process import PRINCIPALS
from tests.verification.sim.world.world import World

TTLS_MS = (300, 1_000, 1_000, 2_000, 3_000)
HANG_UP_CHANCE = 0.25
CANCEL_CHANCE = 0.3
PATIENCE_S = (0.001, 0.005, 0.05, 0.7)
"""The ranges of the time after which a caller hangs up or repeats its key."""
REQUESTS_PER_KEY_MAX = 4
FORGOTTEN_S = 4.6
"""Longer than a key is remembered, with the bounds of a run."""


class HttpCaller:
    """Holds one lock at a time, until the deadline that a gateway has reported. Its clock is the true one."""

    def __init__(
        self,
        world: World,
        gateways: Sequence[SimGateway],
        monitor: Monitor,
        number: int,
        draw_claims: Callable[[], Claims],
    ) -> None:
        self._world = world
        self._gateways = gateways
        self._monitor = monitor
        self._checks = monitor.callers
        self.number = number
        self._draw_claims = draw_claims
        self._principal = PRINCIPALS[number % len(PRINCIPALS)]
        self._rng = world.stream(f"caller {number}")
        self._serials = count(1)
        self.handles: list[Handle] = []
        self.stopping = False

    def relies_us(self, handle: Handle) -> int:
        """Return for how much longer this caller relies on a lock."""
        return handle.own_deadline_us - self._world.now_us

    def believes(self, handle: Handle) -> bool:
        """Return whether this caller still relies on a lock."""
        return handle.state is HandleState.HELD and self.relies_us(handle) > 0

    async def run(self) -> None:
        """Take one lock after another, until `stopping`."""
        rng = self._rng
        while True:
            await asyncio.sleep(rng.uniform(0.01, 0.8))
            if self.stopping:
                return
            owner, wait_ms = f"h{self.number}/{next(self._serials)}", rng.choice((0, 0, 500, 3_000))
            terms = Terms(self._draw_claims(), owner, rng.choice(TTLS_MS), wait_ms, None)
            called_us, is_keyed = self._world.now_us, rng.random() < 0.5
            self._checks.asks(owner, self._principal, is_keyed=is_keyed)
            if lease := await (self._acquire_keyed if is_keyed else self._acquire_unkeyed)(terms):
                await self._hold(lease, terms, called_us)

    def _note(self, text: str) -> None:
        self._world.note(f"h{self.number} {text}")

    def _connect(self) -> tuple[SimGateway, Caller]:
        """Choose a gateway, and an address that no other call has."""
        address = f"h{self.number}:{next(self._serials)}"
        return self._rng.choice(self._gateways), Caller(self._principal, address)

    def _patience_s(self) -> float:
        return self._rng.uniform(0, self._rng.choice(PATIENCE_S))

    # Acquiring

    async def _acquire_unkeyed(self, terms: Terms) -> Lease | None:
        patience_s = self._patience_s() if self._rng.random() < HANG_UP_CHANCE else None
        with suppress(TimeoutError, *FAILURES):
            return await asyncio.wait_for(self._request(terms, None), patience_s)
        return None

    async def _acquire_keyed(self, terms: Terms) -> Lease | None:
        """Repeat the key after a failure, or after a while. The earlier request may go on or be hung up."""
        rng, requests, lease = self._rng, [], None
        if rng.random() < CANCEL_CHANCE:
            await self._acquire_and_cancel(terms)
            return None
        for _ in range(rng.randint(1, REQUESTS_PER_KEY_MAX)):
            requests.append(request := self._request(terms, key=terms.owner))
            await asyncio.wait([request], timeout=rng.choice((None, self._patience_s())))
            if request.done() and not request.exception():
                # Otherwise the response is lost on its way.
                if rng.random() < 0.7:
                    lease = request.result()
                    break
                is_forgotten = rng.random() < 0.15
                await asyncio.sleep(FORGOTTEN_S if is_forgotten else self._patience_s())
            elif request.done() and isinstance(request.exception(), Contended):
                break
            elif rng.random() < 0.5:
                request.cancel()
        if lease is None and not requests[-1].cancelled() and rng.random() > HANG_UP_CHANCE:
            with suppress(*FAILURES):
                lease = await requests[-1]
        for request in requests:
            request.cancel()
        return lease

    async def _acquire_and_cancel(self, terms: Terms) -> None:
        """Send requests and cancels of one key in any order. They overlap, and no grant is used (R3)."""
        rng, calls = self._rng, []
        sends: list[Callable[[], asyncio.Future[Any]]]
        sends = [partial(self._request, terms, terms.owner), partial(self._cancel, terms)]
        for send in sends[:: rng.choice((1, 1, -1))] + rng.choices(sends, k=rng.randrange(3)):
            calls.append(send())
            await asyncio.sleep(self._patience_s())
        await asyncio.wait(calls, timeout=1)
        for call in calls:
            call.cancel()

    def _cancel(self, terms: Terms) -> asyncio.Future[None]:
        gateway, caller = self._connect()
        self._note(f"asks c{gateway.number} to cancel {terms.owner} from {caller.address}")

        async def cancel(worker: Worker) -> None:
            await worker.shard.cancel(terms, caller, terms.owner)
            self._checks.cancelled(terms.owner)

        return gateway.call(cancel)

    def _request(self, terms: Terms, key: str | None) -> asyncio.Future[Lease]:
        gateway, caller = self._connect()
        self._note(f"asks c{gateway.number} for {terms} with key {key} from {caller.address}")
        self._checks.sends(terms.owner, caller.address)
        return gateway.call(partial(self._serve_acquire, gateway, terms, caller, key))

    async def _serve_acquire(
        self, gateway: SimGateway, terms: Terms, caller: Caller, key: str | None, worker: Worker
    ) -> Lease:
        """Acquire, in the gateway's process, and check what that has decided."""
        owner, checks = terms.owner, self._checks
        try:
            with checks.serving(owner):
                lease = await worker.shard.acquire(terms, caller, key)
        except (Refused, NotServed, asyncio.CancelledError) as error:
            gateway.note(f"ends {owner} from {caller.address}: {error!r}")
            self._monitor.outcomes[f"HTTP {type(error).__name__}"] += 1
            if key is not None:
                # Other refusals concern only this request.
                if isinstance(error, Contended):
                    checks.holds_nothing(owner, "honest outcome")
            elif isinstance(error, Refused) or (isinstance(error, NotServed) and not error.unknown):
                checks.holds_nothing(owner, "honest outcome")
            elif not worker.when_withdrawn(owner, partial(checks.withdrawn, owner)):
                checks.left_late(owner)
            raise
        return self._in_true_time(gateway, lease)

    def _in_true_time(self, gateway: SimGateway, lease: Lease) -> Lease:
        assert lease.deadline_us is not None
        left_us = gateway.real_us_until(lease.deadline_us)
        return lease._replace(deadline_us=self._world.now_us + left_us)

    # Holding

    async def _hold(self, lease: Lease, terms: Terms, called_us: int) -> None:
        """Renew a lock a few times, and then release it or let it expire."""
        resource, token, deadline_us, ttl_ms = lease
        handle = Handle(resource, token, terms.owner, ttl_ms * 1_000, 0, 0, deadline_us or 0)
        if not self.believes(handle):
            return
        self._note(f"holds {resource} {token} for {self.relies_us(handle)} us")
        self.handles, rng = [handle], self._rng
        self._record("acquire", handle, called_us, "OK")
        self._monitor.holds(self, handle, [Claim(*claim) for claim in terms.claims])
        self._monitor.counts_on(self)
        while True:
            await asyncio.sleep(rng.uniform(0, min(0.5, self.relies_us(handle) / 1e6)))
            if self.stopping or not self.believes(handle) or rng.random() < 0.6:
                break
            with suppress(TimeoutError, *FAILURES):
                await asyncio.wait_for(self._renew(handle), self.relies_us(handle) / 1e6)
        if self.believes(handle) and rng.random() < 0.85:
            handle.state, called_us = HandleState.RELEASED, self._world.now_us
            self._record("release", handle, called_us, "")
            with suppress(TimeoutError, *FAILURES):
                await asyncio.wait_for(self._release(handle), rng.choice((1, self._patience_s())))
        else:
            until_us = min(handle.own_deadline_us, self._world.now_us)
            self._monitor.history.add(
                Op(self.number, "lost", resource, token, until_us, until_us, "")
            )

    async def _renew(self, handle: Handle) -> None:
        gateway, caller = self._connect()
        grant = Release(0, handle.resource, handle.token)
        ttl_ms = self._rng.choice((None, None, self._rng.choice(TTLS_MS)))

        async def renew(worker: Worker) -> Lease:
            lease = await grants.renew(worker.shard, grant, caller, ttl_ms)
            return self._in_true_time(gateway, lease)

        async def renew_among_others(worker: Worker) -> Lease:
            wanted = [(handle.resource, handle.token), (f"{handle.resource}?", handle.token)]
            outcome, _ = await batches.renew(lambda _: worker.shard, wanted, caller)
            if not isinstance(outcome, Lease):
                raise outcome
            return self._in_true_time(gateway, outcome)

        is_batch = ttl_ms is None and self._rng.random() < 0.5
        lease = await gateway.call(renew_among_others if is_batch else renew)
        if self.believes(handle):
            handle.own_deadline_us = max(handle.own_deadline_us, lease.deadline_us or 0)
            self._monitor.counts_on(self)

    async def _release(self, handle: Handle) -> None:
        self._note(f"releases {handle.resource} {handle.token}")
        (gateway, caller), called_us = self._connect(), self._world.now_us
        release = Release(0, handle.resource, handle.token)
        answer = await gateway.call(lambda worker: grants.release(worker.shard, release, caller))
        if answer.status == Status.OK:
            self._record("release", handle, called_us, "OK")

    def _record(self, kind: str, handle: Handle, called_us: int, result: str) -> None:
        times_us = called_us, self._world.now_us
        self._monitor.history.add(
            Op(self.number, kind, handle.resource, handle.token, *times_us, result)
        )
