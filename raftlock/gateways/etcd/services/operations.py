"""Translates KV requests into operations of the key space, with the checks that etcd makes first.

One request beyond the node's limits would spoil the frame that it shares with other calls, so every
limit is checked here.
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock_wire import limits
from raftlock_wire.keys import (
    Compare,
    CompareResult,
    CompareTarget,
    Delete,
    KeyOperation,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)

TXN_OPERATIONS_MAX = 128
"""Of each list in a transaction. A nested one gets what its parent's longest list has left."""
TXN_PARTS_MAX = 4_096
"""Compares and operations at all levels together, which nesting could make a hundred thousand."""

_SORT_ORDERS = {int(order): order for order in SortOrder}
_SORT_TARGETS = {int(target): target for target in SortTarget}
_RESULTS = {int(result): result for result in CompareResult}
_TARGETS = {
    0: (CompareTarget.VERSION, "version"),
    1: (CompareTarget.CREATE, "create_revision"),
    2: (CompareTarget.MOD, "mod_revision"),
    3: (CompareTarget.VALUE, "value"),
    4: (CompareTarget.LEASE, "lease"),
}


def check(key: bytes, range_end: bytes = b"", value: bytes = b"") -> None:
    """Raise RpcError unless there is a key, and everything is within its size limit."""
    if not key:
        raise Failure.EMPTY_KEY.error()
    if (
        len(key) > limits.KEY_SIZE_MAX
        or len(range_end) > limits.KEY_SIZE_MAX
        or len(value) > limits.KEY_VALUE_SIZE_MAX
    ):
        raise Failure.TOO_LARGE.error()


def range_of(request: pb.RangeRequest) -> Range:
    """Return the operation of a request. Raise RpcError."""
    key, range_end = request.key, request.range_end
    check(key, range_end)
    order, target = _SORT_ORDERS.get(request.sort_order), _SORT_TARGETS.get(request.sort_target)
    if order is None or target is None:
        raise Failure.INVALID_SORT.error()
    return Range(
        key,
        range_end,
        request.limit,
        request.revision,
        order,
        target,
        request.keys_only,
        request.count_only,
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    )


def put_of(request: pb.PutRequest) -> Put:
    """Return the operation of a request. Raise RpcError."""
    put = Put(
        request.key,
        request.value,
        request.lease,
        request.prev_kv,
        request.ignore_value,
        request.ignore_lease,
    )
    check(put.key, value=put.value)
    if put.ignore_value and put.value:
        raise Failure.VALUE_PROVIDED.error()
    if put.ignore_lease and put.lease:
        raise Failure.LEASE_PROVIDED.error()
    return put


def delete_of(request: pb.DeleteRangeRequest) -> Delete:
    """Return the operation of a request. Raise RpcError."""
    delete = Delete(request.key, request.range_end, request.prev_kv)
    check(delete.key, delete.range_end)
    return delete


def _compare_of(compare: pb.Compare) -> Compare:
    key, range_end, result = compare.key, compare.range_end, _RESULTS.get(compare.result)
    check(key, range_end, compare.value)
    if result is None or compare.target not in _TARGETS:
        raise Failure.INVALID_COMPARE.error()
    target, field = _TARGETS[compare.target]
    if target is CompareTarget.VALUE:
        return Compare(key, range_end, target, result, value=compare.value)
    return Compare(key, range_end, target, result, getattr(compare, field))


class CheckedTxn:
    """A transaction, and what decides how it is sent. Creating it raises RpcError."""

    __slots__ = ("_linearizable", "_parts", "_serializable", "txn", "writes")

    def __init__(self, request: pb.TxnRequest) -> None:
        self.writes = self._parts = self._serializable = self._linearizable = 0
        self.txn = self._txn_of(request, TXN_OPERATIONS_MAX, 1)
        if self.writes > 1:
            _writes_of(self.txn.success)
            _writes_of(self.txn.failure)

    @property
    def is_serializable(self) -> bool:
        """Return whether it has ranges, and all of them accept a stale answer."""
        return self._serializable > 0 and not self._linearizable

    def _txn_of(self, request: pb.TxnRequest, allowed: int, depth: int) -> Txn:
        compares, success, failure = request.compare, request.success, request.failure
        lengths = len(compares), len(success), len(failure)
        allowed -= max(lengths)
        self._parts += sum(lengths)
        if allowed < 0 or depth > limits.KEY_TXN_DEPTH_MAX or self._parts > TXN_PARTS_MAX:
            raise Failure.TOO_MANY_OPERATIONS.error()
        # Slices, because iterating over a repeated field ends with a costly IndexError.
        return Txn(
            tuple([_compare_of(compare) for compare in compares[:]]),
            tuple([self._operation_of(one, allowed, depth) for one in success[:]]),
            tuple([self._operation_of(one, allowed, depth) for one in failure[:]]),
        )

    def _operation_of(self, one: pb.RequestOp, allowed: int, depth: int) -> KeyOperation:
        match one.WhichOneof("request"):
            case "request_range":
                request = one.request_range
                if request.serializable:
                    self._serializable += 1
                else:
                    self._linearizable += 1
                return range_of(request)
            case "request_put":
                self.writes += 1
                return put_of(one.request_put)
            case "request_delete_range":
                self.writes += 1
                return delete_of(one.request_delete_range)
            case "request_txn":
                return self._txn_of(one.request_txn, allowed, depth + 1)
        raise Failure.KEY_NOT_FOUND.error()


def _writes_of(operations: Sequence[KeyOperation]) -> tuple[list[bytes], list[Delete]]:
    """Return the keys that a list may put, in order, and its deletes. Raise RpcError if they overlap.

    The two paths of a nested transaction exclude each other. Like etcd, this overlooks a nested
    delete of a key that an earlier nested transaction puts, and any delete of all keys from one on.
    """
    puts = sorted([one.key for one in operations if type(one) is Put])
    deletes = [one for one in operations if type(one) is Delete]
    nested_deletes: list[Delete] = []
    for nested in reversed([one for one in operations if type(one) is Txn]):
        then_puts, then_deletes = _writes_of(nested.success)
        else_puts, else_deletes = _writes_of(nested.failure)
        _refuse_overlap(puts, then_deletes + else_deletes)
        nested_deletes += then_deletes + else_deletes
        puts = sorted([*puts, *{*then_puts, *else_puts}])
    if len(set(puts)) < len(puts):
        raise Failure.DUPLICATE_KEY.error()
    _refuse_overlap(puts, deletes)
    return puts, deletes + nested_deletes


def _refuse_overlap(puts: Sequence[bytes], deletes: Iterable[Delete]) -> None:
    for delete in deletes:
        first = bisect_left(puts, delete.key)
        if first < len(puts) and puts[first] < (delete.range_end or delete.key + b"\0"):
            raise Failure.DUPLICATE_KEY.error()
