"""Hides a lock from a client that may not read it: such a client gets the answers that a free name would give.

RELEASE, RENEW and CHANGE_TTL need no rule, so that a holder can finish after its rights were withdrawn. Their refusals
would name the current token (NOT_HELD) or confirm a guessed one (FORBIDDEN). Only the node that serves the connection
knows its rights, so that node rewrites the answers, whoever leads.
"""

from collections.abc import Iterable
from typing import Any

from raftlock.replica.admission.authorization import Rights
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

type Message = tuple[Any, ...]

_NOT_HELD = int(Status.NOT_HELD)
_RENEW = int(Op.RENEW)
_ON_ONE_LOCK = frozenset({int(Op.RELEASE), int(Op.CHANGE_TTL)})


def ids_to_conceal(requests: Iterable[Message], rights: Rights) -> list[int]:
    """Return the ids of the well-formed requests that name a lock which the client may not read."""
    readable = rights.read
    if "" in readable:
        return []
    return [
        request[1]
        for request in requests
        if (request[0] in _ON_ONE_LOCK and not request[2].startswith(readable))
        or (request[0] == _RENEW and not all(name.startswith(readable) for name, _ in request[2]))
    ]


def conceal(answer: Message) -> Message:
    """Return an answer without what it says about other clients' grants."""
    match answer:
        case (request_id, Status.NOT_HELD | Status.FORBIDDEN, True, _):
            return (request_id, _NOT_HELD, True, 0)
        case (request_id, Status.OK, final, [*items]):
            return (request_id, answer[1], final, list(map(_conceal_item, items)))
    return answer


def _conceal_item(item: Any) -> Any:
    match item:
        case (Status.NOT_HELD | Status.FORBIDDEN, _):
            return (_NOT_HELD, 0)
    return item
