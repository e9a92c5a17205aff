"""The size of the table in bytes: a fixed formula over logged fields, calibrated against a leader's memory.

Apply refuses by this number, so it must not depend on the node, the interpreter, or the form in which a grant is stored.
A change of the formula needs a new version of the state machine.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from raftlock.locks.model import Grant, Outcome, PlainGrant, Session, Waiter
from raftlock.locks.store.packing import Stored, heads_of, packed_all
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.locks.state_machine import LockTable

LOCK_SIZE = 450
"""A grant and the leader's deadline for it."""
WAITER_SIZE = 900
"""A waiter, its timeout and its share of a queue. It is more than a lock, so a handover never grows the table."""
SLOT_SIZE = 500
"""What a slot remembers of its last acquire, also after the lock has ended."""
SESSION_SIZE = 1_200
PAIR_SIZE = 120
"""The two string objects and the dict entry of one pair of metadata."""
TEXT_INCLUDED = 96
"""Bytes of name and owner that the sizes above include. Most records thus have a fixed size, which keeps apply fast."""


def text_size(text: str) -> int:
    """Return the size of a text. One that is not ASCII takes up to four bytes a character, and caches its UTF-8."""
    return len(text) if text.isascii() else 4 * len(text) + len(text.encode())


def extra_size(resource: str, owner: str, metadata: dict[str, str] | None) -> int:
    """Return what the texts of an acquire add to each record that holds them, beyond TEXT_INCLUDED."""
    if metadata:
        texts = [resource, owner, *metadata, *metadata.values()]
        size = PAIR_SIZE * len(metadata) - TEXT_INCLUDED
    else:
        texts, size = [resource, owner], -TEXT_INCLUDED
    joined = "".join(texts)
    size += len(joined) if joined.isascii() else sum(map(text_size, texts))
    return size if size > 0 else 0


def lock_size(grant: Grant) -> int:
    """Return the size of a grant or an offer."""
    return LOCK_SIZE + extra_size(grant.resource, grant.owner, grant.metadata)


def waiter_size(waiter: Waiter) -> int:
    """Return the size of a waiter."""
    return WAITER_SIZE + extra_size(waiter.resource, waiter.owner, waiter.metadata)


def slot_size(known: Outcome | PlainGrant | None) -> int:
    """Return the size of what a slot remembers; None is a slot that was never used."""
    if known is None:
        return 0
    if not isinstance(known, Outcome):
        return SLOT_SIZE + extra_size(known[0], known[4], known[10])
    size = SLOT_SIZE + (text_size(known.detail[0]) if known.status is Status.HELD else 0)
    if known.of is None:
        return size
    content = known.of.content if isinstance(known.of, Grant | Waiter) else known.of
    return size + extra_size(content[0], content[1], content[4])


def session_size(session: Session) -> int:
    """Return the size of a session with its slots, counted anew."""
    return SESSION_SIZE + sum(map(slot_size, session.slots.values()))


def measure(table: LockTable) -> int:
    """Return the size of a table, counted anew. It reads every record: apply keeps `table.size` up to date instead."""
    size = 0
    homes: list[Mapping[str, Stored]] = [table.nursery, *table.buckets]
    for grants in filter(None, homes):
        heads = heads_of(packed_all(grants.values()))
        size += LOCK_SIZE * len(heads)
        size += sum(
            extra_size(resource, head.owner, head.metadata)
            for resource, head in zip(grants, heads, strict=True)
        )
    size += sum(waiter_size(waiter) for queue in table.queues.values() for waiter in queue)
    return size + sum(session_size(one) for bucket in table.sessions for one in bucket.values())
