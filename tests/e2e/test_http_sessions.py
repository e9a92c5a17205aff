"""One HTTP connection with many requests: the worker's session, API keys and a change of leader."""

import asyncio
import contextlib
import json
from http.client import HTTPConnection

import pytest

from tests.e2e.scrape import becomes
from tests.e2e.test_access import Guarded
from tests.e2e.test_audit import wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("http_sessions")]


@pytest.fixture
def guarded(tmp_path):
    made = Guarded(tmp_path)
    try:
        made.cluster.start_all()
        yield made
    finally:
        made.cluster.stop_all()


def test_callers_share_a_session_across_a_failover_but_not_their_locks(guarded):
    cluster = guarded.cluster
    leader = asyncio.run(cluster.leader())
    follower = next(i for i in cluster.ids if i != leader)
    root = cluster.http(follower)
    http = HTTPConnection(root.removeprefix("http://"), timeout=30)

    def ask(who, path, body=None):
        headers = {"Content-Type": "application/json"}
        if who:
            headers["Authorization"] = f"Bearer {guarded.keys[who]}"
        data = body and json.dumps(body)
        http.request("POST" if body else "GET", f"/api/v1/locks/{path}", data, headers)
        response = http.getresponse()
        return response.status, json.load(response)

    def acquire(who, name):
        return ask(who, "acquire", {"resourceId": name, "clientId": "c", "ttl": 300})[0]

    def shown(who, name):
        _, lock = ask(who, name)
        return lock["principal"], lock["clientAddress"], lock["session"]

    with contextlib.closing(http):
        wait_for(lambda: cluster.get(follower, "/readyz")[0] == 200, "the node does not serve")
        http.connect()
        address = "{}:{}".format(*http.sock.getsockname())
        assert [acquire("ops", "a"), acquire("ops", "b")] == [200, 200]
        assert shown("ops", "a") == shown("ops", "b")
        becomes(root, "raftlock_client_connections_open", 0)

        cluster.kill(leader)
        asyncio.run(cluster.leader(other_than=leader))
        assert acquire("ops", "c") == 200
        assert shown("ops", "c") == shown("ops", "a")

        grant = {"resourceId": "a", "lockToken": ask("ops", "a")[1]["lockToken"]}
        assert [acquire(None, "d"), acquire("billing", "d")] == [401, 403]
        assert ask("billing", "release", grant) == (200, {"success": True, "released": False})
        assert acquire("billing", "billing/1") == 200
        billing, ops = shown("ops", "billing/1"), shown("ops", "a")
        assert (billing[:2], ops[:2]) == (("billing", address), ("ops", address))
        assert billing[2] == ops[2]

        guarded.write("billing")
        wait_for(lambda: ask("ops", "a")[0] == 401, "the revoked key is still accepted")
        assert ask("ops", "release", grant)[0] == 401
