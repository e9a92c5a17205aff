"""An in-process connection to the local node, which speaks the wire protocol as a remote client would.

It retries a request until the answer is final, and tracks whether an unanswered attempt may have taken effect (R4).
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec import Struct

from raftlock.gateways.local.deadline import Deadline
from raftlock.gateways.local.errors import (
    InvalidCredentials,
    NotServed,
    refusal_of,
    renewal_refusal_of,
)
from raftlock.gateways.local.model import Caller
from raftlock.transport.ports import LocalNode
from raftlock_wire import quotas
from raftlock_wire.answers import (
    Answer,
    Goodbye,
    LeaseAnswer,
    LeaseState,
    NoQuorum,
    Overloaded,
    Pushed,
    Renewed,
    Welcome,
)
from raftlock_wire.codec import unpack_own
from raftlock_wire.limits import PROTOCOL_VERSION
from raftlock_wire.messages import TOKEN_EXPIRES_IN, Event, Op
from raftlock_wire.own import pack_own
from raftlock_wire.shards import explained
from raftlock_wire.status import Status

type Array = tuple[Any, ...]

ANSWER_TIMEOUT_S = 5.0
"""How long a request is retried without a final answer."""
ATTEMPT_TIMEOUT_S = 2.0
BACKOFF_MIN_S = 0.01
BACKOFF_MAX_S = 0.5
EVENTS_MAX = 64
"""Older events are dropped. A waiting acquire detects that and asks again, and a watch ends."""
TOKEN_MARGIN_S = 0.5
"""This long before its token expires, a connection is no longer reused, and a wait on it ends."""
RETRIED = frozenset({int(Status.NO_QUORUM), int(Status.UNKNOWN), int(Status.OVERLOADED)})

_HELLO_ID = 1


class Reply(Struct, frozen=True):
    """An answer that is not retried, with the send times that a lease is counted from."""

    array: Array
    status: Status
    final: bool
    """Whether the answer settles the request, and not only this attempt."""
    first_sent_s: float
    """When the first attempt was sent."""
    sent_s: float
    """When the answered attempt was sent."""
    attempts: int
    is_in_doubt: bool = False
    """Whether it settles only this attempt, and an earlier one may still take effect."""

    def read[T: Answer](self, kind: type[T]) -> T:
        """Return the answer as this type, which the operation and the status determine."""
        return kind.from_array(self.array)

    def expect(self, *statuses: Status) -> None:
        """Raise `Refused` unless the status is one of these."""
        if self.status not in statuses:
            raise refusal_of(self.array)

    def renewed_ttl_ms(self) -> int:
        """Return the TTL in an OK answer to the renewal of one lease, or raise `Refused`."""
        item: Any
        (item,) = self.read(Renewed).items
        if LeaseAnswer.from_array(item).status != Status.OK:
            raise renewal_refusal_of(item)
        return LeaseState.from_array(item).ttl_ms


@dataclass(slots=True)
class Session:
    """A session that is attached to a connection."""

    id: int
    nonce: bytes
    used_s: float
    """When the last answered request that restarts its TTL was sent."""
    n: int = 0
    """The number of its latest acquire (R1)."""


class LocalConnection:
    """A `ClientPort` that carries one request at a time. Call `open` first and `finish` last."""

    def __init__(
        self,
        node: LocalNode,
        caller: Caller,
        *,
        clock: Callable[[], float],
        jitter: Callable[[], float],
        label: str = "",
    ) -> None:
        """`label` precedes the reason why a request was not served."""
        self._node = node
        self._label = label
        self.address = caller.address
        self.principal = caller.principal
        self.wanted = True
        self.tag = 0
        self._credentials = caller.credentials
        self.clock = clock
        self._jitter = jitter
        self._next_id = _HELLO_ID + 1
        self._awaited_id = 0
        self._answer: asyncio.Future[Array | None] | None = None
        self._deadline = Deadline()
        self._unanswered = 0
        self.session: Session | None = None
        """The session of its acquires."""
        self._events: deque[Array] = deque(maxlen=EVENTS_MAX)
        self.dropped_events = False
        self._event_arrived = asyncio.Event()
        self.closed_because = ""
        """Why the connection was closed, or "" while it is open."""
        self._is_interrupted = False
        """Whether `_restore` must succeed before the next attempt. Only a connection to another shard is ever interrupted."""
        self._lost_because = ""
        """Why it last lost its node, if it ever has."""
        self._credentials_refused = False
        self._is_welcome = False
        self._is_turned_away = False
        """Whether the node refused the hello, and so has read nothing that followed it."""
        self._greeted = asyncio.Event()
        self.usable_until_s = math.inf
        """Shortly before the node closes the connection because its token expires."""
        self.is_underway = False
        """Whether the cluster has accepted a part of the caller's operation. If so, the rest waits for
        the principal's rate of requests. Otherwise a low rate would never let it finish."""

    @property
    def reusable(self) -> bool:
        """Return whether it is open, and the node has answered all its attempts."""
        is_unsettled = self.closed_because or self._unanswered or self._is_interrupted
        return not is_unsettled and self.clock() < self.usable_until_s

    def open(self, client_name: str) -> None:
        """Attach to the node and send the hello. Raise NotServed if the node refuses clients."""
        why = self._node.attach(self)
        if why:
            raise NotServed(unknown=False, why=why)
        self._send_hello(client_name)

    def _send_hello(self, client_name: str) -> None:
        hello = (
            int(Op.HELLO), _HELLO_ID, PROTOCOL_VERSION, PROTOCOL_VERSION, None, self._credentials, client_name,
        )  # fmt: skip
        self._node.client_frame(self, pack_own([hello]))

    async def greeted(self) -> None:
        """Wait until the hello is answered or the connection closed. Then `principal` is that of its JWT."""
        await self._greeted.wait()

    def bind(self) -> None:
        """Note that the node keeps a watch for this connection, which no other node could continue."""

    def close_session(self) -> None:
        """Close the session, if there is one, without waiting for the answer. `finish` must follow."""
        if self.session is not None and self.reusable:
            request = (int(Op.CLOSE_SESSION), self._take_id(), self.session.id)
            self._node.client_frame(self, pack_own([request]))

    def finish(self) -> None:
        """Detach from the node. As with any disconnect, this releases no lock."""
        self.close()
        self._deadline.close()
        self._node.client_disconnected(self)

    # Called by the node

    def send(self, payload: bytes) -> None:
        """Dispatch a frame of answers and events."""
        _leader, *messages = unpack_own(payload)
        for message in messages:
            request_id = message[0]
            if request_id == 0:
                self._event(message)
            elif request_id == _HELLO_ID:
                self._hello_answered(message)
            else:
                self._unanswered -= 1
                if request_id == self._awaited_id:
                    self._end_attempt(message)

    def close(self) -> None:
        """Wake everything that waits: no further answer or event will arrive."""
        self.closed_because = self.closed_because or "the node dropped the request"
        self._end_attempt()
        self._event_arrived.set()
        self._greeted.set()

    def want_input(self, wanted: bool) -> None:
        """Ignore backpressure, since only one request is in progress at a time."""

    def _hello_answered(self, answer: Array) -> None:
        status = Answer.from_array(answer).status
        self._credentials_refused |= status == Status.UNAUTHENTICATED
        if status == Status.OK:
            self._is_welcome = True
            left_ms = Welcome.from_array(answer).limits.get(TOKEN_EXPIRES_IN, math.inf)
            self.usable_until_s = self.clock() + left_ms / 1_000 - TOKEN_MARGIN_S
            self._greeted.set()

    def _event(self, event: Array) -> None:
        if Pushed.from_array(event).code == Event.GOODBYE:
            self._goodbye(Goodbye.from_array(event))
            return
        self.dropped_events |= len(self._events) == EVENTS_MAX
        self._events.append(event)
        self._event_arrived.set()

    def _goodbye(self, goodbye: Goodbye) -> None:
        self.closed_because = goodbye.text
        self._is_turned_away = not self._is_welcome and goodbye.cause in ("hello", "refused")

    # Requests

    async def call(self, op: Op, *fields: object, until_s: float | None) -> Reply:
        """Retry a request until its answer is final, QUEUED or a refusal.

        Raise NotServed at `until_s` or when the connection closes. With None there is no time limit.
        """
        backoff_s = BACKOFF_MIN_S
        attempts = 0
        unknown = False
        why = "the cluster did not respond"
        retry_after_ms = 0
        first_sent_s = sent_s = self.clock()
        while not self.closed_because:
            if self._is_interrupted:
                if why := await self._restore(until_s):
                    break
                sent_s = self.clock()
            attempts += 1
            array = await self._attempt(op, fields, attempt_timeout_s(sent_s, until_s))
            if self._is_turned_away:
                break
            reply = None
            if array is not None:
                _, status, final = array[:3]
                reply = Reply(
                    array,
                    Status(status),
                    final,
                    first_sent_s,
                    sent_s,
                    attempts,
                    unknown and not final,
                )
                if _is_over_rate(reply) and not (unknown or self.is_underway):
                    raise refusal_of(array)
                if not _needs_retry(reply):
                    self.is_underway |= op is not Op.OPEN_SESSION
                    return reply
            pause_s = backoff_s * (0.5 + self._jitter())
            if reply is None or _may_have_taken_effect(reply):
                unknown = True
                why = self.closed_because or "the cluster did not confirm the request in time"
            else:
                why, retry_after_ms = _why_not_taken(reply)
                pause_s = max(pause_s, retry_after_ms / 1_000)
            if until_s is not None and self.clock() + pause_s >= until_s:
                break
            backoff_s = min(backoff_s * 2, BACKOFF_MAX_S)
            await asyncio.sleep(pause_s)
            sent_s = self.clock()
        # Another node's refusal of the credentials says nothing about an attempt through a node that was lost.
        if self._credentials_refused and not (unknown and self._lost_because):
            raise InvalidCredentials(unknown=False, why=self.closed_because)
        why = self._label + (self.closed_because or why)
        raise NotServed(unknown=unknown, why=why, retry_after_ms=retry_after_ms)

    async def _restore(self, until_s: float | None) -> str:
        """End an interruption. Return why that has not succeeded by `until_s`, or ""."""
        del until_s
        return self.closed_because

    async def _attempt(self, op: Op, fields: tuple[object, ...], timeout_s: float) -> Array | None:
        """Send a request once. Return None if it is not answered in time."""
        self._awaited_id = self._take_id()
        self._answer = asyncio.get_running_loop().create_future()
        self._unanswered += 1
        self._node.client_frame(self, pack_own([(int(op), self._awaited_id, *fields)]))
        self._deadline.set(timeout_s, self._end_attempt)
        try:
            return await self._answer
        finally:
            self._deadline.clear()

    def _end_attempt(self, answer: Array | None = None) -> None:
        if self._answer is not None and not self._answer.done():
            self._answer.set_result(answer)

    def _take_id(self) -> int:
        request_id = self._next_id
        self._next_id += 1
        return request_id

    # Events

    async def event(self, timeout_s: float) -> Array | None:
        """Return the next event, or None after the timeout, a close or a call of `wake`."""
        if not self._events and not self.closed_because:
            self._event_arrived.clear()
            try:
                async with asyncio.timeout(timeout_s):
                    await self._event_arrived.wait()
            except TimeoutError:
                return None
        return self._events.popleft() if self._events else None

    def forget_events(self) -> None:
        """Drop the events that have not been read."""
        self._events.clear()

    def wake(self) -> None:
        """Make a waiting `event` call return."""
        self._event_arrived.set()


def attempt_timeout_s(now_s: float, until_s: float | None) -> float:
    """Return how long to wait for the answer to one attempt."""
    return (
        ATTEMPT_TIMEOUT_S if until_s is None else max(0.0, min(ATTEMPT_TIMEOUT_S, until_s - now_s))
    )


def _is_over_rate(reply: Reply) -> bool:
    return reply.status is Status.OVERLOADED and reply.read(Overloaded).reason == quotas.RATE


def _needs_retry(reply: Reply) -> bool:
    # A renewal is OK as a whole, and final only if the answer for each lease is.
    return reply.status in RETRIED or (reply.status is Status.OK and not reply.final)


def _may_have_taken_effect(reply: Reply) -> bool:
    if reply.status is Status.OK:
        items: Sequence[Any] = reply.read(Renewed).items
        return any(LeaseAnswer.from_array(item).status == Status.UNKNOWN for item in items)
    return reply.status is Status.UNKNOWN


def _why_not_taken(reply: Reply) -> tuple[str, int]:
    """Return the reason, and the milliseconds to wait before a retry."""
    if reply.status is Status.OVERLOADED:
        answer = reply.read(Overloaded)
        return f"overloaded ({explained(answer.reason)})", answer.retry_after_ms
    if reply.status is Status.NO_QUORUM:
        return reply.read(NoQuorum).why, 0
    return "this node is no longer the leader", 0
