"""A gateway's client of one shard. It is driven like any `ClientSession`, but holds no lock itself."""

from collections.abc import Callable
from typing import cast

from msgspec.structs import replace

from raftlock.client.core.core import ClientSession
from raftlock.client.core.retry import Call, Rng, must_retry
from raftlock.client.core.session import Sessions, SessionView
from raftlock.client.core.timers import Timers
from raftlock.client.errors import RaftlockError
from raftlock.gateways.core import errors
from raftlock.gateways.core.acquire import ANSWER_TIMEOUT_US, CallerAcquire
from raftlock.gateways.core.calls import WEIGHT_SIZE, FairCalls
from raftlock.gateways.core.errors import NotServed
from raftlock.gateways.core.keyed import KeyedAcquire
from raftlock.gateways.core.sessions import SESSION_TTL_MS, SessionPool
from raftlock_wire.answers import (
    Answer,
    GrantedEvent,
    LeaseAnswer,
    Pushed,
    Renewed,
    TimeoutEvent,
    WatchedEvent,
)
from raftlock_wire.keys import KeysWatched
from raftlock_wire.limits import SLOTS_MAX
from raftlock_wire.link import Sender
from raftlock_wire.reading import Array
from raftlock_wire.requests import AckKeyEvents, NodeStatus, Request, WatchAck
from raftlock_wire.status import Status

type Reply = Callable[[Answer | NotServed, int], None]
"""Takes a request's outcome, and when the attempt that got it was sent."""


class LinkSession(ClientSession):
    """The calls, sessions and watches of all callers of one worker on one shard."""

    def __init__(self, *, rng: Rng, nonces: Callable[[], bytes]) -> None:
        super().__init__(rng=rng, nonces=nonces, session_ttl_ms=SESSION_TTL_MS)
        self.calls = self.window = FairCalls(rng)
        self._pool = SessionPool(
            self.calls, nonces=nonces, opened=self._session_opened, refused=self._session_refused
        )
        self._sessions = cast("Sessions", self._pool)
        self.slots_max = SLOTS_MAX
        """Lower once the cluster has refused a slot."""
        self.acquires: dict[CallerAcquire, None] = {}
        """Those that are unfinished, including abandoned ones whose cancel is not confirmed."""
        self.patience: Timers[CallerAcquire] = Timers()
        """Acquires whose callers wait for a session or for a cancel."""
        self.keyed_waiters: dict[int, dict[KeyedAcquire, None]] = {}
        """By session."""
        self.watches: dict[int, Callable[[Pushed | None], None]] = {}
        """By number: who gets a watch's events, and None when the connection is lost."""
        self.is_stopping = False
        self.last_watch = 0

    # Acquires

    def start(self, acquire: CallerAcquire) -> None:
        """Start an acquire at `now_us`."""
        self.acquires[acquire] = None
        acquire.start(self.now_us)

    def place(self, acquire: CallerAcquire, now_us: int) -> None:
        """Give an acquire a slot, now or when another session is open."""
        if (session := self._pool.with_room(self.slots_max, now_us)) is not None:
            self._begin(session, acquire, now_us)
        else:
            self._waiting[acquire] = None
            self.patience.schedule(acquire, acquire.limit_us)

    def _session_opened(self, _session: SessionView) -> None:
        waiting, self._waiting = self._waiting, {}
        for acquire in cast("dict[CallerAcquire, None]", waiting):
            self.patience.drop(acquire)
            self.place(acquire, self.now_us)

    def stop(self, now_us: int) -> None:
        """End every wait, also those that begin from now on."""
        self.calls.now_us, self.is_stopping = now_us, True
        for acquire in list(self.acquires):
            acquire.leave_queue(now_us)

    # Other requests

    def send(
        self,
        sender: Sender | None,
        request: Request | Callable[[int], Request],
        until_us: int | None,
        reply: Reply,
        *,
        is_urgent: bool = False,
        is_patient: bool = False,
        ends: Callable[[Answer], bool] | None = None,
        once: bool = False,
        patience_us: int = 0,
        size: int = 0,
        locks: int = 1,
    ) -> Call:
        """Repeat a request from `now_us` on, until its answer is final or a refusal.

        One that `is_patient` also waits for its principal's rate of requests. `ends` sees each answer first, and
        may make it the outcome. With `once`, an attempt that gets no answer is the last. An attempt lasts at least
        `patience_us`. A request that may be large needs its `size` in bytes, and a RENEW the number of its `locks`.
        A function builds each attempt from its id.
        """

        def answered(call: Call, answer: Answer, sent_us: int) -> bool:
            if ends is not None and ends(answer):
                reply(answer, sent_us)
                return True
            # A RENEW that has decided some leases is over: they count from this attempt, not from a later one.
            if isinstance(answer, Renewed) and not answer.final and _is_undecided(answer):
                call.refused_attempts += all(one.status != Status.UNKNOWN for one in answer.items)
                return False
            if not must_retry(answer):
                is_ok = answer.status == Status.OK
                reply(answer if is_ok else errors.outcome_of(call, answer), sent_us)
            elif not is_patient and (failure := errors.early_failure(call, answer, self.now_us)):
                reply(failure if isinstance(failure, NotServed) else answer, sent_us)
            else:
                return False
            return True

        call = Call(
            request if callable(request) else lambda request_id: replace(request, id=request_id),
            answered,
            lambda call: reply(errors.not_served(call), call.sent_us),
            until_us,
            sender=sender,
            is_urgent=is_urgent,
            once=once,
            patience_us=patience_us,
            weight=locks + size // WEIGHT_SIZE,
        )
        return self.calls.start(call, self.now_us)

    def give_up(self, call: Call) -> None:
        """End an unfinished call of `send`, but only after its attempt in flight, whose answer its `ends` must accept."""
        call.once = True
        if not call.request_id and call.on_expired is not None:
            self.calls.finish(call)
            call.on_expired(call)
            # It may stay in the window's queue for seconds, and must not keep a large request there.
            call.build, call.weight = NodeStatus, 1

    def tell(self, request: Request) -> None:
        """Send a request about a watch, whose number means nothing on a later connection, and ignore the answer."""
        if self.calls.connected:
            self.calls.tell(lambda request_id: replace(request, id=request_id))

    # Input

    def received(self, leader_id: int, messages: list[Array], now_us: int) -> None:
        """Handle the messages of one frame."""
        super().received(leader_id, messages, now_us)
        self.window.refill(now_us)

    def event(self, event: Pushed, now_us: int) -> None:
        """Pass an event to its watch, keyed waiters or session."""
        if isinstance(event, KeysWatched) and event.wants_ack:
            self.tell(AckKeyEvents(0))
        if (number := getattr(event, "watch", 0)) in self.watches:
            self.watches[number](event)
        elif isinstance(event, WatchedEvent):
            self.acknowledge(number, more=False)
        elif isinstance(event, GrantedEvent | TimeoutEvent) and event.session in self.keyed_waiters:
            for acquire in list(self.keyed_waiters[event.session]):
                acquire.event(event, now_us)
        else:
            super().event(event, now_us)

    def acknowledge(self, number: int, *, more: bool) -> None:
        """Ask for a watch's next changes, or close it."""
        self.tell(WatchAck(0, number, more))

    def disconnected(self, now_us: int) -> None:
        """Handle the loss of the connection, which ends its watches."""
        super().disconnected(now_us)
        watches, self.watches, self.slots_max = self.watches, {}, SLOTS_MAX
        for listener in watches.values():
            listener(None)

    def rejected(self, error: RaftlockError, now_us: int) -> None:
        """Do nothing. No caller is to blame if the gateway's own key is refused, and its calls time out."""

    def cluster_gone(self, now_us: int, why: str = "its cluster was replaced") -> None:
        """End the acquires that the old cluster knew of."""
        super().cluster_gone(now_us, why)
        for acquire in [one for one in self.acquires if isinstance(one, KeyedAcquire)]:
            acquire.cluster_gone()

    def abandon(self, why: str, now_us: int) -> None:
        """Fail every request, because no connection will follow. An acquire would otherwise wait for a new session."""
        self.disconnected(now_us)
        for acquire in list(self.acquires):
            acquire.lose_patience(why, now_us)
        super().abandon(why, now_us)

    def tick(self, now_us: int) -> None:
        """Run the timers."""
        super().tick(now_us)
        for acquire in self.patience.take_due(now_us):
            acquire.lose_patience(self.why_no_session, now_us)
        if (end_us := self._waits_end_us) is not None and now_us >= end_us:
            self.window.cut_off_us = None
            for acquire in list(self.acquires):
                acquire.cut_off(now_us)
        self.window.refill(now_us)

    @property
    def _waits_end_us(self) -> int | None:
        """When the waiters are told that no node of their shard can be reached."""
        return (
            None if (since_us := self.window.cut_off_us) is None else since_us + ANSWER_TIMEOUT_US
        )

    def next_deadline_us(self) -> int | None:
        """Return when `tick` is next due, or None."""
        times = (super().next_deadline_us(), self.patience.next_us(), self._waits_end_us)
        return min((at_us for at_us in times if at_us is not None), default=None)


def _is_undecided(answer: Renewed) -> bool:
    return all(type(item) is LeaseAnswer for item in answer.items)
