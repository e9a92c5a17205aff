"""The checks that a KV request passes before it is sent to the node."""

import asyncio

import pytest

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import RpcError
from raftlock.gateways.etcd.services.operations import CheckedTxn
from raftlock_wire import limits
from raftlock_wire.messages import Op
from tests.unit.gateways.etcd_services.rig import CALL, fails, simulated


def put(key, **fields):
    return {"request_put": {"key": key, **fields}}


def delete(key, range_end=b""):
    return {"request_delete_range": {"key": key, "range_end": range_end}}


def get(key=b"k", **fields):
    return {"request_range": {"key": key, **fields}}


def txn(success=(), failure=(), compare=()):
    return {"request_txn": {"success": success, "failure": failure, "compare": compare}}


def nested(levels):
    return txn([nested(levels - 1)]) if levels else get()


LONG = b"k" * (limits.KEY_SIZE_MAX + 1)
LARGEST_BY_DEFAULT = bytes(limits.KEY_VALUE_SIZE_DEFAULT)
LARGE = bytes(limits.KEY_VALUE_SIZE_MAX + 1)
REFUSED = {
    "no key": ([get(b"")], Failure.EMPTY_KEY),
    "no key in a compare": ([txn(compare=[{}])], Failure.EMPTY_KEY),
    "no operation": ([{}], Failure.KEY_NOT_FOUND),
    "ignored value": ([put(b"k", value=b"v", ignore_value=True)], Failure.VALUE_PROVIDED),
    "ignored lease": ([put(b"k", lease=1, ignore_lease=True)], Failure.LEASE_PROVIDED),
    "sort order": ([get(sort_order=3)], Failure.INVALID_SORT),
    "sort target": ([get(sort_target=-1)], Failure.INVALID_SORT),
    "compare target": ([txn(compare=[{"key": b"k", "target": 5}])], Failure.INVALID_COMPARE),
    "compare result": ([txn(compare=[{"key": b"k", "result": 4}])], Failure.INVALID_COMPARE),
    "long key": ([put(LONG)], Failure.TOO_LARGE),
    "long range end": ([delete(b"a", LONG)], Failure.TOO_LARGE),
    "large value": ([put(b"k", value=LARGE)], Failure.TOO_LARGE),
    "large compare": ([txn(compare=[{"key": b"k", "value": LARGE}])], Failure.TOO_LARGE),
    "129 operations": ([get()] * 129, Failure.TOO_MANY_OPERATIONS),
    "more than the parent left": ([txn([get()] * 128)], Failure.TOO_MANY_OPERATIONS),
    "too many in all": ([txn([get()] * 64)] * 64, Failure.TOO_MANY_OPERATIONS),
    "too deep": ([nested(limits.KEY_TXN_DEPTH_MAX)], Failure.TOO_MANY_OPERATIONS),
    "put twice": ([put(b"k"), put(b"k")], Failure.DUPLICATE_KEY),
    "put and delete": ([put(b"k"), delete(b"k")], Failure.DUPLICATE_KEY),
    "put in a deleted range": ([delete(b"a", b"z"), put(b"k")], Failure.DUPLICATE_KEY),
    "put twice, nested": ([txn(failure=[put(b"k")]), put(b"k")], Failure.DUPLICATE_KEY),
    "nested delete": ([put(b"k"), txn([txn([delete(b"k")])])], Failure.DUPLICATE_KEY),
    "nested put": ([txn([put(b"k")]), delete(b"k")], Failure.DUPLICATE_KEY),
    "delete, then put": ([txn([delete(b"k")]), txn([put(b"k")])], Failure.DUPLICATE_KEY),
}
ACCEPTED = {
    "128 operations": [get()] * 128,
    "all that the parent left": [txn([get()] * 127)],
    "deepest": [nested(limits.KEY_TXN_DEPTH_MAX - 1)],
    "largest": [put(LONG[1:], value=LARGEST_BY_DEFAULT)],
    "delete twice": [delete(b"k"), delete(b"a", b"z")],
    "put at the end of a deleted range": [delete(b"a", b"k"), put(b"k")],
    "put on both paths": [txn([put(b"k")], [put(b"k")])],
    "put on one path and delete on the other": [txn([delete(b"k")], [put(b"k")])],
    "put, then delete": [txn([put(b"k")]), txn([delete(b"k")])],
    "delete without an end": [delete(b"a", b"\0"), put(b"k")],
}


@pytest.mark.parametrize("case", REFUSED)
@pytest.mark.parametrize("path", ["success", "failure"])
def test_invalid_requests_are_refused(case, path):
    operations, failure = REFUSED[case]
    with pytest.raises(RpcError) as raised:
        CheckedTxn(pb.TxnRequest(**{path: operations}))
    assert failure.matches(raised.value), raised.value


@simulated
async def test_the_node_carries_out_whatever_is_accepted(rig):
    for case, operations in ACCEPTED.items():
        response = await rig.follower.kv.txn(CALL, pb.TxnRequest(success=operations))
        assert len(response.responses) == len(operations), case


@simulated
async def test_a_transaction_that_exceeds_a_frame_fails_alone(rig):
    large = pb.TxnRequest(success=[put(b"%d" % n, value=LARGEST_BY_DEFAULT) for n in range(4)])
    await fails(rig.leader.kv.txn(CALL, large), Failure.TOO_LARGE)
    await rig.leader.put(b"k")
    assert not rig.nodes.closed


@simulated
async def test_a_transaction_that_cannot_write_is_not_logged(rig):
    await rig.leader.put(b"k", b"v")
    logged = len(rig.nodes.logged())
    compare = {"key": b"k", "target": pb.Compare.VALUE, "value": b"v"}
    response = await rig.leader.kv.txn(CALL, pb.TxnRequest(compare=[compare], success=[get()]))
    assert response.succeeded
    assert response.responses[0].response_range.kvs[0].value == b"v"
    assert len(rig.nodes.logged()) == logged


@pytest.mark.parametrize(
    ("operations", "is_serializable"),
    [([], False), ([get(serializable=True)], True), ([get(serializable=True), get()], False)],
)
def test_a_transaction_is_serializable_only_if_it_asks(operations, is_serializable):
    assert CheckedTxn(pb.TxnRequest(success=operations)).is_serializable is is_serializable


@simulated
async def test_the_size_of_a_value_is_a_setting(rig):
    over_default = LARGEST_BY_DEFAULT + b"x"
    compared = pb.TxnRequest(compare=[{"key": b"k", "target": "VALUE", "value": over_default}])
    await fails(rig.follower.put(b"k", over_default), Failure.TOO_LARGE)
    await fails(rig.follower.kv.txn(CALL, compared), Failure.TOO_LARGE)

    change = (int(Op.CHANGE_SETTING), 5, "key_value_size_max", str(len(LARGE) - 1), "for Vault")
    rig.nodes.ask(rig.nodes.connect(rig.nodes.leader()), change)
    await asyncio.sleep(0.5)
    await rig.follower.put(b"k", LARGE[1:])

    assert [kv.value for kv in await rig.follower.get(b"k")] == [LARGE[1:]]
