"""An acquire with an idempotency key, which belongs to no gateway.

Its caller may be retrying successfully elsewhere, so only the caller cancels it. Otherwise the leader times the wait out, an offer
that nobody accepts passes on, and a grant after a short wait expires (L10).
"""

import hashlib
from collections.abc import Callable
from typing import Protocol

from raftlock.client.core.acquire import AcquireResult, State
from raftlock.client.core.retry import Call, Request, must_retry
from raftlock.client.core.session import SessionView
from raftlock.client.errors import RaftlockError
from raftlock.gateways.core import errors
from raftlock.gateways.core.acquire import (
    ANSWER_TIMEOUT_US,
    AcquireLink,
    CallerAcquire,
    Outcome,
    Terms,
)
from raftlock.gateways.core.errors import NotServed, Refused
from raftlock_wire.answers import Answer, KeyedGranted, KeyedQueued, SessionAlive
from raftlock_wire.limits import NONCE_SIZE
from raftlock_wire.link import Sender
from raftlock_wire.messages import Op

POLL_US = 500_000
"""A request with the same key at another gateway may get the events, so each polls, at least four times per TTL."""


def nonce_of(cluster_id: str, *identity_and_key: str) -> bytes:
    """Hash an idempotency key with its caller's identity, so that one caller can never name another's (R8).

    The hash must never change, or a retry during an upgrade would become a second acquire.
    """
    digest = hashlib.blake2b(digest_size=NONCE_SIZE, person=b"raftlock-http-1")
    for part in map(str.encode, (cluster_id, *identity_and_key)):
        digest.update(len(part).to_bytes(4) + part)
    return digest.digest()


class KeyedLink(AcquireLink, Protocol):
    """What a keyed acquire also needs from its link."""

    cluster_id: str
    keyed_waiters: dict[int, dict[KeyedAcquire, None]]


class KeyedAcquire(CallerAcquire):
    """One request of a key. Others may be in progress, on this link too."""

    _link: KeyedLink

    def __init__(
        self,
        link: KeyedLink,
        sender: Sender,
        terms: Terms,
        tell: Callable[[Outcome], None],
        identity_and_key: tuple[str, ...],
    ) -> None:
        super().__init__(link, sender, terms, tell)
        self._identity_and_key = identity_and_key
        self._poll: Call | None = None

    def start(self, now_us: int) -> None:
        """Send the acquire, which needs no slot."""
        self.begin(SessionView(nonce=b""), 0, 1, now_us)

    def leave_queue(self, now_us: int) -> None:  # noqa: ARG002
        """Tell a waiter that the gateway stops. It keeps its place for a retry."""
        if self._state is State.QUEUED:
            self._finish(NotServed(unknown=True, why=errors.STOPPING))

    def cluster_gone(self) -> None:
        """Fail. In the new cluster, the key and its session mean nothing."""
        if self._call is not None and self._call.attempts:
            self._finish(NotServed(unknown=True, why=errors.REPLACED))

    @property
    def _nonce(self) -> bytes:
        return nonce_of(self._link.cluster_id, *self._identity_and_key)

    def _build(self, request_id: int) -> Request:
        terms = self.claims, self.owner, self.ttl_ms, self.wait_ms, self.metadata
        return (int(Op.ACQUIRE_KEYED), request_id, self._nonce, *terms)

    def _answered(self, call: Call, answer: Answer, sent_us: int) -> bool:
        if isinstance(answer, KeyedGranted) and answer.repeated:
            # The lease may be far older than this request.
            self._accept_offer(answer.token, self._link.now_us)
            return True
        if isinstance(answer, KeyedQueued):
            self._follow(answer.session, answer.count)
        is_over = super()._answered(call, answer, sent_us)
        if self._state is State.QUEUED:
            # Only the leader ends the wait.
            call.until_us = self._wait_until_us + ANSWER_TIMEOUT_US
        return is_over

    def _follow(self, session_id: int, count: int) -> None:
        """Take the session's events, and keep it alive. A new count shows that one was missed (R6)."""
        self._unfollow()
        self.session.session_id = session_id
        self._link.keyed_waiters.setdefault(session_id, {})[self] = None

        def polled(call: Call, answer: Answer, _sent_us: int) -> bool:
            if must_retry(answer) or (isinstance(answer, SessionAlive) and answer.count == count):
                call.backoff_us = min(POLL_US, self.ttl_ms * 250)
                return False
            self.resend(self._link.now_us)
            return True

        self._poll = Call(lambda i: (int(Op.KEEP_ALIVE), i, session_id), polled, sender=self.sender)
        self._link.calls.start(self._poll, self._link.now_us)

    def _unfollow(self) -> None:
        if self._poll is not None:
            self._link.calls.finish(self._poll)
            waiters, session_id = self._link.keyed_waiters, self.session.session_id
            self._poll = waiters[session_id].pop(self)
            if not waiters[session_id]:
                del waiters[session_id]

    def _at_limit(self, call: Call) -> None:
        if self._state is State.QUEUED:
            why = "the cluster has not confirmed how the wait ended"
            self._finish(errors.WaitUnconfirmed(unknown=True, why=why))
        else:
            super()._at_limit(call)

    def _refused(self, call: Call, answer: Answer) -> bool:
        if errors.may_have_effect(call, answer):
            self._cancel(errors.refusal_of(answer), self._link.now_us)
        else:
            self._finish(errors.refusal_of(answer))
        return True

    def _cancel(self, report: AcquireResult | RaftlockError, _now_us: int) -> None:
        """Withdraw nothing. A refusal that depends on the withdrawal therefore becomes an unknown outcome."""
        if isinstance(report, Refused | NotServed) and not isinstance(report, errors.ForceReleased):
            report = NotServed(unknown=True, why=report.why)
        self._finish(report)

    def _finish(self, result: AcquireResult | RaftlockError) -> None:
        self._unfollow()
        super()._finish(result)
