"""The results of a batch: what each of its commands was answered, and what no answer says. FORMAT.md is the reference.

Nearly all groups hold nothing but acquires that were granted at once and releases. Their answers follow from where the
tokens begin, so they stand in a record in brief: a follower encodes none of them, and two numbers are hashed and kept
where there were twenty bytes for each operation.
"""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple, Protocol

from raftlock_wire.codec import unpack
from raftlock_wire.errors import BadFrame
from raftlock_wire.messages import Op
from raftlock_wire.own import pack_own
from raftlock_wire.status import Status

type Brief = tuple[int, int]
"""(the last token before the group, the count of its sessions): see `Applied.brief` of the lock table."""


class Results(Protocol):
    """What applying an entry did, as far as the audit records it: the lock table's `Applied` is one."""

    answers: list[list[tuple[Any, ...]]]
    brief: list[Brief | None]
    effects: list[tuple[Any, ...]]
    """Those of raftlock_wire.effects."""
    owners: list[str]


class Told(NamedTuple):
    """What a batch's record says beyond the batch itself."""

    answers: list[Sequence[Any]]
    effects: Sequence[Any]
    owners: Sequence[str]
    """One for each command that names a lease by its token and was answered OK, in order; none before version 2."""


_ARRAY_MAX = 1 << 24
_PARTS = ((tuple, tuple), (tuple, tuple, tuple))
_ACQUIRE = int(Op.ACQUIRE)
_OK = int(Status.OK)


def encode_results(applied: Results) -> bytes:
    """Return the results of a batch. The inverse of `decode_results`."""
    pairs = zip(applied.answers, applied.brief, strict=True)
    told = [given if short is None else short for given, short in pairs]
    if applied.owners:
        return pack_own((told, applied.effects, applied.owners))
    return pack_own((told, applied.effects))


def decode_results(results: bytes, groups: Sequence[Any], index: int) -> Told:
    """Return what a batch's record says; groups and index are those of its entry. Raise BadFrame if it is none."""
    answers, effects, owners = _parts(results)
    if len(answers) != len(groups):
        raise BadFrame(f"{len(answers)} groups of answers for {len(groups)} groups of requests")
    in_full = [
        list(_in_full(given, group, index)) if _is_brief(given) else given
        for given, group in zip(answers, groups, strict=True)
    ]
    return Told(in_full, effects, owners)


def in_brief(results: bytes) -> tuple[Sequence[Brief], Sequence[str]] | None:
    """Return a batch's answers and owners if all answers stand in brief and nothing else happened, else None.

    Raise BadFrame for results that are none.
    """
    answers, effects, owners = _parts(results)
    return (answers, owners) if not effects and all(map(_is_brief, answers)) else None


def _parts(results: bytes) -> tuple[Any, ...]:
    parts = unpack(results, array_count_max=_ARRAY_MAX)
    if type(parts) is not tuple or tuple(map(type, parts)) not in _PARTS:
        raise BadFrame("malformed batch results: expected answers, effects and owners")
    return parts if len(parts) == 3 else (*parts, ())


def _is_brief(given: Any) -> bool:
    return type(given) is tuple and tuple(map(type, given)) == (int, int)


def _in_full(brief: Brief, group: Sequence[Any], index: int) -> Iterator[tuple[Any, ...]]:
    """Yield the answers that a brief stands for: tokens grow by one a grant."""
    token, count = brief
    for request in group[2:]:
        if request[0] == _ACQUIRE:
            token += 1
            yield (request[1], _OK, True, count, token, index)
        else:
            yield (request[1], _OK, True)
