"""Relays the leader's answers and events to a follower's clients.

They arrive as plain arrays, since an answer's type depends on its request, and a newer leader may
send ones that this build does not know. This is the only module that interprets such arrays.
"""

from collections.abc import Sequence
from typing import Any

from raftlock.locks.operations import OPERATIONS, Route
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.outbox import Outbox, screen
from raftlock_wire.answers import (
    Answer,
    Deadlocked,
    DeadlockEvent,
    Forbidden,
    ForcedEvent,
    LeaseEnding,
    LeaseForbidden,
    LeaseNotHeld,
    NotHeld,
    Renewed,
    SessionOpened,
)
from raftlock_wire.messages import Event
from raftlock_wire.requests import Request
from raftlock_wire.status import Status

type Array = tuple[Any, ...]


def relay(outbox: Outbox, origin: ClientConnection, messages: Sequence[Array]) -> None:
    """Pass on events, and the answers to requests that have not been answered UNKNOWN meanwhile."""
    answers: list[object] = []
    screens = bool(origin.opening or origin.concealed)
    is_limited = origin.is_limited
    for message in messages:
        request_id = message[0]
        if request_id == 0:
            _, code, session, *_ = message
            if code == Event.SESSION_ENDED:
                origin.attached.discard(session)
            outbox.event(origin, _typed_event(message) if is_limited else message)
        elif asked := origin.outstanding.pop(request_id, None):
            has_cycle = is_limited and message[1:2] == (Status.DEADLOCK,)
            answers.append(_screened(origin, message, asked) if screens or has_cycle else message)
    if answers:
        outbox.screened_answers(origin, answers)


def _screened(origin: ClientConnection, message: Array, asked: type[Request]) -> Answer | Array:
    answer = _typed(message, asked)
    shown = screen(origin, answer)
    return message if shown is answer else shown


def _typed(message: Array, asked: type[Request]) -> Answer:
    """Return the answers that `screen` acts on as their types, and of any other only the head."""
    request_id, status, final, *fields = message
    match status, fields:
        case Status.OK, [int(session), int(ttl_ms), count, *_] if OPERATIONS[asked].attaches:
            return SessionOpened(id=request_id, session=session, ttl_ms=ttl_ms, count=count)
        case Status.OK, [[*items]] if OPERATIONS[asked].route is Route.RENEW:
            return Renewed(id=request_id, final=final, items=[_typed_item(one) for one in items])
        case Status.NOT_HELD, [token] | [token, [*_]]:
            return NotHeld(id=request_id, final=final, token=token)
        case Status.FORBIDDEN, [why]:
            return Forbidden(id=request_id, final=final, why=why)
        case Status.DEADLOCK, [count, [*cycle], *_]:
            return Deadlocked(id=request_id, count=count, cycle=cycle)
    return Answer(id=request_id, status=status, final=final)


def _typed_item(item: Any) -> Any:
    match item:
        case Status.NOT_HELD, token, *_:
            return LeaseNotHeld(token=token)
        case Status.ENDING, _, _, _, _, _, *_:
            return LeaseEnding.from_array(item)
        case Status.FORBIDDEN, why:
            return LeaseForbidden(why=why)
    return item


def _typed_event(message: Array) -> object:
    """Return the events that `conceal_event` acts on as their types."""
    match message:
        case _, Event.DEADLOCK, _, _, _, _, [*_], *_:
            return DeadlockEvent.from_array(message)
        case _, Event.LOST | Event.CUT, _, _, str(), _, _, *_:
            return ForcedEvent.from_array(message)
    return message
