"""One program through the same failover of Redis and of raftlock.

A replica falls behind, the primary grants a lock and dies, and the next client asks that replica.
"""

import asyncio

import pytest
from redis import Redis, ResponseError

from tests.etcd.clusters import PATIENCE_S, eventually
from tests.redis.servers import HOST, raftlock, real_redis, wait_until_listening

pytestmark = pytest.mark.e2e


def connect(port):
    return Redis(HOST, port, socket_timeout=PATIENCE_S)


def acquire(port, name):
    with connect(port) as client:
        return client.lock(name, timeout=3600).acquire(blocking=False)


def holders(primary, replica, cut_off_replica, fail_over):
    """Return how many clients hold a lock from before the cut, and one from after it."""
    early = acquire(primary, "early")
    cut_off_replica()
    late = acquire(primary, "late")
    fail_over()
    return {"early": early + acquire(replica, "early"), "late": late + acquire(replica, "late")}


def test_redis_grants_a_lock_twice(tmp_path):
    with (
        real_redis(tmp_path / "primary", "--repl-diskless-sync-delay", "0") as (primary, process),
        real_redis(tmp_path / "replica", "--replicaof", HOST, str(primary)) as (replica, _),
        connect(replica) as admin,
    ):
        eventually(lambda: admin.info()["master_link_status"] == "up", "the replica")

        def cut_off_replica():
            eventually(lambda: admin.exists("early"), "replication")
            # With a wrong password it cannot reconnect.
            admin.config_set("masterauth", "wrong")
            assert admin.client_kill_filter(_type="master") == 1

        def fail_over():
            process.kill()
            process.wait()
            admin.replicaof("NO", "ONE")

        assert holders(primary, replica, cut_off_replica, fail_over) == {"early": 1, "late": 2}


def test_raftlock_grants_it_once(tmp_path):
    with raftlock(tmp_path, nodes=3) as (ports, cluster):
        leader = asyncio.run(cluster.leader())
        follower = leader % 3 + 1

        def serves():
            with connect(ports[follower]) as client:
                try:
                    return client.exists("other") == 0
                except ResponseError:
                    return False

        def fail_over():
            cluster.kill(leader)
            cluster.start(follower)
            wait_until_listening(ports[follower])
            eventually(serves, "a new leader")

        found = holders(ports[leader], ports[follower], lambda: cluster.kill(follower), fail_over)

        assert found == {"early": 1, "late": 1}
