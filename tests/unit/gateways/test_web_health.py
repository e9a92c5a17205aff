"""What the web page says of a cluster's health."""

from types import SimpleNamespace

from raftlock.gateways.web.views import nodes
from raftlock_wire.answers import Period

FOLLOWER = {
    "id": 2, "pid": 1, "role": "follower", "term": 7, "leader": 1, "commit_index": 0, "applied_index": 0,
    "address": "n2:7401", "healthy": True, "cluster_id": "c", "locks": 0, "waiters": 0, "sessions": 0,
}  # fmt: skip


def test_a_follower_says_that_its_leader_is_out_of_space():
    full = Period(renewals=0, refusals=0, expiries=0, p50_us=None, p99_us=None, full="disk")
    cluster = SimpleNamespace(members=[], activity=[full])

    health = nodes.health(SimpleNamespace(status=FOLLOWER, is_own=True, cluster=cluster))

    assert health.verdict == "Not granting locks"
    assert health.notices == [("bad", "no locks can be granted: the leader's disk is full")]
