"""HTTP loads that vary one kind of work at a time."""

import asyncio
import json
import random
from collections import Counter, deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from typing import Any, NamedTuple

from bench.http_load.callers import POST
from bench.http_load.pool import Pool, Response
from bench.http_load.tiers import HOST, SHARDS, Tiers
from bench.http_load.tokens import client_id
from raftlock.loadgen.load import stem_on
from raftlock.loadgen.paced import TICK_S, LoadFailed

CALLERS = 3_000
"""Those whose JWTs are cached. Later tokens are each used once."""
HOLDERS, CLUMP = 40, 50


class HttpTrial(NamedTuple):
    """Acquires and releases, or with `leases`, renewals of so many on alternate shards."""

    rate: float
    clump: int = 1
    """Requests that are sent at once."""
    leases: int = 0
    new_tokens: bool = False
    handshakes: bool = False


class HttpProbe:
    """Sends requests, and counts them in `work` by the names of `HttpWork`."""

    def __init__(self, tiers: Tiers, tokens: Sequence[bytes]) -> None:
        self._tokens, self._new = tokens, count()
        self.new_pool = partial(Pool, HOST, tiers.port, tiers.tls)
        self.pool, self.work = self.new_pool(), Counter[str]()
        self._held: deque[tuple[int, Any]] = deque()
        self._leases: dict[int, list[Any]] = {}
        self._failure = ""

    def _post(
        self, kind: str, caller: int, body: Any, then: Callable[[bytes], object] = len
    ) -> None:
        def answered(response: Response) -> None:
            if response.status != 200 or b'"outcome"' in response.body:
                self._failure = f"{kind} got {response.status}: {response.body[:200]!r}"
            else:
                then(response.body)

        text = json.dumps(body).encode()
        self.pool.send(POST % (kind.encode(), self._tokens[caller], len(text), text), answered)

    def _acquire(self, caller: int, stem: str, keep: Callable[[Any], None]) -> None:
        name = {"resourceId": f"{stem}{random.randrange(1 << 48):x}"}
        body = name | {"ttl": 30, "clientId": client_id(caller)}
        self._post("acquire", caller, body, lambda text: keep(name | {"lockToken": json.loads(text)["lockToken"]}))  # fmt: skip

    def _request(self, trial: HttpTrial) -> None:
        shards = min(SHARDS, trial.leases or 1)
        self.work.update(request=1, link_request=shards, renewal=trial.leases)
        if trial.leases:
            caller = random.randrange(HOLDERS)
            self._post("renew-many", caller, {"locks": self._leases[caller][: trial.leases]})
        elif self._held:
            self._post("release", *self._held.popleft())
        else:
            caller = next(self._new) if trial.new_tokens else random.randrange(CALLERS)
            self.work["credential"] += trial.new_tokens
            self._acquire(caller, "order:", lambda lock: self._held.append((caller, lock)))

    async def prepare(self, trial: HttpTrial) -> None:
        """Release the last trial's leases, and acquire those that this one renews."""
        for caller, locks in self._leases.items():
            self._post("release-many", caller, {"locks": locks})
        self._leases = {caller: [] for caller in range(HOLDERS * bool(trial.leases))}
        for number in range(trial.leases):
            for caller, locks in self._leases.items():
                self._acquire(caller, stem_on(number % SHARDS, SHARDS), locks.append)
            await self._drain()
        await self._drain()
        self.work.clear()

    async def send(self, trial: HttpTrial, seconds: float) -> None:
        """Send a trial's requests, and wait for the answers. Raise LoadFailed."""
        if trial.handshakes:
            await (pool := self.new_pool()).open(CLUMP)
            pool.close()
            self.work["credential"] += CLUMP
        elif not trial.rate:
            await asyncio.sleep(seconds)
        for _ in range(round(trial.rate * seconds / trial.clump + 0.49)):
            for _ in range(trial.clump):
                self._request(trial)
            await asyncio.sleep(trial.clump / trial.rate)
        await self._drain()

    async def verify(self, callers: int) -> None:
        """Have the JWTs of so many callers verified."""
        while self.work["credential"] < callers:
            await self.send(HttpTrial(CLUMP * 1_000, CLUMP, new_tokens=True), 0.001)

    async def _drain(self) -> None:
        while self.pool.unanswered and not self._failure:  # noqa: ASYNC110
            await asyncio.sleep(TICK_S)
        if self._failure:
            first = self._failure
            self.pool.close()
            raise LoadFailed(first)
