"""HTTP callers, which compete with the native clients for the exclusive locks and their counters.

Each request goes to any gateway. Callers hang up, and repeat an idempotency key while its first request goes on.
"""

import asyncio
import contextlib
import time
from collections import defaultdict
from dataclasses import dataclass
from typing import Any

import aiohttp

from chaos.calls import Calls, believed_ns
from chaos.workloads.base import Actor, Findings, Records, Setting, Tried
from chaos.workloads.exclusive import NAMES
from raftlock.client import LockLost

CALL_S = 1.5
"""How long a caller waits for a response, beyond its wait for the lock."""
PATIENCE_S = (0.003, 0.03, 0.5)
"""The ranges of the time after which a caller hangs up or repeats its key."""
GRANTED, HUNG_UP, UNEXPECTED = "http granted", "http hung up", "http unexpected"
_REFUSALS = {"held": "HELD", "timeout": "TIMEOUT", "not-held": "NOT_HELD", "ending": "ENDING", "cancelled": "CANCELLED"}  # fmt: skip

type Body = dict[str, Any]


@dataclass(slots=True)
class HttpLock:
    """A grant, and until when its caller counts on it."""

    resource: str
    token: int
    deadline_ns: int

    @property
    def held(self) -> bool:
        """Return whether its caller counts on it."""
        return time.monotonic_ns() < self.deadline_ns

    def raise_if_lost(self) -> None:
        """Raise LockLost unless it is held."""
        if not self.held:
            raise LockLost(self.resource, self.token, "its deadline passed")


class HttpCaller(Actor):
    """Adds one to the counter of a lock that it holds."""

    _http: aiohttp.ClientSession

    def __init__(self, process: str, setting: Setting) -> None:
        super().__init__(process, setting)
        self._calls = Calls(process, setting.history)

    async def run(self, seconds: float) -> None:
        """Work until the time is up, now and then with new connections."""
        self.stop_after(seconds)
        while self.left_s:
            async with aiohttp.ClientSession() as self._http:
                async for _ in self.rounds():
                    if lock := await self._acquire(self.rng.choice(NAMES)):
                        await self._hold(lock)

    async def _post(self, what: str, body: Body, timeout_s: float, key: str = "") -> Body:
        """Return a response's body, with the outcome `unknown` if there is none. A lease gets a `deadline_ns`."""
        url = f"http://{self.rng.choice(self.endpoints)}/api/v1/locks/{what}"
        headers, sent_ns = {"Idempotency-Key": key} if key else {}, time.monotonic_ns()
        try:
            async with (
                asyncio.timeout(timeout_s),
                self._http.post(url, json=body, headers=headers) as response,
            ):
                told: Body = await response.json(content_type=None)
        except aiohttp.ClientError, TimeoutError:
            return {"outcome": "unknown"}
        if response.status not in (200, 409, 503):
            self.note(UNEXPECTED, asked=body, told=told)
        elif "expiresInMs" in told:
            # The response may have been on its way for any time.
            told["deadline_ns"] = sent_ns + told["expiresInMs"] * 1_000_000
            if key:
                self.note(GRANTED, key=key, token=told["lockToken"])
        return told

    def _patience_s(self) -> float:
        return self.rng.random() * self.rng.choice(PATIENCE_S)

    async def _acquire(self, resource: str) -> HttpLock | None:
        rng = self.rng
        ttl, wait_s = rng.choice([1, 2]), rng.choice([0.0, 0.5, 2.0])
        body: Body = {"resourceId": resource, "clientId": self.process, "ttl": ttl}
        body |= {"blocking": True, "timeout": wait_s} if wait_s else {}
        asked = {"resource": resource, "owner": self.process, "ttl_ms": ttl * 1_000}
        self._calls.begin("acquire", asked | {"wait_ms": wait_s * 1e3})
        if rng.random() < 0.5:
            told = await self._with_key(body, wait_s + CALL_S)
        elif rng.random() < 0.2:
            told = await self._post("acquire", body, self._patience_s())
            if told.get("outcome") == "unknown":
                self.note(HUNG_UP)
        else:
            told = await self._post("acquire", body, wait_s + CALL_S)
        if "deadline_ns" in told:
            lock = HttpLock(resource, told["lockToken"], told["deadline_ns"])
            deadline_ns = lock.deadline_ns if lock.held else 0
            value = {"status": "OK", "token": lock.token, "deadline_ns": deadline_ns}
            self._calls.end("acquire", "ok", value)
            return lock
        if status := _refusal(told):
            holder = told.get("holder") or {} if status == "HELD" else {}
            value = {"status": status, "holder_token": holder.get("lockToken", 0)}
            self._calls.end("acquire", "fail", value)
        elif told["outcome"] == "not_taken":
            self._calls.end("acquire", "fail", {"status": "NO_QUORUM"})
        else:
            self._calls.end("acquire", "info", {"status": "UNKNOWN"})
        return None

    async def _with_key(self, body: Body, timeout_s: float) -> Body:
        """Send a key up to three times, and return a final response. An earlier request goes on or is hung up."""
        requests: list[asyncio.Task[Body]] = []
        for _ in range(self.rng.randint(1, 3)):
            if requests:
                await asyncio.wait(requests[-1:], timeout=self._patience_s())
                if self.rng.random() < 0.3:
                    requests.pop().cancel()
            requests.append(asyncio.create_task(self._post("acquire", body, timeout_s, self.label)))
        # The last one first, so that all that a healthy gateway serves are answered.
        try:
            for request in reversed(requests):
                if "deadline_ns" in (told := await request) or _refusal(told):
                    return told
        finally:
            for request in requests:
                request.cancel()
        return {"outcome": "unknown"}

    async def _hold(self, lock: HttpLock) -> None:
        grant = {"resourceId": lock.resource, "lockToken": lock.token}
        # A deadline counts from the request, so after a wait little of it may be left.
        if not lock.held or self.rng.random() < 0.2:
            renewed = await self._post("renew", grant, CALL_S)
            lock.deadline_ns = max(lock.deadline_ns, renewed.get("deadline_ns", 0))
        held_until_ns = believed_ns(lock)
        with contextlib.suppress(LockLost):
            held_until_ns = await self.increment(lock)
        value = {"resource": lock.resource, "token": lock.token, "held_until_ns": held_until_ns}
        self._calls.begin("release", value)
        match (await self._post("release", grant, CALL_S)).get("released"):
            case True:
                self._calls.end("release", "ok", {"status": "OK"})
            case False:
                self._calls.end("release", "fail", {"status": "NOT_HELD"})
            case _:
                self._calls.end("release", "info", {"status": "UNKNOWN"})


def _refusal(told: Body) -> str | None:
    """Return the history's status for a response that refuses an acquire for good."""
    return _REFUSALS.get(told.get("type", "").rpartition(":")[2])


def judge(records: Records) -> Findings:
    """Check that all responses to one key have one token. The exclusive workload's check covers the counters."""
    tokens: dict[str, list[int]] = defaultdict(list)
    for note in records.noted(GRANTED):
        tokens[note["key"]].append(note["token"])
    return Findings(
        [
            *(
                f"key {key} got the tokens {got}"
                for key, got in tokens.items()
                if len(set(got)) > 1
            ),
            *(f"{note['asked']} got {note['told']}" for note in records.noted(UNEXPECTED)),
        ],
        [
            Tried("keys granted", len(tokens), 10),
            Tried("of them more than once", sum(len(got) > 1 for got in tokens.values()), 3),
            Tried("hang-ups", len(records.noted(HUNG_UP)), 3),
        ],
    )
