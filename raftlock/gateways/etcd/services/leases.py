"""The Lease service."""

import asyncio
from typing import NamedTuple

from raftlock.gateways.etcd.errors import Failure, call_tasks
from raftlock.gateways.etcd.link.client import KeyClient, Retry
from raftlock.gateways.etcd.link.refusals import error_of
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Call, RpcError, Stream
from raftlock.gateways.etcd.services.responses import Headers
from raftlock_wire import limits
from raftlock_wire.answers import Answer, LeaseState, Renewed
from raftlock_wire.keys import KeysAnswer, LeaseFound, LeaseGranted, LeaseList
from raftlock_wire.requests import GrantLease, KeepLease, ListLeases, ReadLease, RevokeLease
from raftlock_wire.status import Status

TTL_MIN_S = 2
"""As in etcd with its default election timeout."""
KEEP_ALIVES_MAX = 128
"""Unanswered keep-alives of one stream, beyond which it is not read."""
ANSWER_DELAY_MAX_S = 0.25
"""Clients count a TTL from when they get the answer, so one that was held up longer is renewed again."""

type _KeepAlives = Stream[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]


class _Renewal(NamedTuple):
    lease: int
    outcome: int | RpcError
    """The TTL in seconds, or 0 if there is no such lease. An error is not raised at once, so that earlier requests are still answered."""
    answered_s: float


class LeaseService:
    """Leases belong to the principal that granted them."""

    def __init__(self, keys: KeyClient, headers: Headers) -> None:
        self._keys = keys
        self._headers = headers
        self._now_s = asyncio.get_running_loop().time

    async def grant(self, call: Call, request: pb.LeaseGrantRequest) -> pb.LeaseGrantResponse:
        """Start a lease."""
        ttl_s = max(request.TTL, TTL_MIN_S)
        if ttl_s * 1_000 > limits.TTL_MS_MAX:
            raise Failure.TTL_TOO_LARGE.error()
        # If the cluster chooses the id, a repetition at worst leaves an unused lease to expire.
        retry = Retry.AT_MOST_ONCE if request.ID else Retry.IDEMPOTENT
        grant = GrantLease(0, request.ID, ttl_s * 1_000)
        granted = await self._keys.ask(call, grant, LeaseGranted, retry)
        header = self._headers.at(granted.revision)
        return pb.LeaseGrantResponse(header=header, ID=granted.lease, TTL=ttl_s)

    async def revoke(self, call: Call, request: pb.LeaseRevokeRequest) -> pb.LeaseRevokeResponse:
        """End a lease, and delete its keys."""
        revoke = RevokeLease(0, request.ID)
        answer = await self._keys.ask(call, revoke, KeysAnswer, Retry.AT_MOST_ONCE)
        return pb.LeaseRevokeResponse(header=self._headers.at(answer.revision))

    async def keep_alive(self, call: Call, stream: _KeepAlives) -> None:
        """Renew leases concurrently, and answer in the order of the requests."""
        renewals: asyncio.Queue[asyncio.Task[_Renewal] | None] = asyncio.Queue(KEEP_ALIVES_MAX)

        async def answer_all() -> None:
            while (renewal := await renewals.get()) is not None:
                await stream.send(await self._answer(call, await renewal))

        async with call_tasks() as tasks:
            tasks.create_task(answer_all())
            async for request in stream:
                await renewals.put(tasks.create_task(self._renew(call, request.ID)))
            await renewals.put(None)

    async def _renew(self, call: Call, lease: int) -> _Renewal:
        try:
            kept = await self._keys.ask(call, KeepLease(0, lease), Renewed, Retry.IDEMPOTENT)
            return _Renewal(lease, _ttl_s(kept), self._now_s())
        except RpcError as error:
            return _Renewal(lease, error, self._now_s())

    async def _answer(self, call: Call, renewal: _Renewal) -> pb.LeaseKeepAliveResponse:
        is_late = self._now_s() > renewal.answered_s + ANSWER_DELAY_MAX_S
        if is_late and isinstance(renewal.outcome, int):
            renewal = await self._renew(call, renewal.lease)
        if isinstance(renewal.outcome, RpcError):
            raise renewal.outcome
        ttl_s = renewal.outcome
        return pb.LeaseKeepAliveResponse(header=self._headers.latest(), ID=renewal.lease, TTL=ttl_s)

    async def time_to_live(
        self, call: Call, request: pb.LeaseTimeToLiveRequest
    ) -> pb.LeaseTimeToLiveResponse:
        """Describe a lease. One that does not exist has the TTL -1."""
        read = ReadLease(0, request.ID, request.keys)
        try:
            found = await self._keys.ask(call, read, LeaseFound, Retry.IDEMPOTENT)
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
        found = await self._keys.ask(call, ListLeases(0), LeaseList, Retry.IDEMPOTENT)
        response = pb.LeaseLeasesResponse(header=self._headers.at(found.revision))
        add = response.leases.add
        for lease in found.leases:
            add().ID = lease
        return response


def _ttl_s(kept: Renewed) -> int:
    (item,) = kept.items
    if item.status in (Status.NOT_HELD, Status.ENDING):
        return 0
    if not isinstance(item, LeaseState):
        raise error_of(Answer(id=kept.id, status=item.status))
    return item.ttl_ms // 1_000
