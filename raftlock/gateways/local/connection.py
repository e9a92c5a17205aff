"""An in-process connection to the local node, which speaks the wire protocol as a remote client would.

It retries a request until the answer is final, and tracks whether an unanswered attempt may have taken effect (R4).
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple

from raftlock.gateways.local.errors import InvalidCredentials, NotServed, refusal_of
from raftlock.gateways.local.model import Caller
from raftlock.gateways.ports import LocalNode
from raftlock_wire.codec import pack, unpack
from raftlock_wire.limits import FRAME_MESSAGES_MAX, PROTOCOL_VERSION
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status

type Answer = tuple[Any, ...]

ANSWER_TIMEOUT_S = 5.0
"""How long a request is retried without a final answer."""
ATTEMPT_TIMEOUT_S = 2.0
BACKOFF_MIN_S = 0.01
BACKOFF_MAX_S = 0.5
EVENTS_MAX = 64
"""Older events are dropped. That is safe, because a waiting acquire detects missed events and asks again."""

_HELLO_ID = 1
_RETRY = frozenset({int(Status.NO_QUORUM), int(Status.UNKNOWN), int(Status.OVERLOADED)})


class Reply(NamedTuple):
    """An answer that is not retried, with the send times that a lease is counted from."""

    answer: Answer
    first_sent_s: float
    """When the first attempt was sent."""
    sent_s: float
    """When the answered attempt was sent."""
    attempts: int

    @property
    def status(self) -> Status:
        """Return the answer's status."""
        return Status(self.answer[1])

    @property
    def final(self) -> bool:
        """Return whether the answer settles the request, and not only this attempt."""
        return bool(self.answer[2])

    @property
    def fields(self) -> Answer:
        """Return the fields that are specific to the operation and the status."""
        return self.answer[3:]

    def expect(self, *statuses: Status) -> Answer:
        """Return `fields`, or raise `Refused` if the status is not one of these."""
        if self.status not in statuses:
            raise refusal_of(self.answer)
        return self.fields


class LocalConnection:
    """A `ClientPort` for one operation. Call `open` first and `finish` last."""

    def __init__(
        self,
        node: LocalNode,
        caller: Caller,
        *,
        clock: Callable[[], float],
        jitter: Callable[[], float],
    ) -> None:
        self._node = node
        self.address = caller.address
        self.principal = caller.principal
        self.wanted = True
        self.tag = 0
        self._credentials = caller.credentials
        self._clock = clock
        self._jitter = jitter
        self._next_id = _HELLO_ID
        self._pending: dict[int, asyncio.Future[Answer | None]] = {}
        self._events: deque[Answer] = deque(maxlen=EVENTS_MAX)
        self._event_arrived = asyncio.Event()
        self.closed_because = ""
        """Why the connection was closed, or "" while it is open."""
        self._credentials_refused = False

    def open(self, client_name: str) -> None:
        """Attach to the node and send the hello. Raise NotServed if the node refuses clients."""
        why = self._node.attach(self)
        if why:
            raise NotServed(unknown=False, why=why)
        hello = (
            int(Op.HELLO), self._take_id(), PROTOCOL_VERSION, PROTOCOL_VERSION, None, self._credentials, client_name,
        )  # fmt: skip
        self._node.client_frame(self, pack([hello]))

    def finish(self) -> None:
        """Detach from the node. As with any disconnect, this releases no lock."""
        self.close()
        self._node.client_disconnected(self)

    # Called by the node

    def send(self, payload: bytes) -> None:
        """Dispatch a frame of answers and events."""
        _leader, *messages = unpack(payload, array_count_max=FRAME_MESSAGES_MAX + 1)
        for message in messages:
            if message[0] == 0:
                self._event(message)
                continue
            self._credentials_refused |= message[:2] == (_HELLO_ID, Status.UNAUTHENTICATED)
            future = self._pending.pop(message[0], None)
            if future is not None and not future.done():
                future.set_result(message)

    def close(self) -> None:
        """Wake everything that waits: no further answer or event will arrive."""
        self.closed_because = self.closed_because or "the node dropped the request"
        pending, self._pending = self._pending, {}
        for future in pending.values():
            if not future.done():
                future.set_result(None)
        self._event_arrived.set()

    def want_input(self, wanted: bool) -> None:
        """Ignore backpressure, since only one request is in progress at a time."""

    def _event(self, event: Answer) -> None:
        if event[1] == Event.GOODBYE:
            self.closed_because = str(event[3])
            return
        self._events.append(event)
        self._event_arrived.set()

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
        first_sent_s = self._clock()
        while not self.closed_because:
            attempts += 1
            sent_s = self._clock()
            answer = await self._attempt(op, fields, _attempt_timeout_s(sent_s, until_s))
            if self._credentials_refused:
                raise InvalidCredentials(unknown=False, why=self.closed_because)
            if answer is not None and not _needs_retry(answer):
                return Reply(answer, first_sent_s, sent_s, attempts)
            pause_s = backoff_s * (0.5 + self._jitter())
            if answer is None or _may_have_taken_effect(answer):
                unknown = True
                why = self.closed_because or "the cluster did not confirm the request in time"
            else:
                why, retry_after_ms = _why_not_taken(answer)
                pause_s = max(pause_s, retry_after_ms / 1_000)
            if until_s is not None and self._clock() + pause_s >= until_s:
                break
            backoff_s = min(backoff_s * 2, BACKOFF_MAX_S)
            await asyncio.sleep(pause_s)
        raise NotServed(
            unknown=unknown, why=self.closed_because or why, retry_after_ms=retry_after_ms
        )

    async def _attempt(self, op: Op, fields: tuple[object, ...], timeout_s: float) -> Answer | None:
        """Send a request once. Return None if it is not answered in time."""
        request_id = self._take_id()
        future: asyncio.Future[Answer | None] = asyncio.get_running_loop().create_future()
        self._pending[request_id] = future
        self._node.client_frame(self, pack([(int(op), request_id, *fields)]))
        try:
            async with asyncio.timeout(timeout_s):
                return await future
        except TimeoutError:
            return None
        finally:
            self._pending.pop(request_id, None)

    def _take_id(self) -> int:
        request_id = self._next_id
        self._next_id += 1
        return request_id

    # Events

    async def event(self, timeout_s: float) -> Answer | None:
        """Return the next event, or None after the timeout, a close or a call of `wake`."""
        if not self._events and not self.closed_because:
            self._event_arrived.clear()
            try:
                async with asyncio.timeout(timeout_s):
                    await self._event_arrived.wait()
            except TimeoutError:
                return None
        return self._events.popleft() if self._events else None

    def wake(self) -> None:
        """Make a waiting `event` call return."""
        self._event_arrived.set()


def _attempt_timeout_s(now_s: float, until_s: float | None) -> float:
    return (
        ATTEMPT_TIMEOUT_S if until_s is None else max(0.0, min(ATTEMPT_TIMEOUT_S, until_s - now_s))
    )


def _needs_retry(answer: Answer) -> bool:
    if answer[1] in _RETRY:
        return True
    # A renewal is OK as a whole, and final only if the answer for each lease is.
    return answer[1] == Status.OK and not answer[2]


def _may_have_taken_effect(answer: Answer) -> bool:
    if answer[1] == Status.OK:
        return any(item[0] == Status.UNKNOWN for item in answer[3])
    return bool(answer[1] == Status.UNKNOWN)


def _why_not_taken(answer: Answer) -> tuple[str, int]:
    """Return the reason, and the milliseconds to wait before a retry."""
    if answer[1] == Status.OVERLOADED:
        return f"overloaded ({answer[4]})", int(answer[3])
    if answer[1] == Status.NO_QUORUM:
        return str(answer[3]), 0
    return "this node is no longer the leader", 0
