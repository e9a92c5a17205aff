"""Narrows a list by owner or principal, or a TOP, to the prefixes that the client may read.

Only the node that serves the connection knows its rights, so it adds them to the request. Filtering
the answer would not do, because a page's cursor is a name.
"""

from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.frames import Frame, Refused, overloaded
from raftlock_wire.messages import ListBy
from raftlock_wire.requests import List, ListWithin, Request, Top

ADDED_SIZE_MAX = 64 << 10
"""Once prefixes have added this many characters to a frame, its other lists are shed."""
_SIZE_PER_WORK = 8
_NOT_NARROWED = (ListBy.PREFIX, ListBy.HOLDERS_BY_PREFIX, ListBy.SESSION)


def _covers_all_names(request: Request) -> bool:
    if type(request) is Top:
        return not request.prefixes
    return isinstance(request, List) and request.by not in _NOT_NARROWED


def narrow_lists(origin: ClientConnection, frame: Frame) -> Refused:
    """Replace the lists of senders that may not read everything."""
    narrowed: dict[int, Request] = {}
    refused: Refused = []
    added = 0
    for one in frame.requests:
        if not _covers_all_names(one):
            continue
        rights = origin.rights_of(origin.sender_of(one.id))
        if rights is None or rights.reads_all:
            continue
        if added >= ADDED_SIZE_MAX:
            refused.append((one, overloaded(one.id)))
            continue
        added += sum(map(len, rights.read))
        narrowed[id(one)] = (
            Top(one.id, rights.read)
            if type(one) is Top
            else ListWithin(one.id, one.by, one.what, one.cursor, one.limit, one.stale, rights.read)
        )
    if narrowed:
        frame.substitute(narrowed)
        frame.extra_work += added // _SIZE_PER_WORK
    return refused
