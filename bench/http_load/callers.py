"""Sends the schedule's requests, and keeps what the callers were told."""

import asyncio
import heapq
import math
import time
from array import array
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any

import msgspec

from bench.http_load.pool import CLOSED, Pool, Response
from bench.http_load.schedule import HOT_NAMES, Arrival, Load, arrivals
from bench.http_load.tokens import client_id
from bench.loads.open_loop import BACKLOG_MAX, DRAIN_S, PACE_S
from bench.report.results import BenchError

OUTCOMES = REFUSED, NOT_TAKEN, UNKNOWN = "refused", "not_taken", "unknown"
UNSTATED = "no outcome"
RETRY_S = 0.2
"""A failed release is repeated. An acquire has no Idempotency-Key, so it is not."""
_HEAD = b" HTTP/1.1\r\nHost: locks.example.com\r\nAuthorization: Bearer %b\r\n"
_GET = b"GET /api/v1/locks/%b" + _HEAD + b"\r\n"
POST = (
    b"POST /api/v1/locks/%b"
    + _HEAD
    + b"Content-Type: application/json\r\nContent-Length: %d\r\n\r\n%b"
)
_ACQUIRE = '{"resourceId": "%s", "ttl": %g, "clientId": "%s", "blocking": false, "timeout": 10}'
_LOCK = '{"resourceId": "%s", "lockToken": %d}'


@dataclass(slots=True, eq=False)
class Hold:
    """An acquire and what became of it. Times are seconds since the run began."""

    name: str
    caller: int
    outcome: str = UNSTATED
    """Why it has no token."""
    token: int = 0
    granted_s: float = math.inf
    deadline_s: float = 0.0
    """The TTL after the last successful acquire or renewal was sent."""
    released_s: float = math.inf
    """When the first release was about to be sent."""
    denied_s: float = math.inf
    """When an answer first said that the token does not hold the lock, with no release to explain it."""

    @property
    def until_s(self) -> float:
        """Return when its caller stopped relying on it."""
        return min(self.deadline_s, self.released_s)


def _by_second() -> defaultdict[int, array[float]]:
    return defaultdict(lambda: array("d"))


@dataclass(slots=True)
class Seen:
    """What the callers saw. The arrays are by the second in which a request was due."""

    holds: list[Hold] = field(default_factory=list)
    latencies: defaultdict[int, array[float]] = field(default_factory=_by_second)
    lateness: defaultdict[int, array[float]] = field(default_factory=_by_second)
    requests: Counter[tuple[int, str]] = field(default_factory=Counter)
    """By second and kind. `renewed lease` counts the locks of `renew-many`."""
    errors: Counter[tuple[int, str, str]] = field(default_factory=Counter)
    """By second, kind and outcome."""


class Callers:
    """All callers of a run, which begins at `began_s` of `time.monotonic`."""

    def __init__(self, load: Load, pool: Pool, tokens: Sequence[bytes], began_s: float) -> None:
        self._load, self._pool, self._tokens, self._began_s = load, pool, tokens, began_s
        self._later: list[tuple[float, int, Callable[[float], None]]] = []
        self._numbers = count()
        self._renewed: dict[int, list[Hold]] = {}
        """By caller, while it has a renewal scheduled."""
        self._latest: Hold | None = None
        self.seen = Seen()

    async def run(self) -> None:
        """Follow the schedule, and wait a bounded time for the last answers."""
        end_s, coming, later = len(self._load.phases()), arrivals(self._load), self._later
        arrival, now_s = next(coming, None), 0.0
        while now_s < end_s or (self._pool.unanswered and now_s < end_s + DRAIN_S):
            await asyncio.sleep(PACE_S)
            now_s = time.monotonic() - self._began_s
            while arrival and arrival.due_s <= now_s:
                (self._acquire if arrival.name else self._read)(arrival)
                arrival = next(coming, None)
            while later and later[0][0] < min(now_s, end_s):
                due_s, _, action = heapq.heappop(later)
                action(due_s)
            if self._pool.unanswered > BACKLOG_MAX:
                raise BenchError(f"over {BACKLOG_MAX:,} requests are overdue: lower the rate")

    def _at(self, due_s: float, action: Callable[[float], None]) -> None:
        heapq.heappush(self._later, (due_s, next(self._numbers), action))

    def _post(
        self, kind: str, caller: int, body: str, due_s: float, then: Callable[..., None]
    ) -> None:
        request = POST % (kind.encode(), self._tokens[caller], len(body), body.encode())
        self._pool.send(request, partial(self._answered, kind, due_s, then))

    def _answered(
        self, kind: str, due_s: float, then: Callable[..., None], response: Response
    ) -> None:
        """Count a response, and pass on its body, its outcome if it failed, and its times."""
        status, text, sent_s, received_s = response
        sent_s, received_s = sent_s - self._began_s, received_s - self._began_s
        seen, second = self.seen, int(due_s)
        seen.requests[second, kind] += 1
        seen.lateness[second].append(sent_s - due_s)
        seen.latencies[second].append(received_s - due_s)
        body = msgspec.json.decode(text) if type(status) is int and text.startswith(b"{") else {}
        outcome = ""
        if status != 200:
            outcome = body["outcome"] if body.get("outcome") in OUTCOMES else UNSTATED
            if status == CLOSED:
                # This is how HAProxy passes on a gateway's death to a connection that was kept alive.
                outcome = UNKNOWN
            problem = body.get("type", "").rpartition(":")[2]
            if (kind, problem) not in (("acquire", "held"), ("read", "not-found")):
                seen.errors[second, f"{kind}: {status} {problem}".rstrip(), outcome] += 1
        then(body, outcome, sent_s, received_s)

    def _acquire(self, arrival: Arrival) -> None:
        due_s, caller, name, hold_s = arrival
        load, hold = self._load, Hold(name, caller)
        self.seen.holds.append(hold)

        def then(body: Any, outcome: str, sent_s: float, received_s: float) -> None:
            hold.outcome = outcome
            if outcome:
                return
            hold.token, hold.granted_s = body["lockToken"], received_s
            hold.deadline_s = sent_s + load.ttl_s
            if name not in HOT_NAMES:
                self._latest = hold
            if hold_s < math.inf:
                self._at(max(due_s + hold_s, received_s), partial(self._release, hold))
                if hold_s > load.ttl_s:
                    self._keep(hold, due_s)

        self._post("acquire", caller, _ACQUIRE % (name, load.ttl_s, client_id(caller)), due_s, then)

    def _release(self, hold: Hold, due_s: float, *, may_be_released: bool = False) -> None:
        def then(body: Any, outcome: str, _sent_s: float, received_s: float) -> None:
            if not outcome and body["released"] is False and not may_be_released:
                hold.denied_s = min(hold.denied_s, received_s)
            elif outcome not in ("", REFUSED) and received_s < hold.deadline_s:
                unsure = may_be_released or outcome != NOT_TAKEN
                self._at(received_s + RETRY_S, partial(self._release, hold, may_be_released=unsure))

        hold.released_s = min(hold.released_s, time.monotonic() - self._began_s)
        self._post("release", hold.caller, _LOCK % (hold.name, hold.token), due_s, then)

    def _read(self, arrival: Arrival) -> None:
        """Let the latest caller to be granted a lock read it."""
        if (hold := self._latest) is None:
            return

        def then(body: Any, outcome: str, _sent_s: float, received_s: float) -> None:
            if (not outcome or body.get("status") == 404) and body.get("lockToken") != hold.token:
                _denied(hold, received_s)

        request = _GET % (hold.name.encode(), self._tokens[hold.caller])
        self._pool.send(request, partial(self._answered, "read", arrival.due_s, then))

    def _keep(self, hold: Hold, due_s: float) -> None:
        if hold.caller not in self._renewed:
            self._renew_after(hold.caller, due_s)
        self._renewed.setdefault(hold.caller, []).append(hold)

    def _renew_after(self, caller: int, due_s: float) -> None:
        every_s = self._load.ttl_s / self._load.renewals_per_ttl
        self._at(due_s + every_s, partial(self._renew, caller))

    def _renew(self, caller: int, due_s: float) -> None:
        holds = [hold for hold in self._renewed.pop(caller) if hold.released_s == math.inf]
        if not holds:
            return

        def then(body: Any, outcome: str, sent_s: float, received_s: float) -> None:
            for hold, result in zip(holds, () if outcome else body["locks"], strict=not outcome):
                if result["success"]:
                    hold.deadline_s = max(hold.deadline_s, sent_s + self._load.ttl_s)
                elif (problem := result["type"].rpartition(":")[2]) == "not-held":
                    _denied(hold, received_s)
                else:
                    kind = f"renewed lease: {problem}"
                    self.seen.errors[int(due_s), kind, result.get("outcome", UNSTATED)] += 1

        self._renewed[caller] = list(holds)
        self._renew_after(caller, due_s)
        self.seen.requests[int(due_s), "renewed lease"] += len(holds)
        locks = ", ".join(_LOCK % (hold.name, hold.token) for hold in holds)
        self._post("renew-many", caller, f'{{"locks": [{locks}]}}', due_s, then)


def _denied(hold: Hold, received_s: float) -> None:
    if received_s < hold.released_s:
        hold.denied_s = min(hold.denied_s, received_s)
