"""Expire commands that stand side by side in an entry, applied together: a million leases may end at the same moment.

It owns the short way for a lease that nobody waits for. Every other one is left to `commands.expire_lock`, and it must
not matter which way a lease took.
"""

from collections.abc import Sequence
from itertools import compress, count, repeat
from operator import itemgetter
from typing import TYPE_CHECKING, Any

from raftlock.locks.applied import Answer, Applied
from raftlock.locks.store.packing import heads_of, packed
from raftlock.locks.store.size import LOCK_SIZE, extra_size
from raftlock_wire.effects import Effect
from raftlock_wire.messages import GrantState, Op

if TYPE_CHECKING:
    from raftlock.locks.state_machine import LockTable

_EXPIRE_LOCK = int(Op.EXPIRE_LOCK)
_ENDED = int(Effect.ENDED)
_HELD = int(GrantState.HELD)
_FREE = packed(("", 0, 0, _HELD, "", 0, 0, 0, 0, 0, None, "", "", 0, 0, False, False))
"""Stands for the grant of a resource that has none. Without a ttl it takes the long way."""
_token_of = itemgetter(4)
"""Of an effect."""


def expires_from(group: tuple[Any, ...], start: int) -> int:
    """Return how many Expire commands of leases follow one another in a group from this element on."""
    for end in range(start, len(group)):
        if group[end][0] != _EXPIRE_LOCK:
            return end - start
    return len(group) - start


def expire_all(
    table: LockTable, requests: Sequence[tuple[Any, ...]], first: int, applied: Applied
) -> None:
    """Apply these Expire commands in order (L2). `first` is the position of the first one in its group."""
    group, done = len(applied.answers), 0
    effects, others = _end_plain(table, requests, group=group, first=first)
    for at in others:
        _record(effects[done:at], applied)
        table.command_at = (group, first + at)
        table.command(requests[at], "", "", applied)
        done = at + 1
    _record(effects[done:], applied)


def _end_plain(
    table: LockTable, requests: Sequence[tuple[Any, ...]], *, group: int, first: int
) -> tuple[list[Answer], list[int]]:
    """End the leases that take the short way. Return each command's effect, () for the others, and the places of those.

    An Expire touches no other resource than its own, so none of them sees that those behind it were early.
    """
    resources = [request[2] for request in requests]
    buckets = table.buckets_to_change(resources)
    # All are taken and a few put back: most of what an expiry costs is a look into a table that no cache holds.
    stored: list[Any] = list(map(dict.pop, buckets, resources, repeat(_FREE)))
    grants = heads_of(stored)
    queues, handing_on = table.queues, table.handing_on
    effects: list[Answer] = [
        (_ENDED, group, position, resource, token, held.owner, held.session)
        if held.token == token
        and held.rev == rev
        and held.ttl_ms
        and held.state == _HELD
        and resource not in queues
        and resource not in handing_on
        else ()
        for position, (_, _, resource, token, rev), held in zip(count(first), requests, grants)
    ]
    others = [] if all(effects) else [at for at, effect in enumerate(effects) if not effect]
    for at in others:
        if stored[at] is not _FREE:
            buckets[at][resources[at]] = stored[at]
    table.lock_count -= len(effects) - len(others)
    table.size -= LOCK_SIZE * (len(effects) - len(others))
    if min(map(itemgetter(3), requests)) <= table.extra_token:
        for resource, held in compress(zip(resources, grants, strict=True), effects):
            table.size -= extra_size(resource, held.owner, held.metadata)
    if table.logged_count:
        logged_ttl_ms = table.settings.logged_renewal_ttl_ms
        ended = compress(grants, effects)
        table.logged_count -= len([held for held in ended if held.ttl_ms >= logged_ttl_ms])
    return effects, others


def _record(effects: list[Answer], applied: Applied) -> None:
    """Tell the audit and a leader of leases that have ended."""
    applied.effects += effects
    applied.ended += map(_token_of, effects)
