"""Retries with backoff, and the matching of responses to requests.

A call (`Call`, after `ask(req, until)` in wire/PROTOCOL.md) is one request, attempted until it gets
a final response or times out.

Each attempt has its own request ID and send time. The time is read before the
bytes reach the socket, so a deadline that is counted from it is never too late.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol

from msgspec import Struct

from raftlock.client.core.timers import Timers
from raftlock.client.errors import (
    OutcomeUnknown,
    QuotaExceeded,
    RaftlockError,
    TooManyRequests,
    Unavailable,
    refusal_of,
)
from raftlock_wire.answers import Answer, NoQuorum, Overloaded
from raftlock_wire.link import Sender
from raftlock_wire.messages import Op
from raftlock_wire.reading import Array, id_of, read_answer
from raftlock_wire.shards import explained
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock_wire import requests

type Request = tuple[Any, ...] | requests.Request
"""`(code, id, *fields)` or its typed record."""
type Result = Callable[[Any], None]
"""A callback that is called once, with a value or a RaftlockError."""

BACKOFF_MIN_US = 10_000
BACKOFF_MAX_US = 500_000
ATTEMPT_TIMEOUT_US = 2_000_000
ATTEMPT_TIMEOUT_MAX_US = 16_000_000
REQUESTS_MAX = 16_384
NOT_ALLOWED = frozenset({Status.FORBIDDEN, Status.UNAUTHENTICATED})
"""Statuses that a retry would only get again, even when they are not marked final."""


class Rng(Protocol):
    """The source of jitter."""

    def random(self) -> float:
        """Return a number in [0, 1)."""


class Call(Struct, eq=False):
    """One request, retried until it gets a final response or times out."""

    build: Callable[[int], Request]
    """Builds the request, given a request ID."""
    on_answer: Callable[[Call, Answer, int], bool]
    """Takes the call, a response and that attempt's send time. Returns whether the call is over."""
    on_expired: Callable[[Call], None] | None = None
    until_us: int | None = None
    """When to give up, on the client's clock, or None for never."""
    session: int = 0
    """The session that must be attached to the connection first, or 0."""
    once: bool = False
    """Expire instead of retrying when an attempt gets no response."""
    on_rejected: Callable[[Call, RaftlockError], None] | None = None
    """Tells a waiting caller that the nodes reject this client's API key."""
    sender: Sender | None = None
    """On a gateway's link: whose request it is."""
    is_urgent: bool = False
    """On a gateway's link: whether it keeps or frees a lock."""
    weight: int = 1
    """On a gateway's link: how many requests it counts as, for its size."""
    patience_us: int = 0
    """No attempt times out sooner than this."""
    first_us: int = 0
    """When the first attempt was sent."""
    attempts: int = 0
    refused_attempts: int = 0
    """The number of attempts that a node refused outright, and that thus had no effect (R4)."""
    why: str = ""
    """The reason for the last such refusal."""
    refusal: Answer | None = None
    """The last such refusal."""
    over_rate: QuotaExceeded | None = None
    """The last response, if it says that the principal has exceeded its requests per second."""
    due_us: int = 0
    """When the next attempt is due, if none is in flight."""
    backoff_us: int = BACKOFF_MIN_US
    parked: bool = False
    """The call is waiting for an event, so no attempt is due."""
    over: bool = False
    request_id: int = 0
    """The ID of the attempt in flight, or 0."""
    sent_us: int = 0
    code: int = 0
    """The request code of the latest attempt, which tells how to read its answer."""


def must_retry(answer: Answer) -> bool:
    """Return whether a response says only that this attempt was not served."""
    status = Status(answer.status)
    again = status in (Status.NO_QUORUM, Status.UNKNOWN, Status.OVERLOADED)
    return not answer.final and (again or not status.known)


def failure(call: Call, unknown: str) -> RaftlockError:
    """Return the error for a call that timed out. Its message is empty if nothing was sent."""
    if call.attempts > call.refused_attempts:
        return OutcomeUnknown(unknown)
    return call.over_rate or Unavailable(call.why)


def rejection(call: Call, error: RaftlockError) -> RaftlockError:
    """Return the error for a rejected API key. An earlier attempt may have taken effect."""
    if call.attempts > call.refused_attempts:
        return OutcomeUnknown(
            f"the outcome is unknown, because the API key or JWT was rejected during the request: {error}"
        )
    return error


class Calls:
    """One client's unfinished calls, and the state of the connection that carries them."""

    def __init__(self, rng: Rng) -> None:
        self._rng = rng
        self._calls: dict[Call, None] = {}
        self._due: Timers[Call] = Timers()
        """Each call's `_due_us`, kept current by `_reschedule` and `_timers`."""
        self._attempts: dict[int, Call] = {}
        self._next_id = 1
        self.connected = False
        self._holds_back = False
        self._heard_us = self._arriving_us = 0
        self.silent = False
        """Whether an attempt timed out with nothing at all received since it was sent.

        A vanished host or a stopped process does not close its connections. Without this, retries
        would use the dead connection until the kernel gives up, about 15 minutes later.
        """
        self.round_trip_us = ATTEMPT_TIMEOUT_US
        """The fastest response on this connection: an upper bound on its round-trip time."""
        self.attempt_timeout_us = ATTEMPT_TIMEOUT_US
        """It grows while responses are slow. Otherwise a client would abandon every renewal."""
        self._timeout_has_changed = False
        self._attached: set[int] = set()
        self.outbox: list[Any] = []
        self.now_us = 0
        """The time of the client's latest input."""

    def __len__(self) -> int:
        return len(self._calls)

    def start(self, call: Call, now_us: int) -> Call:
        """Start a call, and queue its first attempt if the connection is ready."""
        call.due_us = now_us
        self._calls[call] = None
        self._send_if_due(call, now_us)
        self._reschedule(call)
        return call

    def bounded(
        self,
        build: Callable[[int], Request],
        answered: Callable[[Call, Answer, int], bool],
        until_us: int,
        done: Result,
        now_us: int,
    ) -> None:
        """Start a call that counts against REQUESTS_MAX and times out at `until_us`.

        On timeout, `done` gets OutcomeUnknown, or Unavailable if no node accepted an attempt.
        """
        if len(self) >= REQUESTS_MAX:
            raise TooManyRequests(
                f"this client already has {REQUESTS_MAX} pending requests, the maximum"
            )

        def timed_out(call: Call) -> None:
            done(failure(call, "the request timed out, and may or may not have taken effect"))

        def rejected(call: Call, error: RaftlockError) -> None:
            self.finish(call)
            done(rejection(call, error))

        self.start(Call(build, answered, timed_out, until_us, on_rejected=rejected), now_us)

    def finish(self, call: Call) -> None:
        """End a call. Later responses to it are ignored."""
        call.over = True
        self._calls.pop(call, None)
        self._due.drop(call)
        self._attempts.pop(call.request_id, None)
        call.request_id = 0

    def again(self, call: Call, now_us: int) -> None:
        """Abandon the attempt in flight, if any, and send another now."""
        if not call.over:
            self._attempts.pop(call.request_id, None)
            call.request_id = 0
            call.parked = False
            call.due_us = now_us
            self._send_if_due(call, now_us)
            self._reschedule(call)

    def park(self, call: Call) -> None:
        """Stop retrying a call while it waits for an event."""
        call.parked = True
        self._attempts.pop(call.request_id, None)
        call.request_id = 0
        self._reschedule(call)

    def _send_if_due(self, call: Call, now_us: int) -> None:
        if call.request_id or call.due_us > now_us or not self._can_send(call):
            return
        request_id = self._next_id
        self._next_id += 1
        call.request_id, call.sent_us = request_id, now_us
        if not call.attempts:
            call.first_us = now_us
        call.attempts += 1
        self._attempts[request_id] = call
        request = call.build(request_id)
        call.code = request[0] if isinstance(request, tuple) else request.code
        self._put(call.sender, request)

    def _put(self, _sender: Sender | None, request: Request) -> None:
        self.outbox.append(request)

    def _can_send(self, call: Call) -> bool:
        """Return whether an attempt could be sent now."""
        carried = not call.session or call.session in self._attached
        return self.connected and not (call.parked or self._holds_back) and carried

    def _due_us(self, call: Call) -> int | None:
        """Return the earliest of the call's timeout, its attempt's timeout and its next retry."""
        end_us = call.until_us
        if self._holds_back:
            return end_us
        if call.request_id:
            timeout_us = max(self.attempt_timeout_us, call.patience_us)
            next_us = max(call.sent_us, self._arriving_us) + timeout_us
        elif self._can_send(call):
            next_us = call.due_us
        else:
            return end_us
        return next_us if end_us is None else min(next_us, end_us)

    def _reschedule(self, call: Call) -> None:
        if not call.over:
            self._due.schedule(call, self._due_us(call))

    def answer(self, message: Array, now_us: int) -> None:
        """Pass a response to its call, unless that attempt was abandoned. Raise BadFrame."""
        call = self._attempts.get(id_of(message))
        if call is None or call.over:
            return
        answer = read_answer(call.code, message)
        del self._attempts[answer.id]
        call.request_id, call.over_rate = 0, None
        self.round_trip_us = min(self.round_trip_us, now_us - call.sent_us)
        if self.attempt_timeout_us > ATTEMPT_TIMEOUT_US:
            self._expect_delay(now_us - call.sent_us)
        if call.on_answer(call, answer, call.sent_us):
            self.finish(call)
        elif not call.parked and not call.request_id:
            self._back_off(call, answer, now_us)
            self._reschedule(call)

    def _expect_delay(self, delay_us: int) -> None:
        self.attempt_timeout_us = min(max(2 * delay_us, ATTEMPT_TIMEOUT_US), ATTEMPT_TIMEOUT_MAX_US)
        self._timeout_has_changed = True

    def _timers(self) -> Timers[Call]:
        """Return `_due`, brought up to date. Doing that for each slow response would be quadratic."""
        if self._timeout_has_changed:
            self._timeout_has_changed = False
            for call in self._attempts.values():
                self._reschedule(call)
        return self._due

    def _back_off(self, call: Call, answer: Answer, now_us: int) -> None:
        pause_us = call.backoff_us
        if isinstance(answer, Overloaded):
            pause_us = max(pause_us, min(answer.retry_after_ms * 1_000, BACKOFF_MAX_US))
            error = refusal_of(answer)
            call.over_rate = error if isinstance(error, QuotaExceeded) else None
        if isinstance(answer, Overloaded | NoQuorum):
            call.refused_attempts += 1
            call.refusal = answer
            why = explained(answer.reason) if isinstance(answer, Overloaded) else answer.why
            call.why = f"no node accepted the request in time: {Status(answer.status).name} ({why})"
        if call.over_rate is not None:
            call.why = str(call.over_rate)
        call.backoff_us = min(call.backoff_us * 2, BACKOFF_MAX_US)
        call.due_us = now_us + self.jittered(pause_us)

    def jittered(self, pause_us: int) -> int:
        """Scale a delay by 0.5 to 1.5, so that clients that failed together retry apart."""
        return int(pause_us * (0.5 + self._rng.random()))

    # The connection

    @property
    def awaits_answer(self) -> bool:
        """Whether an attempt is in flight, and would be lost with the connection."""
        return len(self._attempts) > 0

    @property
    def unrepeated(self) -> dict[int, Call]:
        """The calls in flight that allow only one attempt, such as renewals, by request ID."""
        return {request_id: call for request_id, call in self._attempts.items() if call.once}

    @property
    def is_awaited(self) -> bool:
        """Whether any call has a caller, or a timeout. The others can linger for ever."""
        return any(call.until_us is not None or call.on_rejected for call in self._calls)

    def silence_us(self, now_us: int) -> int:
        """Return how long the node has been silent with an attempt in flight, or 0 if none is."""
        # The dict is in order of sending, so the first attempt is the oldest.
        for call in self._attempts.values():
            return max(0, now_us - max(call.sent_us, self._heard_us))
        return 0

    def probe(self) -> None:
        """Send a liveness probe. Any running node answers it at once; the content is ignored."""
        self.tell(lambda request_id: (int(Op.NODE_STATUS), request_id))

    def tell(self, build: Callable[[int], Request]) -> None:
        """Send a request once on this connection, and ignore its answer."""
        self._put(None, build(self._next_id))
        self._next_id += 1

    def heard(self, now_us: int) -> None:
        """Record that something was received."""
        self._heard_us = now_us
        self.silent = False

    def arriving(self, now_us: int) -> None:
        """Record progress on a large frame, which postpones the attempts' timeouts.

        Other responses are queued behind it, and a retry would only fetch it twice.
        """
        self._arriving_us = now_us
        self.heard(now_us)

    def got_connection(self) -> None:
        """Handle a new connection, which has no session attached yet."""
        self.connected = True
        self.round_trip_us = ATTEMPT_TIMEOUT_US
        for call in self._calls:
            self._reschedule(call)

    def hold_back(self, *, holds: bool) -> None:
        """Stop or resume sending attempts before a move. Those in flight do not time out meanwhile."""
        self._holds_back = holds
        for call in self._calls:
            self._reschedule(call)

    def attach(self, session: int) -> None:
        """Record that a session is attached, so that its calls can be sent."""
        self._attached.add(session)
        self._reschedule_session(session)

    def detach(self, session: int) -> None:
        """Hold back a session's calls until it is attached again."""
        self._attached.discard(session)
        self._reschedule_session(session)

    def _reschedule_session(self, session: int) -> None:
        for call in self._calls:
            if call.session == session:
                self._reschedule(call)

    def lost_connection(self, now_us: int) -> None:
        """Handle a lost connection. Unanswered attempts are retried on the next one."""
        self.connected = False
        self.silent = False
        self._attached.clear()
        self.outbox.clear()
        self._attempts.clear()
        for call in self._calls:
            self._unanswered(call, now_us)
            self._reschedule(call)

    def rejected(self, error: RaftlockError) -> None:
        """Handle a rejected API key. Renewals and releases go on, as it may become valid again."""
        for call in list(self._calls):
            if call.on_rejected is not None and not call.over:
                call.on_rejected(call, error)

    def expire_all(self, now_us: int) -> None:
        """Time out every call at the next `tick`."""
        for call in self._calls:
            call.until_us = now_us
            self._reschedule(call)

    # Time

    def tick(self, now_us: int) -> None:
        """Time out attempts and calls, and send the attempts that are due."""
        timeout_us = self.attempt_timeout_us
        for call in self._timers().take_due(now_us):
            if call.over:
                continue
            waited_us = now_us - max(call.sent_us, self._arriving_us)
            if call.request_id and waited_us >= max(timeout_us, call.patience_us):
                self._expect_delay(timeout_us)
                self.silent = self.silent or self._heard_us <= call.sent_us
                self._attempts.pop(call.request_id, None)
                self._unanswered(call, now_us)
            if call.until_us is not None and now_us >= call.until_us:
                self.finish(call)
                if call.on_expired is not None:
                    call.on_expired(call)
                continue
            self._send_if_due(call, now_us)
            self._reschedule(call)

    def _unanswered(self, call: Call, now_us: int) -> None:
        """Make the next attempt due now, or expire the call if it allows only one."""
        call.request_id = 0
        call.due_us = now_us
        if call.once:
            call.until_us = now_us

    def next_deadline_us(self) -> int | None:
        """Return when `tick` is next due, or None."""
        return self._timers().next_us()
