"""The health probes of a node that is in trouble. tests/etcd compares those of a healthy one with etcd's."""

from raftlock.gateways.etcd.proto import etcd_pb2 as pb
from raftlock.replica.clients.frames import DISK_FULL
from tests.unit.gateways.etcd_services.rig import CALL, simulated


async def get(gateway, path, **query):
    (page,) = [page for page in gateway.declare().pages if page.path == path]
    return await page.handler(CALL, query)


def report(rig, gateway, monkeypatch, **values):
    """Make a gateway's node report these values in its status."""
    local = rig.nodes.replicas[gateway.node].admission._local
    status = local._status
    monkeypatch.setattr(local, "_status", lambda: {**status(), **values})


@simulated
async def test_a_node_that_is_cut_off_is_live_but_not_ready(rig):
    gateway = rig.follower
    assert await get(gateway, "/readyz") == (200, "ok\n")
    await rig.cut_off(gateway)

    status, text = await get(gateway, "/readyz")

    assert (status, "[-]linearizable_read failed: etcdserver: no leader\n" in text) == (503, True)
    assert await get(gateway, "/readyz", exclude=["x", "linearizable_read"]) == (200, "ok\n")
    assert await get(gateway, "/livez") == (200, "ok\n")
    assert await get(gateway, "/health") == (503, {"health": "false", "reason": "RAFT NO LEADER"})
    assert (await get(gateway, "/health", serializable=["true"]))[0] == 200
    checked = await gateway.health.check(CALL, pb.HealthCheckRequest())
    assert checked.status == checked.SERVING


@simulated
async def test_a_full_disk_is_unhealthy_unless_its_alarm_is_excluded(rig, monkeypatch):
    report(rig, rig.leader, monkeypatch, full=DISK_FULL)

    assert await get(rig.leader, "/health") == (503, {"health": "false", "reason": "ALARM NOSPACE"})
    assert (await get(rig.leader, "/health", exclude=["NOSPACE"]))[0] == 200
    assert (await get(rig.leader, "/readyz"))[0] == 200


@simulated
async def test_a_learner_is_not_ready(rig, monkeypatch):
    report(rig, rig.follower, monkeypatch, role="learner")

    assert (await get(rig.follower, "/readyz"))[0] == 503
    assert (await get(rig.follower, "/readyz", exclude=["non_learner"]))[0] == 200


@simulated
async def test_an_empty_key_space_has_a_size(rig):
    status = await rig.leader.cluster.status(CALL, pb.StatusRequest())

    assert status.dbSize == status.dbSizeInUse > 0
