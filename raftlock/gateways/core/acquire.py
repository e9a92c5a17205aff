"""The client's acquire, on behalf of a caller.

The caller learns within ANSWER_TIMEOUT_US that the cluster does not respond, however long it is willing to wait. The
gateway cannot know which grants a caller keeps, so an acquire names none, and never ends in DEADLOCK (P6).
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any, NamedTuple, Protocol

from raftlock.client.core.acquire import Acquire, AcquireClient, AcquireResult, State
from raftlock.client.core.handles import Claims
from raftlock.client.core.retry import Call, must_retry
from raftlock.client.core.timers import Timers
from raftlock.client.errors import RaftlockError
from raftlock.gateways.core import errors
from raftlock.gateways.core.errors import NotServed, Refused
from raftlock_wire.answers import (
    Answer,
    GrantOver,
    Held,
    LeaseNotHeld,
    LeaseState,
    Queued,
    QuotaExceeded,
    Renewed,
)
from raftlock_wire.link import Sender
from raftlock_wire.status import Status

ANSWER_TIMEOUT_US = 5_000_000
"""How long a caller waits for a final answer."""


class Terms(NamedTuple):
    """The names to acquire, all or none, and for how long."""

    claims: Claims
    owner: str
    ttl_ms: int
    wait_ms: int
    """0 to fail at once if the lock is held."""
    metadata: dict[str, str] | None

    @property
    def resource(self) -> str:
        """Return the first name, which stands for the grant (P3)."""
        return self.claims[0][0]


class Lease(NamedTuple):
    """A grant, and how long the caller may rely on it."""

    resource: str
    token: int
    deadline_us: int | None
    """On the client's clock. None if the lock is tied to a session and has no TTL of its own."""
    ttl_ms: int


type Outcome = Lease | Refused | NotServed


class AcquireLink(AcquireClient, Protocol):
    """What an acquire needs from its link. `LinkSession` documents each member."""

    slots_max: int
    acquires: dict[CallerAcquire, None]
    patience: Timers[CallerAcquire]
    is_stopping: bool

    def place(self, acquire: CallerAcquire, now_us: int) -> None: ...


class CallerAcquire(Acquire):
    """An acquire in a slot of the worker's. Nobody can ask for its outcome again, so an abandoned one is cancelled."""

    def __init__(
        self, link: AcquireLink, sender: Sender, terms: Terms, tell: Callable[[Outcome], None]
    ) -> None:
        """`tell` is called once, unless the acquire is given up first."""
        claims, owner, ttl_ms, wait_ms, metadata = terms
        now_us = link.now_us
        super().__init__(
            claims=claims,
            owner=owner,
            ttl_ms=ttl_ms,
            wait_ms=wait_ms,
            metadata=metadata,
            limit_us=now_us + ANSWER_TIMEOUT_US,
            on_done=_ignore,
        )
        self._client = self._link = link
        self.sender = sender
        self.listener: Callable[[Outcome], None] | None = tell
        """None once the caller has been told, or has left."""
        self._wait_until_us = now_us + wait_ms * 1_000
        self._has_waited = False

    def start(self, now_us: int) -> None:
        """Send the acquire, once there is a free slot."""
        self._link.place(self, now_us)

    def give_up(self, now_us: int) -> None:
        """Abandon the acquire without a word to its caller."""
        self.listener = None
        super().give_up(now_us)

    def leave_queue(self, now_us: int) -> None:
        """Withdraw a waiter because the gateway stops. It would be offered the lock when nobody can accept."""
        if self._state is State.QUEUED:
            self._cancel(NotServed(unknown=False, why=errors.STOPPING), now_us)

    def cut_off(self, now_us: int) -> None:
        """End a wait because no node has been reachable for ANSWER_TIMEOUT_US."""
        if self._state is State.QUEUED:
            self.lose_patience("", now_us)

    def cluster_gone(self) -> None:
        """Finish. A waiter does not move to the cluster that has replaced its own."""
        if self._has_waited:
            self._tell(NotServed(unknown=True, why=errors.REPLACED))
        super().cluster_gone()

    def lose_patience(self, why: str, now_us: int) -> None:
        """Tell the caller that there was no session, or no confirmation of a cancel, in time."""
        if self.begun:
            self._tell(NotServed(unknown=True, why=errors.UNCONFIRMED))
        else:
            self._tell(NotServed(unknown=False, why=why))
        self.give_up(now_us)

    def _start(self, call: Call, now_us: int) -> None:
        call.sender, call.is_urgent = self.sender, self._state is not State.REQUESTING
        if call.until_us is None and self.listener and self not in self._link.patience:
            self._link.patience.schedule(self, now_us + ANSWER_TIMEOUT_US)
        super()._start(call, now_us)

    def _answered(self, call: Call, answer: Answer, sent_us: int) -> bool:
        if answer.status == Status.OK:
            pass
        elif isinstance(answer, Queued):
            self._has_waited, call.until_us = True, self._wait_until_us
        elif failure := errors.early_failure(call, answer, self._link.now_us):
            self._finish(failure)
            return True
        elif isinstance(answer, QuotaExceeded) and answer.quota == "slots" and answer.limit:
            self._link.slots_max = answer.limit
            self._cancel(_ELSEWHERE, self._link.now_us)
            return True
        is_over = super()._answered(call, answer, sent_us)
        if self._link.is_stopping:
            self.leave_queue(self._link.now_us)
        return is_over

    def _held(self, answer: Held) -> AcquireResult:
        # A caller that has asked for one exclusive lock is not told its name.
        result = super()._held(answer)
        return replace(result, resource="") if self._exclusive else result

    def _decided(self, call: Call, answer: Any) -> bool:
        if isinstance(answer, GrantOver) and answer.status == Status.NOT_HELD:
            self._finish(AcquireResult(status=Status.NOT_HELD, holder_token=answer.token))
            return True
        return super()._decided(call, answer)

    def _at_limit(self, call: Call) -> None:
        failure, now_us = errors.not_served(call), self._link.now_us
        if self._state is State.QUEUED:
            self._cancel(AcquireResult(status=Status.TIMEOUT), now_us)
        elif self._state is State.REQUESTING and not failure.unknown:
            # No node accepted an attempt, so there is nothing to cancel (R4).
            self._finish(failure)
        else:
            failure.unknown = True
            self._tell(failure)
            self.give_up(now_us)

    def _accept_offer(self, token: int, now_us: int) -> None:
        self.limit_us = now_us + ANSWER_TIMEOUT_US
        super()._accept_offer(token, now_us)

    def _offer_renewed(self, token: int, call: Call, answer: Answer, sent_us: int) -> bool:
        if not isinstance(answer, Renewed):
            if must_retry(answer):
                return False
            # The access rules have changed since the acquire, which must not keep the lock.
            self._cancel(errors.refusal_of(answer), self._link.now_us)
        elif isinstance(lease := answer.items[0], LeaseNotHeld):
            self._finish(errors.renewal_refusal_of(lease))
        elif lease.status in (Status.ENDING, Status.FORBIDDEN):
            self._cancel(errors.renewal_refusal_of(lease), self._link.now_us)
        else:
            return super()._offer_renewed(token, call, answer, sent_us)
        return True

    def _offer_accepted(self, token: int, lease: LeaseState, sent_us: int) -> bool:
        # The holder of a repeated key's grant may have changed its TTL.
        self.ttl_ms = lease.ttl_ms
        return super()._offer_accepted(token, lease, sent_us)

    def _make_handle(self, token: int, _rev: int, deadline_us: int, _next_renew_us: int) -> None:
        self._tell(Lease(self.resource, token, deadline_us, self.ttl_ms))
        self._finish(_GRANTED)

    def _finish(self, result: AcquireResult | RaftlockError) -> None:
        super()._finish(result)
        link = self._link
        link.patience.drop(self)
        if self.listener is None:
            link.acquires.pop(self, None)
        elif result == _ELSEWHERE and not self._has_waited and link.now_us < self.limit_us:
            # The key is settled and holds nothing, so the caller need not hear of it.
            if self._session is not None:
                # The pool learns from a keep-alive that the session has expired.
                self._session.next_keep_alive_us = link.now_us
            self._state, self._session, self._report = State.NEW, None, None
            self.start(link.now_us)
        else:
            link.acquires.pop(self, None)
            self._tell(errors.failure_of(result, self.wait_ms))

    def _tell(self, outcome: Outcome) -> None:
        listener, self.listener = self.listener, None
        if listener is not None:
            listener(outcome)


_GRANTED = AcquireResult(status=Status.OK)
_ELSEWHERE = AcquireResult(status=Status.SESSION_EXPIRED)
"""The slot cannot be used any longer."""


def _ignore(_result: object) -> None:
    pass
