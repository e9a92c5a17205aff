"""Asking until there is a final answer: attempts, retries with backoff, and what each answer belongs to.

`ask(req, until)` of the contract: each attempt has its own request id and its own time of sending, which is read
before the bytes go to the socket. It owns requests under way. It must not know what they are about.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from raftlock.client.core.timers import Timers
from raftlock.client.errors import (
    OutcomeUnknown,
    RaftlockError,
    TooManyRequests,
    Unavailable,
)
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

type Request = tuple[Any, ...]
type Answer = tuple[Any, ...]
type Result = Callable[[Any], None]
"""Called once, with a value or a RaftlockError."""

BACKOFF_MIN_US = 10_000
BACKOFF_MAX_US = 500_000
ATTEMPT_TIMEOUT_US = 2_000_000
REQUESTS_MAX = 16_384
NOT_ALLOWED = frozenset({Status.FORBIDDEN, Status.UNAUTHENTICATED})
"""Answers that say who may not ask something. Asked again it would be the same, also where they are not final."""


class Rng(Protocol):
    """Where jitter comes from."""

    def random(self) -> float:
        """Return a number from 0 up to 1."""


@dataclass(slots=True, eq=False)
class Ask:
    """One request that is repeated until it is answered for good, or its time is up."""

    build: Callable[[int], Request]
    """Makes the request with a request id."""
    on_answer: Callable[[Ask, Answer, int], bool]
    """Takes (ask, answer, when that attempt was sent); returns whether the ask is over."""
    on_expired: Callable[[Ask], None] | None = None
    until_us: int | None = None
    """On the client's clock; None: for ever."""
    session: int = 0
    """The session that must be attached on the connection; 0: none."""
    once: bool = False
    """It has expired when its one attempt got no answer: whoever asked looks first at what is still worth asking."""
    on_rejected: Callable[[Ask, RaftlockError], None] | None = None
    """Tells a waiting caller that the nodes reject this client's access key."""
    first_us: int = 0
    """When the first attempt was sent."""
    attempts: int = 0
    not_taken: int = 0
    """How many of them no node took, as it said itself: these have no effect (R4)."""
    why: str = ""
    """What the last of these was answered."""
    due_us: int = 0
    """When the next attempt is due; only while none is under way."""
    backoff_us: int = BACKOFF_MIN_US
    parked: bool = False
    """Waits for an event: no attempt is due."""
    over: bool = False
    request_id: int = 0
    """Of the attempt under way; 0: none."""
    sent_us: int = 0


def failure(ask: Ask, unknown: str) -> RaftlockError:
    """Return how an ask ended that had no final answer. What no node took was not done; the text is empty if none was asked."""
    if ask.attempts > ask.not_taken:
        return OutcomeUnknown(unknown)
    return Unavailable(ask.why)


def rejection(ask: Ask, error: RaftlockError) -> RaftlockError:
    """Return how an ask ends when the access key is rejected. An attempt sent before that may have taken effect."""
    if ask.attempts > ask.not_taken:
        return OutcomeUnknown(
            f"the outcome is unknown, because the API key was rejected during the request: {error}"
        )
    return error


class Asking:
    """All asks of one client, and the one connection that they go over."""

    def __init__(self, rng: Rng) -> None:
        self._rng = rng
        self._asks: dict[Ask, None] = {}
        self._due: Timers[Ask] = Timers()
        """When each ask has work: what `_due_us` says of it, kept up by `_look_again`."""
        self._attempts: dict[int, Ask] = {}
        self._next_id = 1
        self.connected = False
        self._heard_us = self._arriving_us = 0
        self.silent = False
        """Whether the connection brought nothing at all while an attempt waited for its answer in vain.

        A host that vanished closes nothing, and neither does a process that is stopped: asking again over the same
        connection would go on until the kernel gives it up, a quarter of an hour later.
        """
        self.quickest_us = ATTEMPT_TIMEOUT_US
        """The least time that an answer took over this connection: the way there and back is no longer."""
        self._attached: set[int] = set()
        self.outbox: list[Request] = []
        self.now_us = 0
        """The client's clock, as it was when the client was last called."""

    def __len__(self) -> int:
        return len(self._asks)

    def start(self, ask: Ask, now_us: int) -> Ask:
        """Begin to ask."""
        ask.due_us = now_us
        self._asks[ask] = None
        self._try(ask, now_us)
        self._look_again(ask)
        return ask

    def bounded(
        self,
        build: Callable[[int], tuple[Any, ...]],
        answered: Callable[[Ask, Answer, int], bool],
        until_us: int,
        done: Result,
        now_us: int,
    ) -> None:
        """Ask until `until_us`; then `done` gets OutcomeUnknown, or Unavailable if no node took it."""
        if len(self) >= REQUESTS_MAX:
            raise TooManyRequests(
                f"this client already has {REQUESTS_MAX} pending requests, the maximum"
            )

        def given_up(ask: Ask) -> None:
            done(failure(ask, "the request timed out, and may or may not have taken effect"))

        def rejected(ask: Ask, error: RaftlockError) -> None:
            self.finish(ask)
            done(rejection(ask, error))

        self.start(Ask(build, answered, given_up, until_us, on_rejected=rejected), now_us)

    def finish(self, ask: Ask) -> None:
        """Stop asking."""
        ask.over = True
        self._asks.pop(ask, None)
        self._due.drop(ask)
        self._attempts.pop(ask.request_id, None)
        ask.request_id = 0

    def again(self, ask: Ask, now_us: int) -> None:
        """Ask again at once."""
        if not ask.over:
            self._attempts.pop(ask.request_id, None)
            ask.request_id = 0
            ask.parked = False
            ask.due_us = now_us
            self._try(ask, now_us)
            self._look_again(ask)

    def park(self, ask: Ask) -> None:
        """Wait for an event instead of asking again."""
        ask.parked = True
        self._attempts.pop(ask.request_id, None)
        ask.request_id = 0
        self._look_again(ask)

    def _try(self, ask: Ask, now_us: int) -> None:
        if ask.request_id or ask.due_us > now_us or not self._may_go(ask):
            return
        request_id = self._next_id
        self._next_id += 1
        ask.request_id, ask.sent_us = request_id, now_us
        if not ask.attempts:
            ask.first_us = now_us
        ask.attempts += 1
        self._attempts[request_id] = ask
        self.outbox.append(ask.build(request_id))

    def _may_go(self, ask: Ask) -> bool:
        """Return whether the connection, as it is, would carry an attempt."""
        carried = not ask.session or ask.session in self._attached
        return self.connected and not ask.parked and carried

    def _due_us(self, ask: Ask) -> int | None:
        """Return when `tick` has work with an ask: its end, an attempt's, or the next attempt."""
        end_us = ask.until_us
        if ask.request_id:
            next_us = max(ask.sent_us, self._arriving_us) + ATTEMPT_TIMEOUT_US
        elif self._may_go(ask):
            next_us = ask.due_us
        else:
            return end_us
        return next_us if end_us is None else min(next_us, end_us)

    def _look_again(self, ask: Ask) -> None:
        if not ask.over:
            self._due.keep(ask, self._due_us(ask))

    def answer(self, message: Answer, now_us: int) -> None:
        """Take an answer. One to an attempt that was given up says nothing."""
        ask = self._attempts.pop(message[0], None)
        if ask is None or ask.over:
            return
        ask.request_id = 0
        self.quickest_us = min(self.quickest_us, now_us - ask.sent_us)
        if ask.on_answer(ask, message, ask.sent_us):
            self.finish(ask)
        elif not ask.parked and not ask.request_id:
            self._later(ask, message, now_us)
            self._look_again(ask)

    def _later(self, ask: Ask, message: Answer, now_us: int) -> None:
        pause_us = ask.backoff_us
        if message[1] == Status.OVERLOADED:
            pause_us = max(pause_us, min(int(message[3]) * 1_000, BACKOFF_MAX_US))
        if message[1] in (Status.OVERLOADED, Status.NO_QUORUM):
            ask.not_taken += 1
            reason = message[4] if message[1] == Status.OVERLOADED else message[3]
            ask.why = f"no node accepted the request in time: {Status(message[1]).name} ({reason})"
        ask.backoff_us = min(ask.backoff_us * 2, BACKOFF_MAX_US)
        ask.due_us = now_us + self.jittered(pause_us)

    def jittered(self, pause_us: int) -> int:
        """Return a pause of half to one and a half as long: clients that failed together do not come back together."""
        return int(pause_us * (0.5 + self._rng.random()))

    # the connection

    @property
    def awaits_answer(self) -> bool:
        """Return whether an attempt is under way, which would be lost with the connection."""
        return len(self._attempts) > 0

    def silence_us(self, now_us: int) -> int:
        """Return for how long nothing has come while an attempt waits for its answer; 0 if none waits."""
        # Attempts stand in the order in which they were sent.
        for ask in self._attempts.values():
            return max(0, now_us - max(ask.sent_us, self._heard_us))
        return 0

    def probe(self) -> None:
        """Ask the node how it is: whoever runs answers that at once, and the answer itself is of no use."""
        self.outbox.append((int(Op.NODE_STATUS), self._next_id))
        self._next_id += 1

    def heard(self, now_us: int) -> None:
        """Learn that something came over the connection."""
        self._heard_us = now_us
        self.silent = False

    def arriving(self, now_us: int) -> None:
        """Learn that a large answer has come in part: all others come behind it, and asked again it would come twice."""
        self._arriving_us = now_us
        self.heard(now_us)

    def got_connection(self) -> None:
        """Learn that there is a connection, which carries no session yet."""
        self.connected = True
        self.quickest_us = ATTEMPT_TIMEOUT_US
        for ask in self._asks:
            self._look_again(ask)

    def attach(self, session: int) -> None:
        """Learn that the connection carries a session: what names it goes out from here on."""
        self._attached.add(session)
        self._look_again_at(session)

    def detach(self, session: int) -> None:
        """Learn that the connection does not carry a session."""
        self._attached.discard(session)
        self._look_again_at(session)

    def _look_again_at(self, session: int) -> None:
        for ask in self._asks:
            if ask.session == session:
                self._look_again(ask)

    def lost_connection(self, now_us: int) -> None:
        """Learn that the connection is gone: what had no answer is asked again over the next one."""
        self.connected = False
        self.silent = False
        self._attached.clear()
        self.outbox.clear()
        self._attempts.clear()
        for ask in self._asks:
            self._unanswered(ask, now_us)
            self._look_again(ask)

    def rejected(self, error: RaftlockError) -> None:
        """Learn that the nodes reject the access key. Renewals and releases go on: the key may become valid again."""
        for ask in list(self._asks):
            if ask.on_rejected is not None and not ask.over:
                ask.on_rejected(ask, error)

    # time

    def tick(self, now_us: int) -> None:
        """Send what is due, give up what is over, and repeat what was not answered in time."""
        for ask in self._due.take_due(now_us):
            if ask.over:
                continue
            waited_us = now_us - max(ask.sent_us, self._arriving_us)
            if ask.request_id and waited_us >= ATTEMPT_TIMEOUT_US:
                self.silent = self.silent or self._heard_us <= ask.sent_us
                self._attempts.pop(ask.request_id, None)
                self._unanswered(ask, now_us)
            if ask.until_us is not None and now_us >= ask.until_us:
                self.finish(ask)
                if ask.on_expired is not None:
                    ask.on_expired(ask)
                continue
            self._try(ask, now_us)
            self._look_again(ask)

    @staticmethod
    def _unanswered(ask: Ask, now_us: int) -> None:
        """Let the next attempt be due at once, or the ask be over."""
        ask.request_id = 0
        ask.due_us = now_us
        if ask.once:
            ask.until_us = now_us

    def next_deadline_us(self) -> int | None:
        """Return when `tick` has work, or None."""
        return self._due.next_us()
