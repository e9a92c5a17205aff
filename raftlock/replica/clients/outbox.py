"""Collects the answers and events of one turn, so that each connection gets one write.

They go directly to this node's own connections, and through the follower to any other.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Any

from raftlock.replica.access.concealing import conceal, conceal_cycle, conceal_event
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.peer_messages import encode_forward_result
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock_wire.answers import Answer, Deadlocked, SessionEndedEvent, SessionOpened, Unknown
from raftlock_wire.codec import array_body_offset, array_header
from raftlock_wire.ids import NodeId
from raftlock_wire.limits import FRAME_MESSAGES_MAX
from raftlock_wire.own import pack_own

GATEWAY_UNREAD_SIZE_MAX = 6 << 20
"""More than the largest answer. With the events of watches, it stays below WRITE_BUFFER_CLOSE_SIZE."""
SMALL_ANSWER_SIZE = 1 << 10


class Outbox:
    """What is sent to clients at the end of the turn."""

    def __init__(
        self, scheduler: Scheduler, effects: Effects, *, leader: Callable[[], NodeId]
    ) -> None:
        """`leader` returns the node that each frame names as the leader."""
        self._effects = effects
        self._leader = leader
        self._task = scheduler.task(self.flush, Stage.OUTPUT)
        self._messages: defaultdict[ClientConnection, list[object]] = defaultdict(list)
        self._pages: list[tuple[ClientConnection, bytes]] = []
        self.unread_size: Callable[[int], int] = lambda _: 0
        """Given a connection's id, returns the bytes in its write buffer."""

    def answers(self, origin: ClientConnection, answers: Sequence[Answer]) -> None:
        """Add answers, each of which ends the attempt with its request id."""
        has_rules = origin.rights or origin.access
        if origin.opening or origin.concealed or (has_rules and _has_cycle(origin, answers)):
            answers = [screen(origin, answer) for answer in answers]
            self.screened_answers(origin, answers)
        else:
            origin.in_flight -= len(answers)
            if origin.is_link:
                origin.answered([answer.id for answer in answers])
            self._messages[origin] += answers
            self._task.wake()

    def screened_answers(self, origin: ClientConnection, answers: Sequence[Any]) -> None:
        """Add answers that have passed through `screen`, or have no need to."""
        origin.in_flight -= len(answers)
        if origin.is_link:
            origin.answered(map(_id_of, answers))
        elif origin.concealed and not origin.in_flight:
            origin.concealed.clear()
        self._messages[origin] += answers
        self._task.wake()

    def page(self, origin: ClientConnection, request_id: int, encoded: bytes) -> None:
        """Add an encoded array of one large answer, which must have nothing to conceal."""
        origin.in_flight -= 1
        if origin.is_link:
            origin.answered((request_id,))
        elif not origin.in_flight:
            origin.concealed.clear()
        self._pages.append((origin, encoded))
        self._task.wake()

    def event(self, origin: ClientConnection, event: object) -> None:
        """Add a pushed event."""
        if type(event) is SessionEndedEvent:
            origin.attached.discard(event.session)
        if origin.rights is not None:
            event = conceal_event(event, origin.rights)
        self._messages[origin].append(event)
        self._task.wake()

    def flush(self, _now_us: int = 0) -> None:
        """Move everything into the effects, in as few frames per connection as the limit allows."""
        if not (self._messages or self._pages):
            return
        leader_id, effects = self._leader(), self._effects
        forwarded: dict[NodeId, list[tuple[int, bytes]]] = {}
        own = effects.client_frames
        for origin, messages in self._messages.items():
            frames = own if origin.local else forwarded.setdefault(origin.node, [])
            if origin.gateway:
                self._drop_overflow(origin, messages)
            if 0 < len(messages) <= FRAME_MESSAGES_MAX:
                frames.append((origin.conn_id, pack_own((leader_id, *messages))))
                continue
            for start in range(0, len(messages), FRAME_MESSAGES_MAX):
                some = messages[start : start + FRAME_MESSAGES_MAX]
                frames.append((origin.conn_id, pack_own((leader_id, *some))))
        for origin, encoded in self._pages:
            frames = own if origin.local else forwarded.setdefault(origin.node, [])
            body = memoryview(encoded)[array_body_offset(encoded) :]
            frames.append((origin.conn_id, b"".join((array_header(2), pack_own(leader_id), body))))
        self._messages.clear()
        self._pages.clear()
        for node, results in forwarded.items():
            effects.peer_frames.append(PeerFrame(node, encode_forward_result(results)))

    def _drop_overflow(self, origin: ClientConnection, messages: list[Any]) -> None:
        """Answer UNKNOWN in place of the large answers that a gateway's connection has no room for.

        Many clients share it. If it were closed for its backlog, all their calls would fail.
        """
        room = GATEWAY_UNREAD_SIZE_MAX - self.unread_size(origin.conn_id)
        if len(pack_own(messages)) <= room:
            return
        for at, message in enumerate(messages):
            request_id, size = _id_of(message), len(pack_own(message))
            if request_id and size > max(room, SMALL_ANSWER_SIZE):
                messages[at] = Unknown(id=request_id)
            else:
                room -= size


def _id_of(message: Any) -> int:
    """Return an answer's id, or 0 for an event. Those that a follower relays are plain arrays."""
    request_id: int = message[0] if type(message) is tuple else message.id
    return request_id


def screen(origin: ClientConnection, answer: Answer) -> Answer:
    """Return an answer as the client may see it, and attach the session that it opens (R6)."""
    if answer.id in origin.opening:
        origin.opening.remove(answer.id)
        if type(answer) is SessionOpened:
            origin.attached.add(answer.session)
    if type(answer) is Deadlocked and (rights := origin.rights_of(origin.sender_of(answer.id))):
        return conceal_cycle(answer, rights)
    return conceal(answer) if answer.id in origin.concealed else answer


def _has_cycle(origin: ClientConnection, answers: Sequence[Answer]) -> bool:
    """Return whether a cycle may have to be concealed. Any repeated acquire can be told one."""
    return origin.is_limited and Deadlocked in map(type, answers)
