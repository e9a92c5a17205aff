"""The Lock and Election services. They use ordinary keys, so they exclude clients that queue by themselves."""

import functools
from collections.abc import Callable, Coroutine
from typing import Any

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.link.client import KeyClient, Retry
from raftlock.gateways.etcd.link.watch import KeyWatch
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Call, Code, RpcError, Stream
from raftlock.gateways.etcd.services.contenders import (
    Contenders,
    created_at,
    found_by,
    owner_of,
    succeeded,
)
from raftlock.gateways.etcd.services.operations import check
from raftlock.gateways.etcd.services.responses import Headers, fill_kv
from raftlock_wire.keys import Delete, KeyValue, Put, Txn

type _Observed = Stream[pb.LeaderRequest, pb.LeaderResponse]


def _as_in_etcd[**P, R](
    handler: Callable[P, Coroutine[Any, Any, R]],
) -> Callable[P, Coroutine[Any, Any, R]]:
    """Report a bad argument or lease with the code Unknown, as etcd does for these two services.

    Other errors keep their codes, because clients retry or authenticate again by them.
    """

    @functools.wraps(handler)
    async def handle(*args: P.args, **kwargs: P.kwargs) -> R:
        try:
            return await handler(*args, **kwargs)
        except RpcError as error:
            is_bad = error.code in (Code.INVALID_ARGUMENT, Code.NOT_FOUND)
            if is_bad and not Failure.NO_USER.matches(error):
                raise RpcError(Code.UNKNOWN, error.text) from None
            raise

    return handle


class LockService:
    """A lock is held by the oldest key below its name."""

    def __init__(self, keys: KeyClient, headers: Headers, contenders: Contenders) -> None:
        self._keys = keys
        self._headers = headers
        self._contenders = contenders

    @_as_in_etcd
    async def lock(self, call: Call, request: pb.LockRequest) -> pb.LockResponse:
        """Wait for a lock."""
        lost = Failure.SESSION_EXPIRED
        won = await self._contenders.win(call, request.name, request.lease, b"", lost)
        return pb.LockResponse(header=self._headers.at(won.revision), key=won.key)

    @_as_in_etcd
    async def unlock(self, call: Call, request: pb.UnlockRequest) -> pb.UnlockResponse:
        """Delete the key that `lock` returned."""
        delete = Delete(request.key)
        check(delete.key)
        # One node keeps attempts in order. If a second one succeeded through another node, the first
        # could still arrive after the client's next Lock with this lease, and delete the holder's key.
        retry = Retry.IDEMPOTENT if self._keys.has_own_node else Retry.AT_MOST_ONCE
        answer = await self._keys.write(call, delete, retry)
        return pb.UnlockResponse(header=self._headers.at(answer.revision))


class ElectionService:
    """An election is a lock whose key has a value."""

    def __init__(self, keys: KeyClient, headers: Headers, contenders: Contenders) -> None:
        self._keys = keys
        self._headers = headers
        self._contenders = contenders

    @_as_in_etcd
    async def campaign(self, call: Call, request: pb.CampaignRequest) -> pb.CampaignResponse:
        """Wait to be the leader."""
        name, lost = request.name, Failure.NOT_ELECTED
        won = await self._contenders.win(call, name, request.lease, request.value, lost)
        leader = pb.LeaderKey(name=name, key=won.key, rev=won.create_revision, lease=won.lease)
        return pb.CampaignResponse(header=self._headers.at(won.joined_revision), leader=leader)

    @_as_in_etcd
    async def proclaim(self, call: Call, request: pb.ProclaimRequest) -> pb.ProclaimResponse:
        """Change the leader's value."""
        leader = _leader_key(request)
        check(leader.key, value=request.value)
        if not (leader.rev and leader.lease):
            # No campaign returns these. They would create a key, or one that never expires.
            raise Failure.NOT_ELECTED.error()
        put = Put(leader.key, request.value, leader.lease)
        answer = await self._keys.write(call, Txn((created_at(put.key, leader.rev),), (put,)))
        if not succeeded(answer):
            raise Failure.NOT_ELECTED.error()
        return pb.ProclaimResponse(header=self._headers.at(answer.revision))

    @_as_in_etcd
    async def resign(self, call: Call, request: pb.ResignRequest) -> pb.ResignResponse:
        """Give up the leadership, if the caller still has it."""
        leader = _leader_key(request)
        check(leader.key)
        resign = Txn((created_at(leader.key, leader.rev),), (Delete(leader.key),))
        answer = await self._keys.write(call, resign, Retry.IDEMPOTENT)
        return pb.ResignResponse(header=self._headers.at(answer.revision))

    @_as_in_etcd
    async def leader(self, call: Call, request: pb.LeaderRequest) -> pb.LeaderResponse:
        """Return the leader's key."""
        query = owner_of(request.name)
        check(query.key)
        answer = await self._keys.read(call, query)
        if not (found := found_by(answer)):
            raise Failure.NOBODY_ELECTED.error()
        return self._leader_is(found[0], answer.revision)

    @_as_in_etcd
    async def observe(self, call: Call, stream: _Observed) -> None:
        """Send the present leader, and then each new leader or value."""
        request = await anext(aiter(stream), None) or pb.LeaderRequest()
        query, sent_revision = owner_of(request.name), 0
        check(query.key)
        while True:
            answer = await self._keys.read(call, query, Retry.ENDLESS)
            revision, leader = answer.revision, next(iter(found_by(answer)), None)
            if leader is None:
                with KeyWatch(self._keys, call, query.key, query.range_end, revision + 1) as watch:
                    events = (await watch.next()).events
                if not events:
                    continue
                # There was no key, so the first event creates the leader's.
                leader = events[0].kv
                revision = leader.mod_revision
            if leader.mod_revision != sent_revision:
                await stream.send(self._leader_is(leader, revision))
            sent_revision = await self._follow(call, stream, leader, revision)

    async def _follow(self, call: Call, stream: _Observed, leader: KeyValue, revision: int) -> int:
        """Send a leader's new values, and return the mod_revision of its last one if it still leads.

        It returns when the key is deleted, or when the watch is compacted.
        """
        sent_revision = leader.mod_revision
        with KeyWatch(self._keys, call, leader.key, b"", revision + 1) as watch:
            while events := (await watch.next()).events:
                for event in events:
                    if not event.kv.version:
                        return 0
                    sent_revision = event.kv.mod_revision
                    await stream.send(self._leader_is(event.kv, sent_revision))
        return sent_revision

    def _leader_is(self, kv: KeyValue, revision: int) -> pb.LeaderResponse:
        response = pb.LeaderResponse(header=self._headers.at(revision))
        fill_kv(response.kv, kv)
        return response


def _leader_key(request: pb.ProclaimRequest | pb.ResignRequest) -> pb.LeaderKey:
    if not request.HasField("leader"):
        raise Failure.NO_LEADER_KEY.error()
    return request.leader
