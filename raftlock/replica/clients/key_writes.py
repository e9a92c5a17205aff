"""How admission treats a write to the key space, which depends on what the write holds."""

from dataclasses import replace

from raftlock.locks.operations import OPERATIONS, Operation
from raftlock_wire.keys import Compare, KeyOperation, Put, Txn, parts_of
from raftlock_wire.requests import WriteKeys

WEIGHT_SIZE = 1_024
"""A request counts as one more for each this many bytes, which is about the largest acquire."""
PART_SIZE = 256
"""What each compare and operation counts beside its keys and value."""
UNLOCK_WEIGHT_MAX = 4
"""Enough for a delete under two compares, with keys of the largest size."""

_GROWS = OPERATIONS[WriteKeys]
_FREES = replace(_GROWS, grows=False)
_UNLOCKS = replace(_FREES, sheddable=False)


def weigh(operation: KeyOperation) -> tuple[int, bool]:
    """Return how many requests an operation counts as, and whether it has a put on any path."""
    size, has_put = PART_SIZE * _nested_count(operation), False
    for part in parts_of(operation):
        size += PART_SIZE + len(part.key)
        if isinstance(part, Put):
            size, has_put = size + len(part.value), True
        else:
            size += len(part.range_end) + (len(part.value) if isinstance(part, Compare) else 0)
    return 1 + size // WEIGHT_SIZE, has_put


def _nested_count(operation: KeyOperation) -> int:
    """Return how many transactions an operation holds. They cost time even if they are empty."""
    inner = (*operation.success, *operation.failure) if isinstance(operation, Txn) else ()
    return sum([1 + _nested_count(one) for one in inner if isinstance(one, Txn)])


def classify_write(request: WriteKeys) -> tuple[Operation, int]:
    """Return the row that applies to a write, and its weight.

    A small write without a put is how etcd's clients unlock. Like a release, it is never shed.
    """
    weight, has_put = weigh(request.operation)
    if has_put:
        return _GROWS, weight
    return (_UNLOCKS if weight <= UNLOCK_WEIGHT_MAX else _FREES), weight
