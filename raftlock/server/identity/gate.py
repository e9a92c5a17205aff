"""Verifies the JWT in a connection's hello, and closes the connection when the token ends.

Every port's clients reach the replica through `Node.client_frame`, so this covers them all. The
frames of a connection are held here until its token is decided, and the replica is told the verdict
before it sees the hello. It therefore needs neither a clock nor a library for this.
"""

import asyncio
import time
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import Protocol

from raftlock.replica.access.authorization import Access, digest_of
from raftlock.replica.access.principals import TokenVerdict
from raftlock.replica.clients.decode import decode_frame
from raftlock.replica.replica import CLOSED_AT_ONCE, Replica
from raftlock.server.identity.admitted import Admitted
from raftlock.server.identity.key_ring import KeyRing
from raftlock.server.identity.verifier import EXPIRED, KeyAwaited, Refusal, Verified, Verifier
from raftlock.transport.ports import ClientPort
from raftlock_wire import limits
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import is_jwt
from raftlock_wire.requests import Hello

CHECK_EVERY_S = 0.25
"""How often idle connections whose token has ended are closed. One that sends a frame is checked then."""
HOLD_S = 1.25
"""How long a hello waits for its turn or its key. With the next check, that is within the 2 s that
clients wait for an answer."""
SLICE_S = 0.002
"""The time spent on verification in one iteration of the event loop."""
INVALID_SHARE = 0.1
"""The share of the event loop's time that tokens which are not accepted can take."""
_HELLO_SIZE_MAX = limits.AUTH_SIZE_MAX + 1_024
"""A larger first frame is no valid hello, which the replica will say."""


class GateHost(Protocol):
    """What the gate needs from the node."""

    @property
    def replica(self) -> Replica | None:
        """Return the replica, or None while the node has no cluster."""

    def client_frame(self, connection: ClientPort, payload: bytes) -> None:
        """Handle a client's frame."""

    def wake(self) -> None:
        """Schedule a turn."""


@dataclass(slots=True, eq=False)
class _Held:
    """A connection whose token is not decided yet. Its input is paused, which bounds `frames`."""

    port: ClientPort
    token: str
    frames: list[bytes]
    until_s: float
    awaits: KeyRing | None = None
    """Where its key is missing. If None, it is queued for verification."""

    @property
    def host(self) -> str:
        return self.port.address.rpartition(":")[0]


class TokenGate:
    """The connections that have sent a token. Each has at most one item in each table here."""

    def __init__(self, node: GateHost, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._node = node
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self.verifier = Verifier(clock=clock, keys_loaded=self._keys_loaded)
        self._access: Access | None = None
        self._new: set[int] = set()
        self._held: dict[int, _Held] = {}
        """In the order of `until_s`."""
        self._queues: OrderedDict[str, OrderedDict[int, _Held]] = OrderedDict()
        """By host. Hosts take turns, so that one that sends bad tokens delays mostly itself."""
        self._admitted = Admitted()
        self._working: asyncio.Handle | None = None
        self._checking: asyncio.TimerHandle | None = None
        self._rested_s = 0.0
        """The time by which the invalid tokens so far are within their share."""
        self.counts = {"verified": 0, "cached": 0}
        """Accepted tokens, by how they were checked."""

    def allow(self, access: Access) -> None:
        """Trust the issuers of an access file."""
        self._access = access
        self.verifier.trust(access.issuers)
        for held in self._held.values():
            self._enqueue(held)
        self._check()

    def stop(self) -> None:
        """Cancel the timers and the loading of keys."""
        self.verifier.trust(())
        for handle in (self._working, self._checking):
            if handle is not None:
                handle.cancel()

    # Connections

    def opened(self, conn_id: int) -> None:
        """Expect a connection's hello."""
        if self._access is not None:
            self._new.add(conn_id)

    def closed(self, conn_id: int) -> None:
        """Forget a connection."""
        self._new.discard(conn_id)
        self._admitted.discard(conn_id)
        if (held := self._held.pop(conn_id, None)) is not None:
            self._dequeue(held)

    def passes(self, port: ClientPort, payload: bytes) -> bool:
        """Return whether the replica may have a frame now. If not, it is held or its connection is closed."""
        conn_id = port.tag
        if (verified := self._admitted.tokens.get(conn_id)) is not None:
            if verified.holds(time.time()):
                return True
            self._end(conn_id, verified)
            return False
        if conn_id in self._new:
            self._new.remove(conn_id)
            return self._greets(port, payload)
        if conn_id in self._held:
            self._held[conn_id].frames.append(payload)
            return False
        return True

    def _greets(self, port: ClientPort, payload: bytes) -> bool:
        assert self._access is not None
        token = _jwt_in(payload)
        if token is None or self._access.owner_of(digest_of(token)) is not None:
            return True
        if (verdict := self.verifier.cached(token)) is not None:
            self.counts["cached"] += isinstance(verdict, Verified)
            self._decide(port, verdict)
            return True
        held = self._held[port.tag] = _Held(port, token, [payload], self._clock() + HOLD_S)
        port.want_input(False)
        self._enqueue(held)
        return False

    def _decide(self, port: ClientPort, verdict: Verified | Refusal) -> None:
        if isinstance(verdict, Verified):
            self._admitted.add(port.tag, verdict)
            port.principal = verdict.principal
            left_ms = int(min((verdict.expires_s - time.time()) * 1_000, limits.NUMBER_MAX))
            told = TokenVerdict(principal=verdict.principal, expires_in_ms=max(0, left_ms))
        else:
            told = TokenVerdict(reason=verdict.reason, why=verdict.why)
        assert self._node.replica is not None
        self._node.replica.clients.token_decided(port.tag, told)

    def _close(self, conn_id: int, code: str, reason: str, why: str) -> None:
        self.closed(conn_id)
        assert self._node.replica is not None
        self._node.replica.close_client(conn_id, code, why, reason)
        self._node.wake()

    def _end(self, conn_id: int, verified: Verified) -> None:
        if verified.key.trusted:
            self._close(conn_id, "token_expired", "token_not_refreshed", EXPIRED.why)
        else:
            why = "the token's key or issuer has changed or is no longer trusted"
            self._close(conn_id, "refused", "token_revoked", why)

    # Verifying

    def _enqueue(self, held: _Held) -> None:
        held.awaits = None
        self._queues.setdefault(held.host, OrderedDict())[held.port.tag] = held
        if self._working is None:
            self._schedule()

    def _dequeue(self, held: _Held) -> None:
        queue = self._queues.get(held.host)
        if queue is not None and queue.pop(held.port.tag, None) is not None and not queue:
            del self._queues[held.host]

    def _keys_loaded(self) -> None:
        for held in self._held.values():
            if held.awaits is not None:
                self._enqueue(held)

    def _schedule(self) -> None:
        # One slice of invalid tokens is free, so that a single one delays nobody.
        rest_s = self._rested_s - self._clock() - SLICE_S / INVALID_SHARE
        if rest_s > 0:
            self._working = self._loop.call_later(rest_s, self._work)
        else:
            self._working = self._loop.call_soon(self._work)

    def _work(self) -> None:
        until_s = self._clock() + SLICE_S
        while self._queues:
            host, queue = next(iter(self._queues.items()))
            self._queues.move_to_end(host)
            held = next(iter(queue.values()))
            self._dequeue(held)
            self._verify(held)
            if self._clock() >= until_s:
                break
        self._working = None
        if self._queues:
            self._schedule()

    def _verify(self, held: _Held) -> None:
        began_s = self._clock()
        # Many connections may have been waiting with the same token.
        cached = self.verifier.cached(held.token)
        verdict = cached or self.verifier.verify(held.token)
        if isinstance(verdict, Verified):
            self.counts["cached" if cached else "verified"] += 1
        else:
            took_s = self._clock() - began_s
            self._rested_s = max(self._rested_s, began_s) + took_s / INVALID_SHARE
        if isinstance(verdict, KeyAwaited):
            held.awaits = verdict.ring
            return
        del self._held[held.port.tag]
        self._decide(held.port, verdict)
        for payload in held.frames:
            self._node.client_frame(held.port, payload)

    # Time

    def _check(self) -> None:
        if self._checking is not None:
            self._checking.cancel()
            self._checking = None
        for ring in self.verifier.rings.values():
            ring.poll()
        now_s = self._clock()
        late = takewhile(lambda held: held.until_s <= now_s, self._held.values())
        for held in list(islice(late, CLOSED_AT_ONCE)):
            self._close(held.port.tag, "refused", *_why_undecided(held))
        for conn_id, verified in self._admitted.ended(time.time(), CLOSED_AT_ONCE).items():
            self._end(conn_id, verified)
        if self.verifier.rings or self._admitted.tokens:
            self._checking = self._loop.call_later(CHECK_EVERY_S, self._check)


def _why_undecided(held: _Held) -> tuple[str, str]:
    if held.awaits is None:
        return "token_backlog", "too many tokens are waiting to be verified; try again"
    state = (
        "cannot be loaded (see jwks_failed in the node's log)"
        if held.awaits.failure
        else "has not been reloaded yet"
    )
    return (
        "jwks_unavailable",
        f"the token's key is not known, and its issuer's JWKS {state}; try again",
    )


def _jwt_in(payload: bytes) -> str | None:
    """Return the JWT in a connection's first frame, if that is a hello with one."""
    try:
        hello = decode_frame(payload)[0] if len(payload) <= _HELLO_SIZE_MAX else None
    except BadFrame:
        return None
    return hello.auth if isinstance(hello, Hello) and is_jwt(hello.auth) else None
