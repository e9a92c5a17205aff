"""The Lease service."""

import asyncio

from raftlock.gateways.etcd.errors import Failure, call_tasks
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Call, RpcError, Stream
from raftlock.gateways.etcd.services.responses import Headers
from raftlock.gateways.etcd.upstream.answers import LeaseKept
from raftlock.gateways.etcd.upstream.client import Retry, Upstream
from raftlock_wire import limits
from raftlock_wire.keys import KeysAnswer, LeaseFound, LeaseGranted, LeaseList
from raftlock_wire.requests import GrantLease, KeepLease, ListLeases, ReadLease, RevokeLease

TTL_MIN_S = 2
"""As in etcd with its default election timeout."""
KEEP_ALIVES_MAX = 128
"""Unanswered keep-alives of one stream, beyond which it is not read."""

type _KeepAlives = Stream[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]
type _Outcome = pb.LeaseKeepAliveResponse | RpcError


class LeaseService:
    """Leases belong to the principal that granted them."""

    def __init__(self, upstream: Upstream, headers: Headers) -> None:
        self._upstream = upstream
        self._headers = headers

    async def grant(self, call: Call, request: pb.LeaseGrantRequest) -> pb.LeaseGrantResponse:
        """Start a lease."""
        ttl_s = max(request.TTL, TTL_MIN_S)
        if ttl_s * 1_000 > limits.TTL_MS_MAX:
            raise Failure.TTL_TOO_LARGE.error()
        # If the cluster chooses the id, a repetition at worst leaves an unused lease to expire.
        retry = Retry.AT_MOST_ONCE if request.ID else Retry.IDEMPOTENT
        grant = GrantLease(0, request.ID, ttl_s * 1_000)
        granted = await self._upstream.ask(call, grant, LeaseGranted, retry)
        header = self._headers.at(granted.revision)
        return pb.LeaseGrantResponse(header=header, ID=granted.lease, TTL=ttl_s)

    async def revoke(self, call: Call, request: pb.LeaseRevokeRequest) -> pb.LeaseRevokeResponse:
        """End a lease, and delete its keys."""
        revoke = RevokeLease(0, request.ID)
        answer = await self._upstream.ask(call, revoke, KeysAnswer, Retry.AT_MOST_ONCE)
        return pb.LeaseRevokeResponse(header=self._headers.at(answer.revision))

    async def keep_alive(self, call: Call, stream: _KeepAlives) -> None:
        """Renew leases concurrently, and answer in the order of the requests."""
        outcomes: asyncio.Queue[asyncio.Task[_Outcome] | None] = asyncio.Queue(KEEP_ALIVES_MAX)

        async def answer() -> None:
            while (renewal := await outcomes.get()) is not None:
                if isinstance(outcome := await renewal, RpcError):
                    raise outcome
                await stream.send(outcome)

        async with call_tasks() as tasks:
            tasks.create_task(answer())
            async for request in stream:
                await outcomes.put(tasks.create_task(self._renew(call, request.ID)))
            await outcomes.put(None)

    async def _renew(self, call: Call, lease: int) -> _Outcome:
        """Return an error instead of raising it, so that earlier requests are still answered."""
        try:
            kept = await self._upstream.ask(call, KeepLease(0, lease), LeaseKept, Retry.IDEMPOTENT)
        except RpcError as error:
            return error
        header = self._headers.latest()
        return pb.LeaseKeepAliveResponse(header=header, ID=lease, TTL=kept.ttl_ms // 1_000)

    async def time_to_live(
        self, call: Call, request: pb.LeaseTimeToLiveRequest
    ) -> pb.LeaseTimeToLiveResponse:
        """Describe a lease. One that does not exist has the TTL -1."""
        read = ReadLease(0, request.ID, request.keys)
        try:
            found = await self._upstream.ask(call, read, LeaseFound, Retry.IDEMPOTENT)
        except RpcError as error:
            if not Failure.LEASE_NOT_FOUND.matches(error):
                raise
            return pb.LeaseTimeToLiveResponse(header=self._headers.latest(), ID=request.ID, TTL=-1)
        return pb.LeaseTimeToLiveResponse(
            header=self._headers.at(found.revision),
            ID=request.ID,
            TTL=min(found.expires_in_ms, found.ttl_ms) // 1_000,
            grantedTTL=found.ttl_ms // 1_000,
            keys=found.keys,
        )

    async def leases(self, call: Call, _: pb.LeaseLeasesRequest) -> pb.LeaseLeasesResponse:
        """List the caller's leases."""
        found = await self._upstream.ask(call, ListLeases(0), LeaseList, Retry.IDEMPOTENT)
        response = pb.LeaseLeasesResponse(header=self._headers.at(found.revision))
        add = response.leases.add
        for lease in found.leases:
            add().ID = lease
        return response
