"""Routing leaves no cycle behind, on either end of a link: a node never collects what is old."""

import contextlib
import json
from http.client import HTTPConnection

import msgspec
import pytest

from raftlock.replica import handshake
from raftlock.transport.frames import frame
from raftlock.upgrade.channels import Open
from tests.e2e.node import wait_until
from tests.e2e.shard_set import ShardSet
from tests.e2e.test_cycles import acquire, call, get, left_by, start

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def test_routing_leaves_no_cycle(tmp_path):
    shards = ShardSet(tmp_path)
    own, other = shards.shards
    own.starter = other.starter = start
    name = shards.name_on(1)

    def view(query):
        with contextlib.closing(HTTPConnection(own.http(1).removeprefix("http://"))) as http:
            http.request("GET", f"/web/view?{query}", headers={"X-Raftlock-Page": "1"})
            return http.getresponse().status

    def use():
        wait_until(lambda: own.get(1, "/api/v1/locks")[0] == 200)
        for request in (acquire(name), acquire(name, blocking=True), get("/api/v1/watch?prefix=")):
            call(own, own.http(1), [request])
        assert own.get(1, "/api/v1/audit")[0] == 200
        assert own.get(1, "/api/v1/locks?owner=c&cursor=9")[0] == 400
        for query in ("", "shard=1", "view=locks", f"lock={name}"):
            wait_until(lambda query=query: view(query) == 200)

    def restart():
        use()
        other.kill(1)
        other.start(1)
        shards.wait_until_joined()

    def link():
        use()
        status = json.loads(other.get(1, "/statusz")[1])
        ask = handshake.RouteAsk(status["cluster_id"], status["set_id"])
        opened = msgspec.msgpack.encode([Open(1, "127.0.0.1:1", "")])
        call(other, other.peer(1), [frame(handshake.encode(ask)), frame(opened)])

    try:
        shards.start_all()
        assert left_by(other, 1, link) == {}
        assert left_by(own, 1, restart) == {}
    finally:
        shards.stop_all()
