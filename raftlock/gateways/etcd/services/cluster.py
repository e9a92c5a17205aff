"""What clients ask about the cluster itself: its status and members, and their own token."""

import re
from collections.abc import Mapping
from http import HTTPStatus

from msgspec.structs import replace

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.link.client import NOTHING, KeyClient, Retry
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Call, PageAnswer, Query, RpcError
from raftlock.gateways.etcd.services.responses import Headers
from raftlock.gateways.order import Members, Order
from raftlock.replica.clients.frames import DISK_FULL
from raftlock_wire.answers import NamedValues
from raftlock_wire.requests import NodeStatus

ETCD_VERSION = "3.6.0"
"""Clients choose their API by it. Go's may refuse a server more than one minor version behind its own,
and 3.7 would promise RangeStream."""
DB_SIZE_MIN = 4_096
"""etcd's database is never empty, and etcdctl divides by its size."""
_AUTHORITY = re.compile(rb"(\w[\w.-]*|\[[0-9A-Fa-f:.]+\])(:\d+)?")


class ClusterService:
    """Like etcd, it ignores a token where none is needed, even an invalid one."""

    def __init__(self, keys: KeyClient, headers: Headers, order: Order, members: Members) -> None:
        self._keys = keys
        self._headers = headers
        self._order = order
        self._members = members

    async def _node_status(self, call: Call) -> Mapping[str, int | str | bool]:
        return (await self._keys.ask(call, NodeStatus(0), NamedValues, Retry.IDEMPOTENT)).values

    async def status(self, call: Call, _: pb.StatusRequest) -> pb.StatusResponse:
        """Describe the link's node. It needs no leader."""
        call = replace(call, token=None)
        if call.requires_leader:
            await self._keys.read_serializable(call, NOTHING)
        status = await self._node_status(call)
        size = max(int(status.get("key_space_size", 0)), DB_SIZE_MIN)
        return pb.StatusResponse(
            header=self._headers.latest(),
            version=ETCD_VERSION,
            dbSize=size,
            dbSizeInUse=size,
            dbSizeQuota=int(status["key_space_size_max"]),
            leader=int(status["leader"]),
            raftIndex=int(status["commit_index"]),
            raftTerm=int(status["term"]),
            raftAppliedIndex=int(status["applied_index"]),
            isLearner=status["role"] == "learner",
            errors=[] if status["leader"] else [Failure.NO_LEADER.error().text],
        )

    async def alarm(self, call: Call, request: pb.AlarmRequest) -> pb.AlarmResponse:
        """List the alarms. The only one is that the disk of the link's node is full."""
        if request.action != pb.AlarmRequest.GET:
            raise Failure.ALARMS_ARE_READ_ONLY.error()
        status = await self._node_status(replace(call, token=None))
        response = pb.AlarmResponse(header=self._headers.latest())
        if status.get("full") == DISK_FULL and request.alarm in (pb.NONE, pb.NOSPACE):
            response.alarms.add(memberID=response.header.member_id, alarm=pb.NOSPACE)
        return response

    async def member_list(self, call: Call, request: pb.MemberListRequest) -> pb.MemberListResponse:
        """List the members that have a gateway. Clients replace their endpoints with these."""
        read = self._keys.read if request.linearizable else self._keys.read_serializable
        await read(replace(call, token=None), NOTHING)
        response = pb.MemberListResponse(header=self._headers.at(0))
        if not self._keys.has_own_node:
            # Its clients may be unable to reach anything but the address that has led them here.
            if not _AUTHORITY.fullmatch(call.authority):
                raise Failure.NO_AUTHORITY.error()
            url = f"{'https' if self._order.tls_cert else 'http'}://{call.authority.decode()}"
            node_id = response.header.member_id
            response.members.add(ID=node_id, name=f"raftlock-{node_id}", clientURLs=[url])
            return response
        for member in self._members():
            response.members.add(
                ID=member.node_id,
                name=f"raftlock-{member.node_id}",
                peerURLs=[member.peer_url],
                clientURLs=[member.client_url],
                isLearner=member.learner,
            )
        return response

    async def authenticate(
        self, call: Call, request: pb.AuthenticateRequest
    ) -> pb.AuthenticateResponse:
        """Check that the password is an API key or a JWT. It is also the token, so any node accepts that."""
        if not self._order.has_access_rules:
            raise Failure.AUTH_NOT_ENABLED.error()
        if not request.password:
            raise Failure.AUTH_FAILED.error()
        try:
            await self._node_status(replace(call, token=request.password, explains_token=True))
        except RpcError as error:
            if why := Failure.INVALID_TOKEN.reason_in(error):
                raise Failure.AUTH_FAILED.because(why) from None
            if Failure.INVALID_TOKEN.matches(error):
                raise Failure.AUTH_FAILED.error() from None
            raise
        return pb.AuthenticateResponse(header=self._headers.latest(), token=request.password)

    async def version(self, _call: Call, _query: Query) -> PageAnswer:
        """GET /version."""
        return HTTPStatus.OK, {"etcdserver": ETCD_VERSION, "etcdcluster": ETCD_VERSION}
