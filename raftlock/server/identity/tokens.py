"""Verifies JWTs in the background, so that no flood of them stalls the event loop or another host."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from raftlock.replica.access.principals import Issuer, digest_of
from raftlock.server.identity.key_ring import KeyRing
from raftlock.server.identity.verifier import KeyAwaited, Refusal, Verified, Verifier

CHECK_EVERY_S = 0.25
"""How often keys that are due are loaded, and tokens that have waited too long are given up."""
HOLD_S = 1.25
"""How long a token waits for its turn or its key. With the next check, that is within the 2 s that
clients wait for an answer."""
PENDING_MAX = 16_384
"""More than can be verified within HOLD_S. Beyond it the oldest token is given up, not the newest,
so that a host which fills the queue keeps no other host out."""
GIVEN_UP_AT_ONCE = 1_000
"""In one check. Each may close a connection, and thousands of those would stall the loop."""


class Budget(NamedTuple):
    """What a process may spend on tokens."""

    cached_max: int
    """Verified tokens that are remembered, at about 400 bytes each."""
    slice_s: float
    """The time spent on verification in one iteration of the event loop."""
    slice_max_s: float
    """Up to this, a slice may last as long as the rest of the iteration. Otherwise a busy loop would starve new tokens."""
    invalid_share: float
    """The share of the event loop's time that tokens which are not accepted can take."""


ON_A_NODE = Budget(cached_max=65_536, slice_s=0.002, slice_max_s=0.002, invalid_share=0.1)
"""For a node and its own gateway, which take their CPU time and memory from the lock table."""
ON_A_GATEWAY = Budget(cached_max=300_000, slice_s=0.000_5, slice_max_s=0.05, invalid_share=1.0)
"""A separate gateway never rests, because valid tokens queue among the invalid ones. Each iteration
also serves all requests that are ready, so a flood gets at most half of a busy gateway.
"""


class Undecided(NamedTuple):
    """A token that was given up. Its client should try again, or at another node."""

    reason: str
    why: str


type Verdict = Verified | Refusal | Undecided
type Samples = dict[str, dict[tuple[str, ...], Any]]


@dataclass(slots=True, eq=False, repr=False)
class Pending:
    """A token that waits for its verdict."""

    token: str
    host: str
    decided: Callable[[Verdict], None]
    until_s: float
    awaits: KeyRing | None = None
    """Where its key is missing. If None, it is queued for verification."""


class Tokens:
    """The trusted issuers of a node or gateway, and the tokens that wait to be verified."""

    def __init__(
        self, budget: Budget, *, clock: Callable[[], float], review: Callable[[], None]
    ) -> None:
        """`review` ends the use of tokens that are no longer valid.

        It is called every CHECK_EVERY_S, and as soon as a key may have been removed.
        """
        self._clock = clock
        self._review = review
        self._budget = budget
        self._loop = asyncio.get_running_loop()
        self.verifier = Verifier(
            clock=clock, keys_loaded=self._keys_loaded, cached_max=budget.cached_max
        )
        self.pending: OrderedDict[Pending, None] = OrderedDict()
        """In the order of `until_s`."""
        self._queues: OrderedDict[str, OrderedDict[Pending, None]] = OrderedDict()
        """By host. Hosts take turns, so that one that sends bad tokens delays mostly itself."""
        self._working: asyncio.Handle | None = None
        self._checking: asyncio.TimerHandle | None = None
        self._rested_s = 0.0
        """The time by which the invalid tokens so far are within their share."""
        self._counts = {"verified": 0, "cached": 0}
        """Accepted tokens, by how they were checked."""

    def trust(self, issuers: Sequence[Issuer]) -> None:
        """Replace the issuers."""
        self.verifier.trust(issuers)
        for pending in self.pending:
            self._enqueue(pending)
        self._check()

    def stop(self) -> None:
        """Cancel the timers and the loading of keys. Pending tokens get no verdict."""
        self.verifier.trust(())
        for handle in (self._working, self._checking):
            if handle is not None:
                handle.cancel()

    def samples(self) -> Samples:
        """Return the metrics of JWTs and JWKS, by name and labels."""
        rings = self.verifier.rings.values()
        return {
            "raftlock_jwks_keys": {(ring.issuer.name,): len(ring) for ring in rings},
            "raftlock_jwks_failed": {(r.issuer.name,): int(bool(r.failure)) for r in rings},
            "raftlock_jwts_accepted_total": {(how,): n for how, n in self._counts.items()},
        }

    def cached(self, digest: str) -> Verified | Refusal | None:
        """Return the verdict on the token with this hash, if one is remembered and still holds."""
        verdict = self.verifier.cached(digest)
        if type(verdict) is Verified:
            self._counts["cached"] += 1
        return verdict

    def submit(self, token: str, address: str, decided: Callable[[Verdict], None]) -> Pending:
        """Queue a token from HOST:PORT. `decided` is called once, later, unless it is withdrawn."""
        if len(self.pending) >= PENDING_MAX:
            self.give_up(next(iter(self.pending)))
        pending = Pending(token, address.rpartition(":")[0], decided, self._clock() + HOLD_S)
        self.pending[pending] = None
        self._enqueue(pending)
        return pending

    def withdraw(self, pending: Pending) -> None:
        """Forget a token, if it still waits."""
        self.pending.pop(pending, None)
        self._dequeue(pending)

    def give_up(self, pending: Pending) -> None:
        """Tell a token's client to try again."""
        self.withdraw(pending)
        pending.decided(_undecided(pending.awaits))

    def _enqueue(self, pending: Pending) -> None:
        pending.awaits = None
        self._queues.setdefault(pending.host, OrderedDict())[pending] = None
        if self._working is None:
            self._schedule()

    def _dequeue(self, pending: Pending) -> None:
        if (queue := self._queues.get(pending.host)) is not None:
            queue.pop(pending, None)
            if not queue:
                del self._queues[pending.host]

    def _keys_loaded(self) -> None:
        for pending in self.pending:
            if pending.awaits is not None:
                self._enqueue(pending)
        self._review()

    def _schedule(self) -> None:
        # One slice of invalid tokens is free, so that a single one delays nobody.
        rest_s = self._rested_s - self._clock() - self._budget.slice_s / self._budget.invalid_share
        if rest_s > 0:
            self._working = self._loop.call_later(rest_s, self._work, self._clock() + rest_s)
        else:
            self._working = self._loop.call_soon(self._work, self._clock())

    def _work(self, scheduled_s: float) -> None:
        budget, now_s = self._budget, self._clock()
        until_s = now_s + min(max(budget.slice_s, now_s - scheduled_s), budget.slice_max_s)
        while self._queues:
            host, queue = next(iter(self._queues.items()))
            self._queues.move_to_end(host)
            pending = next(iter(queue))
            self._dequeue(pending)
            self._verify(pending)
            if self._clock() >= until_s:
                break
        self._working = None
        if self._queues:
            self._schedule()

    def _verify(self, pending: Pending) -> None:
        began_s = self._clock()
        # Many clients may have been waiting with the same token.
        cached = self.cached(digest_of(pending.token))
        verdict = cached or self.verifier.verify(pending.token)
        if isinstance(verdict, Verified):
            self._counts["verified"] += cached is None
        else:
            took_s = self._clock() - began_s
            self._rested_s = max(self._rested_s, began_s) + took_s / self._budget.invalid_share
        if isinstance(verdict, KeyAwaited):
            pending.awaits = verdict.ring
        else:
            del self.pending[pending]
            pending.decided(verdict)

    def _check(self) -> None:
        if self._checking is not None:
            self._checking.cancel()
        self._checking = self._loop.call_later(CHECK_EVERY_S, self._check)
        for ring in self.verifier.rings.values():
            ring.poll()
        for _ in range(GIVEN_UP_AT_ONCE):
            oldest = next(iter(self.pending), None)
            if oldest is None or oldest.until_s > self._clock():
                break
            self.give_up(oldest)
        self._review()


def _undecided(awaits: KeyRing | None) -> Undecided:
    if awaits is None:
        return Undecided("token_backlog", "too many tokens are waiting to be verified; try again")
    state = (
        "cannot be loaded (see jwks_failed in the node's log)"
        if awaits.failure
        else "has not been reloaded yet"
    )
    why = f"the token's key is not known, and its issuer's JWKS {state}; try again"
    return Undecided("jwks_unavailable", why)
