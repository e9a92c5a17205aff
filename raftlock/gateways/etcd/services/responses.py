"""Fills etcd's messages from the node's results. They are filled in place, since protobuf copies a message that is assigned."""

from collections.abc import Callable, Iterable

from raftlock.gateways.etcd.link.view import ClusterView
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock_wire.keys import DeleteResult, KeyValue, PutResult, RangeResult, TxnResult

_CLUSTER_ID_DIGITS = 16
"""etcd's ids have 64 bits."""


class Headers:
    """Makes the header of each response."""

    def __init__(self, view: ClusterView) -> None:
        self._view = view
        self._header = pb.ResponseHeader()
        self._source = "", 0

    def at(self, revision: int) -> pb.ResponseHeader:
        """Return a header to pass to a response's constructor, which copies it. It is reused."""
        header, view = self._header, self._view
        if (source := (view.cluster_id, view.node_id)) != self._source:
            self._source, header.member_id = source, view.node_id
            header.cluster_id = int(view.cluster_id[:_CLUSTER_ID_DIGITS], 16)
        header.revision = revision
        header.raft_term = view.term
        return header

    def latest(self) -> pb.ResponseHeader:
        """The same for a response that is not about any revision."""
        return self.at(self._view.revision)


def fill_kv(message: pb.KeyValue, kv: KeyValue) -> None:
    """Copy a key."""
    message.key = kv.key
    message.create_revision = kv.create_revision
    message.mod_revision = kv.mod_revision
    message.version = kv.version
    message.value = kv.value
    message.lease = kv.lease


def _add_kvs(add: Callable[[], pb.KeyValue], kvs: Iterable[KeyValue]) -> None:
    for kv in kvs:
        fill_kv(add(), kv)


def fill_range(response: pb.RangeResponse, result: RangeResult) -> None:
    """Copy a result."""
    response.header.revision = result.revision
    if result.count:
        response.count = result.count
        response.more = result.more
        _add_kvs(response.kvs.add, result.kvs)


def fill_put(response: pb.PutResponse, result: PutResult) -> None:
    """Copy a result."""
    response.header.revision = result.revision
    if result.previous is not None:
        fill_kv(response.prev_kv, result.previous)


def fill_delete(response: pb.DeleteRangeResponse, result: DeleteResult) -> None:
    """Copy a result."""
    response.header.revision = result.revision
    response.deleted = result.deleted
    if result.previous:
        _add_kvs(response.prev_kvs.add, result.previous)


def fill_txn(response: pb.TxnResponse, result: TxnResult) -> None:
    """Copy a result. Inner headers have only a revision, and that of a nested transaction is empty."""
    response.succeeded = result.succeeded
    add = response.responses.add
    for inner in result.results:
        match inner:
            case RangeResult():
                fill_range(add().response_range, inner)
            case PutResult():
                fill_put(add().response_put, inner)
            case DeleteResult():
                fill_delete(add().response_delete_range, inner)
            case TxnResult():
                nested = add().response_txn
                nested.header.SetInParent()
                fill_txn(nested, inner)
