"""What a node reports for /readyz."""

import time
from types import SimpleNamespace

from raftlock.gateways.order import READINESS
from raftlock.server.gateway.reports import Reports

HOUR_US = 3_600_000_000


def node_of(*, serving):
    replica = SimpleNamespace(
        ready=True,
        serving=serving,
        placement=None,
        is_unconfirmed=False,
        raft=SimpleNamespace(leader_id=1),
        applier=SimpleNamespace(),
        table=SimpleNamespace(refuses_ms=0),
    )
    config = SimpleNamespace(etcd_address="", redis_address="")
    return SimpleNamespace(replica=replica, draining=False, config=config)


def test_a_node_that_is_being_stopped_is_not_ready():
    reports = Reports(node := node_of(serving=True))
    before = reports.of_kind(READINESS).why_not

    node.draining = True

    assert (before, reports.of_kind(READINESS).why_not) == ("", "this node is being stopped")


def test_a_started_node_is_ready_once_it_has_caught_up():
    """It stays ready if it falls behind later, since it forwards requests."""
    reports = Reports(node := node_of(serving=False))
    now_us, reasons = time.monotonic_ns() // 1_000, []

    for node.replica.applier.fresh_us in (now_us - HOUR_US, now_us + HOUR_US, now_us - HOUR_US):
        reasons.append(reports.of_kind(READINESS).why_not)

    assert reasons == ["this node is still catching up after starting", "", ""]
