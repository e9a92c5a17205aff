"""Answers and events of one turn, gathered so that each connection gets one write (decision 1).

It owns the way from an Origin to a frame: straight to a connection of this node, or through the follower that serves
it. It must not know why an answer is what it is.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from raftlock.replica.admission.concealing import conceal
from raftlock.replica.admission.connection import Origin
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.peer_messages import encode_forward_result
from raftlock_wire.codec import array_body_offset, array_header
from raftlock_wire.ids import NodeId
from raftlock_wire.limits import FRAME_MESSAGES_MAX, SESSION_TTL_MS_MAX
from raftlock_wire.messages import Event, Op
from raftlock_wire.own import pack_own
from raftlock_wire.status import Status

type Answer = tuple[Any, ...]


class Outbox:
    """What goes out to clients at the end of the turn."""

    def __init__(self) -> None:
        self._messages: defaultdict[Origin, list[Answer]] = defaultdict(list)
        self._pages: list[tuple[Origin, bytes]] = []

    def answers(self, origin: Origin, answers: Sequence[Answer]) -> None:
        """Add answers, each of which ends the attempt with its request id."""
        origin.in_flight -= len(answers)
        if origin.opening:
            note_attached(origin, answers)
        if origin.concealed:
            answers = [conceal(one) if one[0] in origin.concealed else one for one in answers]
            _forget_concealed(origin)
        self._messages[origin] += answers

    def page(self, origin: Origin, encoded: bytes) -> None:
        """Add one answer that is encoded already, as an array that holds nothing else. It must have nothing to conceal."""
        origin.in_flight -= 1
        _forget_concealed(origin)
        self._pages.append((origin, encoded))

    def event(self, origin: Origin, event: Answer) -> None:
        """Add a pushed event."""
        if event[1] == Event.SESSION_ENDED:
            origin.attached.discard(event[2])
        self._messages[origin].append(event)

    def flush(self, leader_id: NodeId, effects: Effects) -> None:
        """Move everything into the effects: one payload a connection, or more where one would hold too many messages."""
        if not (self._messages or self._pages):
            return
        forwarded: dict[NodeId, list[tuple[int, bytes]]] = {}
        own = effects.client_frames
        for origin, messages in self._messages.items():
            frames = own if origin.local else forwarded.setdefault(origin.node, [])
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


def _forget_concealed(origin: Origin) -> None:
    if not origin.in_flight:
        origin.concealed.clear()


def note_attached(origin: Origin, answers: Sequence[Answer]) -> None:
    """Attach the sessions whose open_session or attach was just answered OK (R6)."""
    for answer in answers:
        code = origin.opening.pop(answer[0], None)
        opens = code in (Op.OPEN_SESSION, Op.ATTACH) and answer[1] == Status.OK
        if opens and _names_session(answer):
            origin.attached.add(answer[3])


def _names_session(answer: Answer) -> bool:
    """Return whether an OK is that of an open_session or attach: [id, OK, true, session, ttl_ms, count].

    A client that uses one id for two requests must not attach a session by the answer to the other: it could name
    any session without its nonce. The answer to an acquire has the same shape, but a token where this has a ttl, and
    tokens begin far above the longest ttl of a session (T1).
    """
    return (
        len(answer) == 6
        and type(answer[3]) is int
        and type(answer[4]) is int
        and answer[4] <= SESSION_TTL_MS_MAX
    )
