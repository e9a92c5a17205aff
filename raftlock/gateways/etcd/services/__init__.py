"""The part of etcd's API that lock and election clients use, and the paths at which it is served."""

from raftlock.gateways.backend import Backend
from raftlock.gateways.etcd.link.client import KeyClient
from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.gateways.etcd.rpc import Method, Page, Services, Streaming, Unary
from raftlock.gateways.etcd.services.cluster import ClusterService
from raftlock.gateways.etcd.services.contenders import Contenders
from raftlock.gateways.etcd.services.health import HealthService
from raftlock.gateways.etcd.services.kv import KvService
from raftlock.gateways.etcd.services.leases import LeaseService
from raftlock.gateways.etcd.services.locks import ElectionService, LockService
from raftlock.gateways.etcd.services.responses import Headers
from raftlock.gateways.etcd.services.watches import WatchService

CLOSE_TIMEOUT_S = 2.0


class EtcdServices:
    """All services of one gateway. Create it in the running loop."""

    def __init__(self, backend: Backend) -> None:
        order, router = backend.order, backend.router
        keys = KeyClient(router.clients[0], backend, has_own_node=router.own is not None)
        keys.view.cluster_id, keys.view.node_id = backend.supervisor.state.cluster_id, order.node_id
        headers = Headers(keys.view)
        self._contenders = Contenders(keys)
        self.kv = KvService(keys, headers)
        self.leases = LeaseService(keys, headers)
        self.watches = WatchService(keys, headers)
        self.locks = LockService(keys, headers, self._contenders)
        self.elections = ElectionService(keys, headers, self._contenders)
        self.cluster = ClusterService(
            keys, headers, order, lambda: backend.supervisor.state.members
        )
        self.health = HealthService(keys, self.cluster)

    def declare(self) -> Services:
        """Return what the port serves."""
        kv, leases, locks, cluster = self.kv, self.leases, self.locks, self.cluster
        watches, elections = self.watches, self.elections
        # fmt: off
        methods: list[Method] = [
            Unary("/etcdserverpb.KV/Range", ("kv/range",), pb.RangeRequest, kv.range),
            Unary("/etcdserverpb.KV/Put", ("kv/put",), pb.PutRequest, kv.put),
            Unary("/etcdserverpb.KV/DeleteRange", ("kv/deleterange",), pb.DeleteRangeRequest, kv.delete_range),
            Unary("/etcdserverpb.KV/Txn", ("kv/txn",), pb.TxnRequest, kv.txn),
            Unary("/etcdserverpb.KV/Compact", ("kv/compaction",), pb.CompactionRequest, kv.compact),

            Unary("/etcdserverpb.Lease/LeaseGrant", ("lease/grant",), pb.LeaseGrantRequest, leases.grant),
            Unary("/etcdserverpb.Lease/LeaseRevoke", ("lease/revoke", "kv/lease/revoke"),
                  pb.LeaseRevokeRequest, leases.revoke),
            Streaming("/etcdserverpb.Lease/LeaseKeepAlive", ("lease/keepalive",),
                      pb.LeaseKeepAliveRequest, leases.keep_alive),
            Unary("/etcdserverpb.Lease/LeaseTimeToLive", ("lease/timetolive", "kv/lease/timetolive"),
                  pb.LeaseTimeToLiveRequest, leases.time_to_live),
            Unary("/etcdserverpb.Lease/LeaseLeases", ("lease/leases", "kv/lease/leases"),
                  pb.LeaseLeasesRequest, leases.leases),

            Streaming("/etcdserverpb.Watch/Watch", ("watch",), pb.WatchRequest, watches.watch),

            Unary("/v3lockpb.Lock/Lock", ("lock/lock",), pb.LockRequest, locks.lock),
            Unary("/v3lockpb.Lock/Unlock", ("lock/unlock",), pb.UnlockRequest, locks.unlock),

            Unary("/v3electionpb.Election/Campaign", ("election/campaign",), pb.CampaignRequest, elections.campaign),
            Unary("/v3electionpb.Election/Proclaim", ("election/proclaim",), pb.ProclaimRequest, elections.proclaim),
            Unary("/v3electionpb.Election/Leader", ("election/leader",), pb.LeaderRequest, elections.leader),
            Streaming("/v3electionpb.Election/Observe", ("election/observe",), pb.LeaderRequest, elections.observe),
            Unary("/v3electionpb.Election/Resign", ("election/resign",), pb.ResignRequest, elections.resign),

            Unary("/etcdserverpb.Maintenance/Status", ("maintenance/status",), pb.StatusRequest, cluster.status),
            Unary("/etcdserverpb.Maintenance/Alarm", ("maintenance/alarm",), pb.AlarmRequest, cluster.alarm),
            Unary("/etcdserverpb.Cluster/MemberList", ("cluster/member/list",), pb.MemberListRequest, cluster.member_list),
            Unary("/etcdserverpb.Auth/Authenticate", ("auth/authenticate",), pb.AuthenticateRequest, cluster.authenticate),

            Unary("/grpc.health.v1.Health/Check", (), pb.HealthCheckRequest, self.health.check),
            Streaming("/grpc.health.v1.Health/Watch", (), pb.HealthCheckRequest, self.health.watch),
        ]
        # fmt: on
        return Services(
            methods, [Page("/version", cluster.version), *self.health.pages()], self.close
        )

    async def close(self) -> None:
        """Let cancelled calls withdraw their keys."""
        await self._contenders.close(CLOSE_TIMEOUT_S)
