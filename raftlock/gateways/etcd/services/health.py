"""The health probes that etcd answers: /health, /livez, /readyz and grpc.health.v1. None needs a token."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from http import HTTPStatus

from msgspec.structs import replace

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.link.client import NOTHING, KeyClient, Retry
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Call, Page, PageAnswer, Query, RpcError, Stream
from raftlock.gateways.etcd.services.cluster import ClusterService
from raftlock_wire.keys import KeysResult
from raftlock_wire.requests import ReadKeys

type _Check = Callable[[Call], Awaitable[object]]
"""It raises RpcError if it fails."""

_Status = pb.HealthCheckResponse


class HealthService:
    """Liveness needs only this node, so that the loss of a quorum gets nobody restarted."""

    def __init__(self, keys: KeyClient, cluster: ClusterService) -> None:
        self._keys = keys
        self._cluster = cluster

    def pages(self) -> list[Page]:
        """Return the HTTP probes. Each check also has a path of its own."""
        live: dict[str, _Check] = {"serializable_read": self._read_locally}
        ready: dict[str, _Check] = {
            # A node that finds its data corrupt stops, so one that answers has found nothing.
            "data_corruption": self._read_locally,
            **live,
            "linearizable_read": self._read_from_leader,
            "non_learner": self._require_voter,
        }
        pages = [Page("/health", self.health)]
        for path, checks in (("/livez", live), ("/readyz", ready)):
            pages.append(Page(path, partial(_probe, checks)))
            pages += [
                Page(f"{path}/{name}", partial(_probe, {name: checks[name]})) for name in checks
            ]
        return pages

    async def _read_locally(self, call: Call) -> None:
        read = ReadKeys(0, NOTHING, stale=True)
        await self._keys.ask(replace(call, token=None), read, KeysResult, Retry.IDEMPOTENT)

    async def _read_from_leader(self, call: Call) -> None:
        await self._keys.read(replace(call, token=None, requires_leader=True), NOTHING)

    async def _require_voter(self, call: Call) -> None:
        if (await self._cluster.status(call, pb.StatusRequest())).isLearner:
            raise Failure.LEARNER.error()

    async def health(self, call: Call, query: Query) -> PageAnswer:
        """GET /health: whether there is no alarm, and a read succeeds. With `serializable=true` that needs no leader."""
        is_local = "true" in query.get("serializable", ())
        try:
            alarms = (await self._cluster.alarm(call, pb.AlarmRequest())).alarms
            if alarms and "NOSPACE" not in query.get("exclude", ()):
                reason = "ALARM NOSPACE"
            else:
                await (self._read_locally if is_local else self._read_from_leader)(call)
                return HTTPStatus.OK, {"health": "true", "reason": ""}
        except RpcError as error:
            is_leaderless = Failure.NO_LEADER.matches(error)
            reason = "RAFT NO LEADER" if is_leaderless else f"RANGE ERROR:{error.text}"
        return HTTPStatus.SERVICE_UNAVAILABLE, {"health": "false", "reason": reason}

    async def check(self, call: Call, request: pb.HealthCheckRequest) -> _Status:
        """Report liveness. Like etcd, it knows only the empty name, which stands for the whole server."""
        if request.service:
            raise Failure.UNKNOWN_SERVICE.error()
        await self._read_locally(call)
        return _Status(status=_Status.SERVING)

    async def watch(self, call: Call, stream: Stream[pb.HealthCheckRequest, _Status]) -> None:
        """Send the status. It never changes: the stream ends with the gateway."""
        request = await anext(aiter(stream), None) or pb.HealthCheckRequest()
        unknown = _Status(status=_Status.SERVICE_UNKNOWN)
        await stream.send(unknown if request.service else await self.check(call, request))
        await asyncio.Future()


async def _probe(checks: Mapping[str, _Check], call: Call, query: Query) -> PageAnswer:
    """Run the checks that `exclude` does not name. List them if one fails, or with `verbose`."""
    lines, is_ok = "", True
    for name, check in checks.items():
        if name not in query.get("exclude", ()):
            try:
                await check(call)
                lines += f"[+]{name} ok\n"
            except RpcError as error:
                lines += f"[-]{name} failed: {error.text}\n"
                is_ok = False
    if not is_ok:
        return HTTPStatus.SERVICE_UNAVAILABLE, lines
    return HTTPStatus.OK, f"{lines}ok\n" if "verbose" in query else "ok\n"
