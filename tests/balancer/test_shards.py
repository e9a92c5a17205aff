"""A set of two shards behind HAProxy, configured as docs/load-balancers.md says."""

from contextlib import closing

import pytest

from raftlock.client import Client
from tests.balancer.conftest import settings
from tests.balancer.haproxy import SHARDED, HaProxy
from tests.e2e.node import wait_until
from tests.e2e.shard_set import ShardSet

pytestmark = pytest.mark.e2e


def test_both_shards_serve_through_the_balancer_and_one_outlives_the_other(tmp_path, signer):
    shards = ShardSet(tmp_path)
    first, second = shards.shards
    for shard in shards.shards:
        shard.environment[1] |= settings(signer, 1)
        shard.tls = signer.caller("operator")
    try:
        shards.start_all()
        with (
            HaProxy(first, signer, SHARDED, [second]) as proxy,
            Client(proxy.endpoints[::-1], tls=proxy.tls, request_timeout=60) as client,
        ):
            # New connections go to each node in turn, so each gets names of both shards.
            for attempt, number in enumerate((0, 0, 1, 1)):
                name = shards.name_on(number, f"http-{attempt}")
                with closing(proxy.http()) as http:
                    status, body = http.post("acquire", resourceId=name, ttl=600, clientId="test")
                assert (status, client.get(name).token) == (200, body["lockToken"])
            assert [shard.addresses for shard in client.shards().shards if shard.addresses] == []

            second.kill(1)
            wait_until(lambda: "http/s1n1 is DOWN" in proxy.log())
            with Client(proxy.endpoints[::-1], tls=proxy.tls, request_timeout=60) as late:
                lock = late.acquire(shards.name_on(0), ttl=600)
                assert client.get(shards.name_on(0)).token == lock.token
    finally:
        shards.stop_all()
