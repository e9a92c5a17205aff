"""The calls of `ways` that etcd's API has too, for etcd and for raftlock's gateways."""

import contextlib
import queue
from collections.abc import Iterator
from itertools import batched
from pathlib import Path
from typing import Any

import grpc  # type: ignore[import-untyped]
from aetcd.utils import prefix_range_end

from bench.interfaces.ways import PAGE, Terms
from bench.peers.etcd_api import LEASE_S, TXN_OPERATIONS_MAX
from bench.report.results import BenchError
from raftlock.gateways.etcd.proto import etcd_pb2 as pb


def _under(prefix: str) -> dict[str, Any]:
    return {"key": prefix.encode(), "range_end": prefix_range_end(prefix.encode())}


class Grpc(contextlib.ExitStack):
    """A blocking gRPC channel with one lease."""

    def __init__(self, address: str, ca_file: str | None = None, key: str | None = None) -> None:
        super().__init__()
        if ca_file:
            trusted = grpc.ssl_channel_credentials(Path(ca_file).read_bytes())
            self._channel = self.enter_context(grpc.secure_channel(address, trusted))
        else:
            self._channel = self.enter_context(grpc.insecure_channel(address))
        self._metadata: list[tuple[str, str]] = []
        if key:
            login = pb.AuthenticateRequest(name="bench", password=key)
            answer = self._call("etcdserverpb.Auth/Authenticate", login, pb.AuthenticateResponse)
            self._metadata.append(("token", answer.token))
        grant = pb.LeaseGrantRequest(TTL=LEASE_S)
        self._lease = self._call("etcdserverpb.Lease/LeaseGrant", grant, pb.LeaseGrantResponse).ID

    def _call(self, method: str, request: Any, answer: Any) -> Any:
        send = self._channel.unary_unary(f"/{method}")
        return answer.FromString(send(request.SerializeToString(), metadata=self._metadata))

    def _txn(self, compare: list[pb.Compare], success: list[pb.RequestOp]) -> int:
        request = pb.TxnRequest(compare=compare, success=success)
        answer = self._call("etcdserverpb.KV/Txn", request, pb.TxnResponse)
        if not answer.succeeded:
            raise BenchError("the condition of a transaction did not hold")
        return int(answer.header.revision)

    def fill(self, prefix: str, count: int) -> None:
        """Put so many keys under a prefix."""
        for numbers in batched(range(count), TXN_OPERATIONS_MAX, strict=False):
            puts = [pb.PutRequest(key=f"{prefix}{n}".encode(), value=b"bench") for n in numbers]
            self._txn([], [pb.RequestOp(request_put=put) for put in puts])

    def lock(self, names: list[str], _terms: Terms) -> int:
        """Create all keys if none exists, then delete them if they are still this grant's."""

        def created_at(revision: int) -> list[pb.Compare]:
            return [
                pb.Compare(target=pb.Compare.CREATE, key=k, create_revision=revision) for k in keys
            ]

        keys = [name.encode() for name in names]
        puts = [pb.RequestOp(request_put=pb.PutRequest(key=k, lease=self._lease)) for k in keys]
        deletes = [pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=k)) for k in keys]
        revision = self._txn(created_at(0), puts)
        self._txn(created_at(revision), deletes)
        return revision

    def elect(self, name: str, value: str) -> str | None:
        service, key = "v3electionpb.Election", name.encode()
        campaign = pb.CampaignRequest(name=key, lease=self._lease, value=value.encode())
        term = self._call(f"{service}/Campaign", campaign, pb.CampaignResponse).leader
        leader = self._call(f"{service}/Leader", pb.LeaderRequest(name=key), pb.LeaderResponse)
        self._call(f"{service}/Resign", pb.ResignRequest(leader=term), pb.ResignResponse)
        return str(leader.kv.value.decode())

    def _pages(self, prefix: str) -> Iterator[pb.RangeResponse]:
        request = pb.RangeRequest(**_under(prefix), limit=PAGE)
        while True:
            yield (page := self._call("etcdserverpb.KV/Range", request, pb.RangeResponse))
            if not page.more:
                return
            request.key = page.kvs[-1].key + b"\0"

    def locks(self, prefix: str) -> int:
        return sum(len(page.kvs) for page in self._pages(prefix))

    def watch(self, prefix: str, names: list[str]) -> int:
        """An etcd watch does not begin with the keys, so read them first."""
        pages = list(self._pages(prefix))
        create = pb.WatchCreateRequest(
            **_under(prefix), start_revision=pages[0].header.revision + 1
        )
        requests = queue.SimpleQueue[bytes]()
        requests.put(pb.WatchRequest(create_request=create).SerializeToString())
        watch = self._channel.stream_stream("/etcdserverpb.Watch/Watch")
        stream, ends = watch(iter(requests.get, b""), metadata=self._metadata), 0
        try:
            if not pb.WatchResponse.FromString(next(stream)).created:
                raise BenchError("a watch was not created")
            if names:
                self.lock(names, {})
            while ends < len(names):
                events = pb.WatchResponse.FromString(next(stream)).events
                ends += sum(event.type == pb.Event.DELETE for event in events)
        finally:
            stream.cancel()
            requests.put(b"")
        return sum(len(page.kvs) for page in pages) + ends
