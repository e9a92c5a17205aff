"""Relays the leader's answers and events to a follower's clients.

They arrive as plain arrays, since an answer's type depends on its request, and a newer leader may
send ones that this build does not know. This is the only module that interprets such arrays.
"""

from collections.abc import Sequence
from typing import Any

from raftlock.replica.admission.connection import ClientConnection
from raftlock.replica.admission.outbox import Outbox, screen
from raftlock_wire.answers import (
    Answer,
    Forbidden,
    LeaseForbidden,
    LeaseNotHeld,
    NotHeld,
    Renewed,
    SessionOpened,
)
from raftlock_wire.limits import SESSION_TTL_MS_MAX
from raftlock_wire.messages import Event
from raftlock_wire.status import Status

type Array = tuple[Any, ...]


def relay(outbox: Outbox, origin: ClientConnection, messages: Sequence[Array]) -> None:
    """Pass on events, and the answers to requests that have not been answered UNKNOWN meanwhile."""
    answers: list[object] = []
    screens = bool(origin.opening or origin.concealed)
    for message in messages:
        request_id = message[0]
        if request_id == 0:
            _, code, session, *_ = message
            if code == Event.SESSION_ENDED:
                origin.attached.discard(session)
            outbox.event(origin, message)
        elif request_id in origin.outstanding:
            del origin.outstanding[request_id]
            answers.append(_screened(origin, message) if screens else message)
    if answers:
        outbox.screened_answers(origin, answers)


def _screened(origin: ClientConnection, message: Array) -> Answer | Array:
    answer = _typed(message)
    shown = screen(origin, answer)
    return message if shown is answer else shown


def _typed(message: Array) -> Answer:
    """Return the answers that `screen` acts on as their types, and of any other only the head."""
    request_id, status, final, *fields = message
    match status, fields:
        # A client that uses one id twice must not attach a session by the answer to an acquire: it
        # could name any session without its nonce. That answer has this shape, but a token in place
        # of the TTL, and tokens start far above the longest TTL of a session (T1).
        case Status.OK, [int(session), int(ttl_ms), count] if ttl_ms <= SESSION_TTL_MS_MAX:
            return SessionOpened(id=request_id, session=session, ttl_ms=ttl_ms, count=count)
        case Status.OK, [[*items]]:
            return Renewed(id=request_id, final=final, items=[_typed_item(one) for one in items])
        case Status.NOT_HELD, [token]:
            return NotHeld(id=request_id, final=final, token=token)
        case Status.FORBIDDEN, [why]:
            return Forbidden(id=request_id, final=final, why=why)
    return Answer(id=request_id, status=status, final=final)


def _typed_item(item: Any) -> Any:
    match item:
        case Status.NOT_HELD, token:
            return LeaseNotHeld(token=token)
        case Status.FORBIDDEN, why:
            return LeaseForbidden(why=why)
    return item
