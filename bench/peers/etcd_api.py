"""As much of etcd's gRPC API as the comparison needs, as bytes in and bytes out.

Acquire: if the key does not exist, put it with a lease. Release: if it is still this grant, delete it. The revision is the
fencing token.
"""

import importlib
from typing import Any

from bench.peers.protobuf import chunk, fields, number

CALL_TIMEOUT_S = 10.0
LEASE_S = 300


def acquire_request(key: bytes, lease: int) -> bytes:
    """Return a Txn: if the key's create revision is 0, put it with the lease."""
    compare = chunk(1, number(2, 1) + chunk(3, key) + number(5, 0))
    put = chunk(2, chunk(2, chunk(1, key) + chunk(2, b"bench") + number(3, lease)))
    return compare + put


def release_request(key: bytes, revision: int) -> bytes:
    """Return a Txn: if the key's create revision is this grant's, delete it."""
    compare = chunk(1, number(2, 1) + chunk(3, key) + number(5, revision))
    return compare + chunk(2, chunk(3, chunk(1, key)))


def outcome(response: bytes) -> tuple[bool, int]:
    """Return whether a Txn succeeded, and the revision after it."""
    decoded = fields(response)
    header = decoded.get(1, b"")
    revision = fields(header).get(3, 0) if isinstance(header, bytes) else 0
    return bool(decoded.get(2, 0)), revision if isinstance(revision, int) else 0


def grpc_library() -> Any:
    """Return the module grpc. It is no dependency of raftlock: `Etcd.missing` says when it is not there."""
    return importlib.import_module("grpc")


def leads(status: bytes) -> bool | None:
    """Return whether the node that answered a Status leads; None if it knows no leader."""
    decoded = fields(status)
    header, leader = decoded.get(1, b""), decoded.get(4, 0)
    member = fields(header).get(2, 0) if isinstance(header, bytes) else 0
    return member == leader if leader else None


class Client:
    """A channel with etcd's services, as bytes in and bytes out. Over several addresses requests go round."""

    def __init__(self, *addresses: str) -> None:
        # A pool of its own: else grpc gives all channels to one address the same connection.
        options: list[tuple[str, Any]] = [("grpc.use_local_subchannel_pool", 1)]
        target = addresses[0]
        if len(addresses) > 1:
            # As etcd's own client in Go does; and a node that is back is tried again soon.
            options += [
                ("grpc.lb_policy_name", "round_robin"),
                ("grpc.initial_reconnect_backoff_ms", 100),
                ("grpc.min_reconnect_backoff_ms", 100),
                ("grpc.max_reconnect_backoff_ms", 500),
            ]
            target = "ipv4:" + ",".join(addresses)
        self.channel: Any = grpc_library().aio.insecure_channel(target, options=options)
        self.txn = self.channel.unary_unary("/etcdserverpb.KV/Txn")
        self.range = self.channel.unary_unary("/etcdserverpb.KV/Range")
        self.keep_alive = self.channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")
        self.status = self.channel.unary_unary("/etcdserverpb.Maintenance/Status")
        self._grant = self.channel.unary_unary("/etcdserverpb.Lease/LeaseGrant")
        self._lock = self.channel.unary_unary("/v3lockpb.Lock/Lock")
        self._unlock = self.channel.unary_unary("/v3lockpb.Lock/Unlock")

    async def lease(self, *, ttl_s: int = LEASE_S, wanted: int = 0) -> int:
        """Return the id of a new lease: the one wanted, or for 0 one of etcd's choice."""
        answer = await self._grant(number(1, ttl_s) + number(2, wanted), timeout=CALL_TIMEOUT_S)
        lease = fields(answer)[2]
        assert isinstance(lease, int)
        return lease

    async def lock(self, name: bytes, lease: int) -> bytes:
        """Wait for a lock. Return the key that stands for it."""
        answer = await self._lock(chunk(1, name) + number(2, lease))
        key = fields(answer)[2]
        assert isinstance(key, bytes)
        return key

    async def unlock(self, key: bytes) -> None:
        """Release it."""
        await self._unlock(chunk(1, key), timeout=CALL_TIMEOUT_S)
