"""The KV service."""

from raftlock.gateways.etcd.link.client import KeyClient, Retry
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Call
from raftlock.gateways.etcd.services.operations import CheckedTxn, delete_of, put_of, range_of
from raftlock.gateways.etcd.services.responses import (
    Headers,
    fill_delete,
    fill_put,
    fill_range,
    fill_txn,
)
from raftlock_wire.keys import DeleteResult, KeysAnswer, PutResult, RangeResult, TxnResult
from raftlock_wire.requests import CompactKeys


class KvService:
    """A write whose outcome is unknown is never repeated, so none takes effect twice."""

    def __init__(self, keys: KeyClient, headers: Headers) -> None:
        self._keys = keys
        self._headers = headers

    async def range(self, call: Call, request: pb.RangeRequest) -> pb.RangeResponse:
        """Read keys."""
        read = self._keys.read_serializable if request.serializable else self._keys.read
        answer = await read(call, range_of(request))
        assert isinstance(answer.result, RangeResult)
        response = pb.RangeResponse(header=self._headers.at(answer.revision))
        fill_range(response, answer.result)
        return response

    async def put(self, call: Call, request: pb.PutRequest) -> pb.PutResponse:
        """Set a key."""
        answer = await self._keys.write(call, put_of(request))
        assert isinstance(answer.result, PutResult)
        response = pb.PutResponse(header=self._headers.at(answer.revision))
        fill_put(response, answer.result)
        return response

    async def delete_range(
        self, call: Call, request: pb.DeleteRangeRequest
    ) -> pb.DeleteRangeResponse:
        """Delete keys."""
        answer = await self._keys.write(call, delete_of(request))
        assert isinstance(answer.result, DeleteResult)
        response = pb.DeleteRangeResponse(header=self._headers.at(answer.revision))
        fill_delete(response, answer.result)
        return response

    async def txn(self, call: Call, request: pb.TxnRequest) -> pb.TxnResponse:
        """Run a transaction. One that cannot write does not enter the log."""
        checked = CheckedTxn(request)
        if checked.writes:
            answer = await self._keys.write(call, checked.txn)
        elif checked.is_serializable:
            answer = await self._keys.read_serializable(call, checked.txn)
        else:
            answer = await self._keys.read(call, checked.txn)
        assert isinstance(answer.result, TxnResult)
        response = pb.TxnResponse(header=self._headers.at(answer.revision))
        fill_txn(response, answer.result)
        return response

    async def compact(self, call: Call, request: pb.CompactionRequest) -> pb.CompactionResponse:
        """Forget the events before a revision."""
        compact = CompactKeys(0, request.revision)
        answer = await self._keys.ask(call, compact, KeysAnswer, Retry.AT_MOST_ONCE)
        return pb.CompactionResponse(header=self._headers.at(answer.revision))
