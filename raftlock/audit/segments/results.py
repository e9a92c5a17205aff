"""The results of a batch: the answer to each command, and what no answer says. See FORMAT.md.

Nearly all groups hold only immediate grants and releases. Their answers follow from the first token,
so they are stored in a compact form: two numbers instead of twenty bytes for each operation.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from raftlock.locks import Applied
from raftlock_wire.codec import unpack
from raftlock_wire.errors import BadFrame
from raftlock_wire.keys import KeysResult, TxnResult
from raftlock_wire.own import pack_own
from raftlock_wire.requests import Release
from raftlock_wire.status import Status

type Compact = tuple[int, int]
"""(the last token before the group, the event count of its sessions)"""


class Results(NamedTuple):
    """What a batch's record holds beside the batch itself, with answers in their wire form."""

    answers: list[Sequence[Any]]
    effects: Sequence[Any]
    owners: Sequence[str]
    """One for each successful command that names a lease. State machine version 1 has none."""


_ARRAY_MAX = 1 << 24
_PARTS = ((tuple, tuple), (tuple, tuple, tuple))
_OK = int(Status.OK)


def encode_results(applied: Applied) -> bytes:
    """Return the encoded results of a batch."""
    pairs = zip(applied.answers, applied.compact, strict=True)
    answers = [full if compact is None else compact for full, compact in pairs]
    if applied.key_work:
        answers = [list(map(_without_keys, one)) if type(one) is list else one for one in answers]
    if applied.owners:
        return pack_own((answers, applied.effects, applied.owners))
    return pack_own((answers, applied.effects))


def _without_keys(answer: Any) -> Any:
    """Leave out the keys and values that a write returned: a short request can ask for megabytes."""
    if type(answer) is not KeysResult:
        return answer
    succeeded = answer.result.succeeded if type(answer.result) is TxnResult else True
    return (answer.id, answer.status, answer.final, answer.revision, succeeded)


def decode_results(results: bytes, groups: Sequence[Any], index: int) -> Results:
    """Return the results of the entry with these decoded groups and index. Raise BadFrame."""
    answers, effects, owners = _parts(results)
    if len(answers) != len(groups):
        raise BadFrame(f"{len(answers)} groups of answers for {len(groups)} groups of requests")
    expanded = [
        _expand(given, group, index) if _is_compact(given) else given
        for given, group in zip(answers, groups, strict=True)
    ]
    return Results(expanded, effects, owners)


def _parts(results: bytes) -> tuple[Any, ...]:
    parts = unpack(results, array_count_max=_ARRAY_MAX)
    if type(parts) is not tuple or tuple(map(type, parts)) not in _PARTS:
        raise BadFrame("malformed batch results: expected answers, effects and owners")
    return parts if len(parts) == 3 else (*parts, ())


def _is_compact(given: Any) -> bool:
    return type(given) is tuple and len(given) == 2 and type(given[0]) is int


def _expand(compact: Compact, group: Sequence[Any], index: int) -> list[tuple[Any, ...]]:
    token, count = compact
    return [
        (request.id, _OK, True)
        if type(request) is Release
        else (request.id, _OK, True, count, token := token + 1, index)
        for request in group[2:]
    ]
