"""Verifies the JWT in a connection's hello, and closes the connection when the token ends.

The frames of a connection are held here until its token is decided, and the replica is told the
verdict before it sees the hello. It therefore needs neither a clock nor a library for this.
"""

import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple, Protocol

import jwt  # noqa: F401 - importing it for the first token would stall the node's event loop

from raftlock.replica.access.authorization import Access
from raftlock.replica.access.principals import TokenVerdict, digest_of
from raftlock.replica.clients.decode import decode_frame
from raftlock.replica.replica import CLOSED_AT_ONCE, Replica
from raftlock.server.identity.admitted import Admitted
from raftlock.server.identity.tokens import ON_A_NODE, Pending, Samples, Tokens, Undecided, Verdict
from raftlock.server.identity.verifier import NOT_REFRESHED, REVOKED, Refusal, Verified
from raftlock.transport.ports import ClientPort
from raftlock_wire import limits
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import is_jwt
from raftlock_wire.requests import Hello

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


class _Held(NamedTuple):
    """A connection whose token is not decided yet. Its input is paused, which bounds `frames`."""

    pending: Pending
    frames: list[bytes]


class TokenGate:
    """The connections that have sent a token. Each has at most one item in each table here."""

    def __init__(self, node: GateHost, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._node = node
        self._tokens = Tokens(ON_A_NODE, clock=clock, review=self._close_ended)
        self._access: Access | None = None
        self._new: set[int] = set()
        self._held: dict[int, _Held] = {}
        self._admitted = Admitted()

    def allow(self, access: Access) -> None:
        """Trust the issuers of an access file."""
        self._access = access
        self._tokens.trust(access.issuers)

    def stop(self) -> None:
        """Cancel the timers and the loading of keys."""
        self._tokens.stop()

    def samples(self) -> Samples:
        """Return the metrics of JWTs and JWKS, by name and labels."""
        return self._tokens.samples()

    def opened(self, conn_id: int) -> None:
        """Expect a connection's hello."""
        if self._access is not None:
            self._new.add(conn_id)

    def closed(self, conn_id: int) -> None:
        """Forget a connection."""
        self._new.discard(conn_id)
        self._admitted.discard(conn_id)
        if (held := self._held.pop(conn_id, None)) is not None:
            self._tokens.withdraw(held.pending)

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
        if token is None or self._access.owner_of(digest := digest_of(token)) is not None:
            return True
        if (verdict := self._tokens.cached(digest)) is not None:
            self._tell_replica(port, verdict)
            return True
        pending = self._tokens.submit(token, port.address, partial(self._decided, port))
        self._held[port.tag] = _Held(pending, [payload])
        port.want_input(False)
        return False

    def _decided(self, port: ClientPort, verdict: Verdict) -> None:
        frames = self._held.pop(port.tag).frames
        if isinstance(verdict, Undecided):
            self._close(port.tag, "refused", *verdict)
            return
        self._tell_replica(port, verdict)
        for payload in frames:
            self._node.client_frame(port, payload)

    def _tell_replica(self, port: ClientPort, verdict: Verified | Refusal) -> None:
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
            self._close(conn_id, "token_expired", *NOT_REFRESHED)
        else:
            self._close(conn_id, "refused", *REVOKED)

    def _close_ended(self) -> None:
        """Close idle connections whose token has ended. One that sends a frame is checked then."""
        for conn_id, verified in self._admitted.ended(time.time(), CLOSED_AT_ONCE).items():
            self._end(conn_id, verified)


def _jwt_in(payload: bytes) -> str | None:
    """Return the JWT in a connection's first frame, if that is a hello with one."""
    try:
        hello = decode_frame(payload)[0] if len(payload) <= _HELLO_SIZE_MAX else None
    except BadFrame:
        return None
    return hello.auth if isinstance(hello, Hello) and is_jwt(hello.auth) else None
