"""The state machine of one acquire: request, wait in the queue, accept an offer, or cancel.

An acquire is identified by its key, (session, slot, n), which makes retries idempotent. It is
reported as failed only once no attempt can still be granted (R4).
"""

from collections.abc import Callable, Sequence
from enum import Enum, auto
from functools import partial
from typing import Protocol

from raftlock.client.core.handles import Claims, Handle, Hold, margin_us
from raftlock.client.core.results import AcquireResult, check_taken, deadlocked
from raftlock.client.core.retry import NOT_ALLOWED, Call, Calls, Request, failure, rejection
from raftlock.client.core.session import SessionView, WaitEvent
from raftlock.client.errors import OutcomeUnknown, RaftlockError, Unavailable, refusal_of
from raftlock_wire import answers
from raftlock_wire.answers import Answer
from raftlock_wire.limits import CLAIM_LIMIT_MAX, LIST_PAGE_MAX
from raftlock_wire.messages import GrantState, Op
from raftlock_wire.shards import explained
from raftlock_wire.status import Status

__all__ = ["Acquire", "AcquireResult", "by_strictness", "check_taken"]


class AcquireClient(Protocol):
    """What an acquire needs from its client. `ClientSession` documents each member."""

    calls: Calls
    closing: bool

    @property
    def now_us(self) -> int: ...

    def forget(self, acquire: Acquire) -> None: ...

    def attach_again(self, session: SessionView) -> None: ...

    def add_handle(self, handle: Handle) -> None: ...


class State(Enum):
    """The progress of an acquire."""

    NEW = auto()
    REQUESTING = auto()
    QUEUED = auto()
    ACCEPTING = auto()
    CANCELLING = auto()
    FINDING_ORPHAN = auto()
    DONE = auto()


_RETRY = frozenset({Status.NO_QUORUM, Status.UNKNOWN, Status.OVERLOADED})
_Outcome = (
    answers.Granted
    | answers.Queued
    | answers.Held
    | answers.GrantOver
    | answers.WaitOver
    | answers.Deadlocked
)
"""The answers that tell what has become of the key. Each has the session's event count."""


def by_strictness(claims: Claims) -> list[tuple[str, int, int]]:
    """Return the claims by ascending limit, so that names with the fewest holders come first."""
    return sorted(claims, key=lambda claim: claim[2] or CLAIM_LIMIT_MAX + 1)


class Acquire:
    """One acquire: its arguments and its progress."""

    def __init__(
        self,
        *,
        resource: str = "",
        claims: Claims = (),
        owner: str,
        ttl_ms: int,
        wait_ms: int,
        metadata: dict[str, str] | None,
        limit_us: int,
        on_done: Callable[[AcquireResult | RaftlockError], None],
        renews: bool = True,
        holding: tuple[tuple[str, int], ...] = (),
        min_hold_ms: int = 0,
    ) -> None:
        """Ask for `claims`, or for `resource` exclusively. It is cancelled at the time `limit_us`.

        A `ttl_ms` of 0 ties the lock to the session, and allows no `min_hold_ms`. `holding` has the
        (resource, token) of the grants that the caller keeps while it waits (P6).
        """
        self.claims = claims or ((resource, 1, 1),)
        self.resource, _, limit = self.claims[0]
        self._exclusive = limit == 1 and len(self.claims) == 1
        """Whether a plain ACQUIRE can carry it."""
        self.holding = holding if wait_ms else ()
        self.owner = owner
        self.ttl_ms = max(ttl_ms, min_hold_ms)
        self._ordinary_ttl_ms, self._min_hold_ms = ttl_ms, min_hold_ms
        self.wait_ms = wait_ms
        self.metadata = metadata
        self.limit_us = limit_us
        self.given_up = False
        self.slot = self.n = 0
        self._on_done = on_done
        self._renews = renews
        self._state = State.NEW
        self._client: AcquireClient | None = None
        self._session: SessionView | None = None
        self._call: Call | None = None
        self._report: AcquireResult | RaftlockError | None = None
        self._refusal = ""
        self._overloaded = ("", 0.0)
        """The cause and retry delay in seconds of the last response, if that was OVERLOADED."""

    @property
    def begun(self) -> bool:
        """Whether it has a key. Until then it is waiting for a session."""
        return self._state is not State.NEW

    # Inputs

    def bind(self, client: AcquireClient) -> None:
        """Set the client that sends this acquire's requests and receives its handle."""
        self._client = client

    def begin(self, session: SessionView, slot: int, n: int, now_us: int) -> None:
        """Send the acquire under the key (session, slot, n)."""
        self._session, self.slot, self.n = session, slot, n
        self._state = State.REQUESTING
        call = Call(self._build, self._answered, self._at_limit, self.limit_us, session.session_id)
        self._start(call, now_us)

    def give_up(self, now_us: int) -> None:
        """Abandon the acquire. The cancel is retried until answered, so no grant is orphaned."""
        self.given_up = True
        if self._state is State.NEW and self._client is not None:
            self._client.forget(self)
            self._finish(AcquireResult(status=Status.CANCELLED))
        elif self._state in (State.REQUESTING, State.QUEUED, State.ACCEPTING):
            self._cancel(AcquireResult(status=Status.CANCELLED), now_us)

    def fail(self, error: RaftlockError) -> None:
        """Fail an acquire that was never sent."""
        self._finish(error)

    def resend(self, now_us: int) -> None:
        """Resend under the same key, because an event for it may have been missed (L9)."""
        if self._state in (State.REQUESTING, State.QUEUED) and self._call is not None:
            self.client.calls.again(self._call, now_us)

    def event(self, event: WaitEvent, now_us: int) -> None:
        """Handle an OFFERED, TIMEOUT or DEADLOCK event for this key."""
        if self._state not in (State.REQUESTING, State.QUEUED):
            return
        if isinstance(event, answers.TimeoutEvent):
            self._finish(AcquireResult(status=Status.TIMEOUT))
        elif isinstance(event, answers.DeadlockEvent):
            self._finish(deadlocked(event.cycle))
        elif event.held and not self._is_outdated(event.count):
            # `held`: a short wait has ended in a grant, so this is a late OK (L10).
            self._granted(event.token, event.rev)
        else:
            self._accept_offer(event.token, now_us)

    def session_timed_out(self, now_us: int) -> None:
        """Cancel: the session has passed its local deadline, but may be alive on the server."""
        if self._state in (State.REQUESTING, State.QUEUED, State.ACCEPTING):
            self._cancel(AcquireResult(status=Status.SESSION_EXPIRED), now_us)

    def session_expired(self, now_us: int) -> None:
        """Handle the server's end of the session. The key may have been granted before it (R9)."""
        if self._state in (State.REQUESTING, State.QUEUED, State.ACCEPTING, State.CANCELLING):
            self._find_orphan(now_us)

    def cluster_gone(self) -> None:
        """Finish without cleanup: in the new cluster, this key could be another client's."""
        self._finish(self._report or AcquireResult(status=Status.SESSION_EXPIRED))

    @property
    def client(self) -> AcquireClient:
        assert self._client is not None
        return self._client

    @property
    def session(self) -> SessionView:
        assert self._session is not None
        return self._session

    # Requesting

    def _start(self, call: Call, now_us: int) -> None:
        if self._call is not None and not self._call.over:
            self.client.calls.finish(self._call)
        self._call = call
        call.on_rejected = self._rejected
        self.client.calls.start(call, now_us)

    def _build(self, request_id: int) -> Request:
        session_id = self.session.session_id
        if self._exclusive and not self.holding:
            return (
                int(Op.ACQUIRE), request_id, session_id, self.slot, self.n,
                self.resource, self.owner, self.ttl_ms, self.wait_ms, self.metadata,
            )  # fmt: skip
        return (
            int(Op.ACQUIRE_CLAIMS), request_id, session_id, self.slot, self.n,
            self.claims, self.owner, self.ttl_ms, self.wait_ms, self.metadata, self.holding,
        )  # fmt: skip

    def _answered(self, call: Call, answer: Answer, _sent_us: int) -> bool:
        self._refusal, self._overloaded = "", ("", 0.0)
        if isinstance(answer, _Outcome):
            self.session.hi = max(self.session.hi, answer.count)
            return self._decided(call, answer)
        status = Status(answer.status)
        if status in _RETRY or not (status.known or answer.final):
            self._refusal = status.name
            if isinstance(answer, answers.Overloaded):
                self._refusal += f" ({explained(answer.reason)})"
                self._overloaded = (answer.reason, answer.retry_after_ms / 1_000)
            return False
        if status is Status.SESSION_EXPIRED:
            self._find_orphan(self.client.now_us)
            return True
        return self._refused(call, answer)

    def _decided(self, call: Call, answer: _Outcome) -> bool:
        """Act on what has become of the key. Return whether the call is over."""
        match answer:
            case answers.Granted() if answer.status == Status.OFFERED:
                self._accept_offer(answer.token, self.client.now_us)
            case answers.Granted():
                if self._is_outdated(answer.count):
                    return False
                self._granted(answer.token, answer.rev)
            case answers.Queued():
                self._state = State.QUEUED
                self.client.calls.park(call)
                return False
            case answers.Held():
                self._finish(self._held(answer))
            case answers.Deadlocked():
                self._finish(deadlocked(answer.cycle))
            case answers.GrantOver(status=Status.ENDING):
                self._cancel(AcquireResult(status=Status.ENDING), self.client.now_us)
            case _:
                self._finish(AcquireResult(status=Status(answer.status)))
        return True

    def _held(self, answer: answers.Held) -> AcquireResult:
        return AcquireResult(
            status=Status.HELD,
            resource=answer.resource if isinstance(answer, answers.ClaimHeld) else self.resource,
            holder=answer.owner,
            holder_token=answer.token,
            held_since_wall_us=answer.since_wall_us,
        )

    def _is_outdated(self, count: int) -> bool:
        """Return whether news of a grant predates a session event that may have ended it (L9)."""
        return not self.ttl_ms and count < self.session.hi

    def _granted(self, token: int, rev: int) -> None:
        call, now_us, ttl_us = self._call, self.client.now_us, self.ttl_ms * 1_000
        assert call is not None
        if not ttl_us:
            self._make_handle(token, rev, 0, 0)
            return
        # The news may have been on its way for any time, and a retry does not extend the lease. Only
        # the first attempt is certain to precede the grant.
        deadline_us = call.first_us + ttl_us - margin_us(ttl_us)
        if deadline_us - now_us < ttl_us // 2:
            self._accept_offer(token, now_us)
        else:
            next_renew_us = now_us if call.attempts > 1 else call.first_us + ttl_us // 3
            self._make_handle(token, rev, deadline_us, next_renew_us)

    def _refused(self, call: Call, answer: Answer) -> bool:
        if (
            not answer.final
            and isinstance(answer, answers.BadRequest)
            and answer.field == "session"
        ):
            # The session is not attached to this connection. Attach it, then retry.
            self.client.attach_again(self.session)
            return False
        error = refusal_of(answer)
        if answer.final or call.attempts == 1:
            self._finish(error)
        else:
            # Only this attempt was refused. An earlier one may still take effect (R4).
            self._cancel(error, self.client.now_us)
        return True

    def _at_limit(self, call: Call) -> None:
        if self._state is State.REQUESTING and self._refusal in ("", Status.NO_QUORUM.name):
            error = failure(call, "")
            if isinstance(error, Unavailable):
                # No node accepted an attempt, so there is nothing to cancel (R4). Without a leader,
                # a cancel would not be answered either.
                self._finish(error)
                return
        if self._state is State.REQUESTING and call.over_rate is not None:
            self._cancel(call.over_rate, self.client.now_us)
            return
        unanswered = "" if self._state is State.QUEUED else "no response in time"
        overloaded, retry_after = self._overloaded
        report = AcquireResult(
            status=Status.TIMEOUT,
            why=self._refusal or unanswered,
            overloaded=overloaded,
            retry_after=retry_after,
        )
        self._cancel(report, self.client.now_us)

    def _rejected(self, call: Call, error: RaftlockError) -> None:
        """Fail the caller now and cancel in the background: cancels need a valid API key too."""
        on_done, self._on_done = self._on_done, lambda _: None
        if self._state is State.REQUESTING:
            on_done(rejection(call, error))
        else:
            on_done(OutcomeUnknown(f"the acquire of {self.resource!r} is being cancelled: {error}"))
        self.give_up(self.client.now_us)

    # Accepting an offer

    def _accept_offer(self, token: int, now_us: int) -> None:
        """Renew the grant once. The lock is held only when that renewal succeeds (L10)."""
        self._state = State.ACCEPTING
        items = [(self.resource, token)]
        renewed = partial(self._offer_renewed, token)
        until_us = max(self.limit_us, now_us + 1)
        self._start(
            Call(lambda i: (int(Op.RENEW), i, items), renewed, self._at_limit, until_us), now_us
        )

    def _offer_renewed(self, token: int, _call: Call, answer: Answer, sent_us: int) -> bool:
        match answer.items[0] if isinstance(answer, answers.Renewed) else None:
            case answers.LeaseState(status=Status.OK) as lease:
                return self._offer_accepted(token, lease, sent_us)
            case answers.LeaseState(status=Status.ENDING):
                self._cancel(AcquireResult(status=Status.ENDING), self.client.now_us)
            case answers.LeaseNotHeld():
                self._finish(AcquireResult(status=Status.NOT_HELD))
            case _:
                return False
        return True

    def _offer_accepted(self, token: int, lease: answers.LeaseState, sent_us: int) -> bool:
        """Create the handle. Return False if the lease must be renewed again first."""
        self.session.hi = max(self.session.hi, lease.count or 0)
        if self._is_outdated(lease.count or 0):
            return False
        ttl_us = self.ttl_ms * 1_000
        deadline_us = sent_us + ttl_us - margin_us(ttl_us) if ttl_us else 0
        if ttl_us and self.client.now_us >= deadline_us:
            # The response took longer than the TTL, so the handle would already have expired.
            return False
        self._make_handle(token, lease.rev, deadline_us, sent_us + ttl_us // 3)
        return True

    def _make_handle(self, token: int, rev: int, deadline_us: int, next_renew_us: int) -> None:
        client = self.client
        if client.closing:
            # A closing client would not renew it.
            self._cancel(AcquireResult(status=Status.SESSION_EXPIRED), client.now_us)
            return
        handle = Handle(
            resource=self.resource,
            token=token,
            owner=self.owner,
            ttl_us=self.ttl_ms * 1_000,
            session=self.session.session_id,
            rev=rev,
            own_deadline_us=deadline_us,
            renews=self._renews,
            next_renew_us=next_renew_us,
            claims=self.claims,
        )
        if self._min_hold_ms:
            # Unlike a deadline, the hold must not end early, so it counts from the response.
            handle.hold = Hold(client.now_us + self._min_hold_ms * 1_000, self._ordinary_ttl_ms)
        client.add_handle(handle)
        self._finish(AcquireResult(status=Status.OK, handle=handle))

    # Cancelling

    def _cancel(self, report: AcquireResult | RaftlockError, now_us: int) -> None:
        """Cancel until answered. No later response to the acquire may create a handle (R3)."""
        self._state = State.CANCELLING
        self._report = report
        session_id, slot, n = self.session.session_id, self.slot, self.n

        def cancelled(_call: Call, answer: Answer, _sent_us: int) -> bool:
            if answer.status == Status.SESSION_EXPIRED:
                self._find_orphan(self.client.now_us)
                return True
            if not answer.final:
                if answer.status == Status.BAD_REQUEST:
                    self.client.attach_again(self.session)
                return False
            self._finish(report)
            return True

        call = Call(
            lambda i: (int(Op.CANCEL), i, session_id, slot, n), cancelled, session=session_id
        )
        self._start(call, now_us)

    def _find_orphan(self, now_us: int, cursor: str = "") -> None:
        """Find and release a grant of this key whose own lease outlives the session (R9)."""
        self._state = State.FINDING_ORPHAN
        key = (self.session.session_id, self.slot, self.n)
        report = self._report or AcquireResult(status=Status.SESSION_EXPIRED)
        resource, _, limit = by_strictness(self.claims)[0]

        def build(request_id: int) -> Request:
            # GET shows only the oldest holder, which is enough if there can be no other.
            if limit == 1:
                return (int(Op.GET), request_id, resource, False)
            return (int(Op.DESCRIBE), request_id, resource, cursor, LIST_PAGE_MAX, False)

        def seen(_call: Call, answer: Answer, _sent_us: int) -> bool:
            if answer.status in NOT_ALLOWED:
                self._finish(self._unverifiable())
                return True
            if not answer.final:
                return False
            infos: Sequence[answers.LockInfo] = ()
            following = ""
            if isinstance(answer, answers.Description):
                infos, following = answer.locks, answer.cursor
            elif isinstance(answer, answers.LockFound) and answer.lock is not None:
                infos = (answer.lock,)
            for info in infos:
                if (info.session, info.slot, info.n) == key and info.state != GrantState.WAITING:
                    self._release(info.token, report)
                    return True
            # The queue comes after all the holders, and need not be read.
            if following and not (infos and infos[-1].state == GrantState.WAITING):
                self._find_orphan(self.client.now_us, following)
            else:
                self._finish(report)
            return True

        self._start(Call(build, seen), now_us)

    def _release(self, token: int, report: AcquireResult | RaftlockError) -> None:
        def released(_call: Call, answer: Answer, _sent_us: int) -> bool:
            if not answer.final and answer.status not in NOT_ALLOWED:
                return False
            self._finish(report if answer.final else self._unverifiable())
            return True

        call = Call(lambda i: (int(Op.RELEASE), i, self.resource, token), released)
        self._start(call, self.client.now_us)

    def _unverifiable(self) -> OutcomeUnknown:
        """Return the error for a client that has lost the permission to find or release its grant."""
        why = f"this client may hold {self.resource!r} until the lease expires, and is no longer allowed to check"
        return OutcomeUnknown(why)

    def _finish(self, result: AcquireResult | RaftlockError) -> None:
        if self._state is State.DONE:
            return
        self._state = State.DONE
        if self._call is not None and not self._call.over:
            self.client.calls.finish(self._call)
        # Break the reference cycle through the call's callbacks.
        self._call = None
        if self._session is not None:
            self._session.slots.give_back(self.slot, self)
        self._on_done(result)
