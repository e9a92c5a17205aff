"""The size of the table in bytes: a fixed formula, calibrated against a leader's memory.

Apply refuses requests by this number, so it must not depend on the node or the interpreter.
Changing the formula needs a new version of the state machine.
"""

from collections.abc import Iterable

from raftlock_wire.requests import Claim

LOCK_SIZE = 450
"""A grant and the leader's deadline for it."""
WAITER_SIZE = 900
"""A waiter and its timeout. It is more than a lock, so a handover never grows the table."""
SLOT_SIZE = 500
"""What a slot remembers of its last acquire, also after the lock has ended."""
CLAIM_SIZE = 700
"""One claim of a grant or waiter that lists its claims, with the resource's holders or queue."""
REMEMBERED_SIZE = 150
"""A claim that only a slot remembers, a grant that a waiter names, or a step of a cycle."""
SESSION_SIZE = 1_200
KEYED_SIZE = 200
"""The outcome of a keyed acquire, beside the bytes of its stored form."""
RUN_SIZE = 600
"""The latest run of a job that runs once in a period, beside its name."""
PAIR_SIZE = 120
"""The two string objects and the dict entry of one pair of metadata."""
TEXT_INCLUDED = 96
"""Bytes of name and owner that the sizes above include."""


def text_size(text: str) -> int:
    """Return the size of a text. Unless it is ASCII, Python keeps it both wide and as UTF-8."""
    return len(text) if text.isascii() else 4 * len(text) + len(text.encode())


def extra_size(resource: str, owner: str, metadata: dict[str, str] | None) -> int:
    """Return what the texts of an acquire add to each record that holds them."""
    if resource.isascii() and owner.isascii():
        size = len(resource) + len(owner) - TEXT_INCLUDED
    else:
        size = text_size(resource) + text_size(owner) - TEXT_INCLUDED
    if metadata:
        for key, value in metadata.items():
            size += PAIR_SIZE + text_size(key) + text_size(value)
    return size if size > 0 else 0


def claims_size(claims: Iterable[Claim], each: int) -> int:
    """Return what a record's list of claims adds, if each takes so much beside its name."""
    return sum([each + text_size(claim.resource) for claim in claims])


def remembered_size(texts: Iterable[str]) -> int:
    """Return the size of a list of small records that hold one text each."""
    return sum([REMEMBERED_SIZE + text_size(text) for text in texts])
