"""The part of etcd's gRPC API that the comparison needs, as raw protobuf.

Acquire puts a key with a lease if it does not exist. Release deletes it if it is still the same
grant. The revision serves as the fencing token.
"""

import contextlib
from collections.abc import Iterator
from typing import Any

import grpc  # type: ignore[import-untyped]

from bench.harness.servers import Refused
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


def leads(status: bytes) -> bool | None:
    """Return whether the node that answered a Status leads; None if it knows no leader."""
    decoded = fields(status)
    header, leader = decoded.get(1, b""), decoded.get(4, 0)
    member = fields(header).get(2, 0) if isinstance(header, bytes) else 0
    return member == leader if leader else None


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
        self._status = self.channel.unary_unary("/etcdserverpb.Maintenance/Status")
        self._grant = self.channel.unary_unary("/etcdserverpb.Lease/LeaseGrant")
        self._lock = self.channel.unary_unary("/v3lockpb.Lock/Lock")
        self._unlock = self.channel.unary_unary("/v3lockpb.Lock/Unlock")

    async def txn(self, request: bytes, timeout_s: float = CALL_TIMEOUT_S) -> int:
        """Return the revision after a transaction. Raise Refused unless its condition held."""
        with _refusals():
            succeeded, revision = outcome(await self._txn(request, timeout=timeout_s))
        if not succeeded:
            raise Refused("not succeeded")
        return revision

    async def role(self) -> bool | None:
        with _refusals():
            return leads(await self._status(b"", timeout=1.0))

    async def lease(self) -> int:
        with _refusals():
            return int(fields(await self._grant(number(1, LEASE_S), timeout=CALL_TIMEOUT_S))[2])

    async def aclose(self) -> None:
        await self.channel.close()

    async def lock(self, name: bytes, lease: int) -> bytes:
        """Wait for a lock, and return the key that represents it."""
        answer = await self._lock(chunk(1, name) + number(2, lease))
        key = fields(answer)[2]
        assert isinstance(key, bytes)
        return key

    async def unlock(self, key: bytes) -> None:
        await self._unlock(chunk(1, key), timeout=CALL_TIMEOUT_S)
