"""The part of etcd's gRPC API that the comparison needs.

Acquire puts a key with a lease if it does not exist. Release deletes it if it is still the same
grant. The revision serves as the fencing token.
"""

import contextlib
from collections.abc import Iterable, Iterator
from typing import Any

import grpc  # type: ignore[import-untyped]

from bench.harness.servers import Refused
from raftlock.gateways.etcd.proto import etcd_pb2 as pb

CALL_TIMEOUT_S = 10.0
LEASE_S = 300
TXN_OPERATIONS_MAX = 128


def acquire_request(key: bytes, lease: int) -> bytes:
    """Return a Txn: if the key's create revision is 0, put it with the lease."""
    return _if_created_at(key, 0, _put(key, lease))


def fill_request(keys: Iterable[bytes], lease: int) -> bytes:
    """Return a Txn that puts the keys with the lease, without a condition."""
    return pb.TxnRequest(success=[_put(key, lease) for key in keys]).SerializeToString()


def release_request(key: bytes, revision: int) -> bytes:
    """Return a Txn: if the key's create revision is this grant's, delete it."""
    delete = pb.DeleteRangeRequest(key=key)
    return _if_created_at(key, revision, pb.RequestOp(request_delete_range=delete))


def _put(key: bytes, lease: int) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=b"bench", lease=lease))


def _if_created_at(key: bytes, revision: int, then: pb.RequestOp) -> bytes:
    compare = pb.Compare(target=pb.Compare.CREATE, key=key, create_revision=revision)
    return pb.TxnRequest(compare=[compare], success=[then]).SerializeToString()


@contextlib.contextmanager
def _refusals() -> Iterator[None]:
    try:
        yield
    except grpc.aio.AioRpcError as error:
        raise Refused(error.code().name) from error


class Client:
    """One gRPC channel. With several addresses, requests rotate among them."""

    def __init__(self, *addresses: str) -> None:
        # Otherwise gRPC shares one connection among all channels to an address.
        options: list[tuple[str, Any]] = [("grpc.use_local_subchannel_pool", 1)]
        target = addresses[0]
        if len(addresses) > 1:
            # Round robin, like etcd's Go client, and with quick reconnects.
            options += [
                ("grpc.lb_policy_name", "round_robin"),
                ("grpc.initial_reconnect_backoff_ms", 100),
                ("grpc.min_reconnect_backoff_ms", 100),
                ("grpc.max_reconnect_backoff_ms", 500),
            ]
            target = "ipv4:" + ",".join(addresses)
        self.channel: Any = grpc.aio.insecure_channel(target, options=options)
        self._txn = self.channel.unary_unary("/etcdserverpb.KV/Txn")
        self._range = self.channel.unary_unary("/etcdserverpb.KV/Range")
        self._status = self.channel.unary_unary("/etcdserverpb.Maintenance/Status")
        self._grant = self.channel.unary_unary("/etcdserverpb.Lease/LeaseGrant")
        self._lock = self.channel.unary_unary("/v3lockpb.Lock/Lock")
        self._unlock = self.channel.unary_unary("/v3lockpb.Lock/Unlock")
        self._campaign = self.channel.unary_unary("/v3electionpb.Election/Campaign")
        self._resign = self.channel.unary_unary("/v3electionpb.Election/Resign")

    async def txn(self, request: bytes, timeout_s: float = CALL_TIMEOUT_S) -> int:
        """Return the revision after a transaction. Raise Refused unless its condition held."""
        with _refusals():
            answer = pb.TxnResponse.FromString(await self._txn(request, timeout=timeout_s))
        if not answer.succeeded:
            raise Refused("not succeeded")
        return answer.header.revision

    async def role(self) -> bool | None:
        """Return whether the node leads; None if it knows no leader."""
        with _refusals():
            status = pb.StatusResponse.FromString(await self._status(b"", timeout=1.0))
        return status.header.member_id == status.leader if status.leader else None

    async def count(self) -> int:
        """Return the number of all keys."""
        request = pb.RangeRequest(key=b"\0", range_end=b"\0", count_only=True).SerializeToString()
        with _refusals():
            answer = await self._range(request, timeout=CALL_TIMEOUT_S)
        return pb.RangeResponse.FromString(answer).count

    async def lease(self, ttl_s: int = LEASE_S) -> int:
        request = pb.LeaseGrantRequest(TTL=ttl_s).SerializeToString()
        with _refusals():
            answer = await self._grant(request, timeout=CALL_TIMEOUT_S)
        return pb.LeaseGrantResponse.FromString(answer).ID

    async def aclose(self) -> None:
        await self.channel.close()

    async def lock(self, name: bytes, lease: int) -> bytes:
        """Wait for a lock, and return the key that represents it."""
        answer = await self._lock(pb.LockRequest(name=name, lease=lease).SerializeToString())
        return pb.LockResponse.FromString(answer).key

    async def unlock(self, key: bytes) -> None:
        await self._unlock(pb.UnlockRequest(key=key).SerializeToString(), timeout=CALL_TIMEOUT_S)

    async def campaign(self, name: bytes, lease: int) -> pb.LeaderKey:
        """Wait to lead an election, and return the term."""
        request = pb.CampaignRequest(name=name, lease=lease, value=b"bench")
        return pb.CampaignResponse.FromString(
            await self._campaign(request.SerializeToString())
        ).leader

    async def resign(self, term: pb.LeaderKey) -> None:
        await self._resign(
            pb.ResignRequest(leader=term).SerializeToString(), timeout=CALL_TIMEOUT_S
        )
