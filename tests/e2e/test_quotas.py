"""A cluster with quotas, through every interface. Each test has a principal of its own."""

import asyncio
import json
import os
import subprocess
import time
from contextlib import closing
from http.client import HTTPConnection

import pytest

from raftlock.client import AsyncClient, Client, QuotaExceeded
from raftlock.replica.access.principals import digest_of
from tests.e2e.conftest import Cluster
from tests.e2e.test_javascript import installed  # noqa: F401
from tests.e2e.test_tls import raftlock
from tests.etcd.api import Json
from tests.etcd.clusters import Raftlock, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("quotas")]

QUOTAS = {
    "python": "locks = 1\nttl_ms = 20000",
    "python-rate": "requests_per_second = 1",
    "javascript": "locks = 1\nrequests_per_second = 1",
    "http": "locks = 1\nsessions = 2",
    "http-rate": "requests_per_second = 1",
    "command": "ttl_ms = 1000",
    "etcd": "sessions = 1\nttl_ms = 60000",
    "etcd-rate": "requests_per_second = 2",
    "survivor": "locks = 1",
    "near": "locks = 1",
}


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    native = Cluster(tmp_path_factory.mktemp("quotas"))
    lines = ["[keys]", *(f'{name} = "sha256:{digest_of(name)}"' for name in QUOTAS)]
    lines += ['[[allow]]\nwho = ["*"]\nmay = ["lock"]']
    lines += [f'[[quota]]\nwho = ["{name}"]\n{limits}' for name, limits in QUOTAS.items()]
    (native.folder / "access.toml").write_text("\n".join(lines))
    for node_id in native.ids:
        native.environment[node_id] = {"RAFTLOCK_ACCESS": str(native.folder / "access.toml")}
    with Raftlock(native.folder, native) as running:
        yield running
        assert "Traceback" not in running.log()


def post(cluster, key, path, body):
    """Return the status, the headers and the body, on a connection of its own as curl does."""
    connection = HTTPConnection(cluster.http(2).removeprefix("http://"), timeout=30)
    headers = {"Authorization": f"Bearer {key}", "Content-Type": "application/json"}
    try:
        connection.request("POST", f"/api/v1/locks/{path}", json.dumps(body), headers)
        answer = connection.getresponse()
        return answer.status, answer.headers, json.load(answer)
    finally:
        connection.close()


async def test_both_python_clients_name_the_quota(served):
    endpoints = served.native.endpoints
    async with AsyncClient(endpoints, access_key="python") as client, client.lock("p/1"):
        with pytest.raises(QuotaExceeded, match="quota locks = 1") as refused:
            await client.acquire("p/2", ttl=10)
        assert (refused.value.quota, refused.value.limit) == ("principal_locks", 1)
    with Client(endpoints, access_key="python") as client:
        with pytest.raises(QuotaExceeded, match="quota ttl_ms = 20000"):
            client.acquire("p/2", ttl=21)
        client.acquire("p/2", ttl=20).release()


def test_the_leader_reports_a_principal_near_its_quota_without_naming_it(served):
    def shown():
        line = 'raftlock_quota_usage_ratio{quota="locks"} 1.0'
        return sum(line in served.native.get(i, "/metrics")[1] for i in served.ids)

    with Client(served.native.endpoints, access_key="near") as client, client.lock("n/1"):
        eventually(lambda: shown() == 1, "the metric on one node")


def test_python_waits_for_the_rate(served):
    with Client(served.native.endpoints, access_key="python-rate") as client:
        for _ in range(2):
            with client.lock("pr/1") as lock:
                assert lock.token


def test_javascript_names_the_quota(served, installed):  # noqa: F811
    script = """
        import { Client } from "./src/index.js";
        await using client = new Client({ endpoints: [process.argv[1]], accessKey: "javascript" });
        await client.withLock("j/1", {}, async () => {
          const error = await client.withLock("j/2", {}, () => {}).catch((error) => error);
          console.log(error.name, error.quota, error.limit, error.message);
          console.log((await client.get("j/1")).name);
        });
    """
    command = ["node", "--input-type=module", "--eval", script, served.native.endpoint(3)]
    lines = subprocess.check_output(command, cwd=installed, text=True, timeout=60).splitlines()

    assert lines[0].startswith("QuotaExceeded principal_locks 1 ")
    assert (lines[0].endswith("quota locks = 1"), lines[1]) == (True, "j/1")


def test_http_answers_429_and_leaves_no_sessions_behind(served):
    def acquire(name):
        return post(
            served.native, "http", "acquire", {"resourceId": name, "ttl": 30, "clientId": "c"}
        )

    def refused_for_locks():
        status, _, problem = acquire("h/2")
        assert status == 429
        # The previous connection's session may not be closed yet.
        return problem if problem["quota"] == "principal_locks" else None

    assert acquire("h/1")[0] == 200
    for _ in range(5):
        problem = eventually(refused_for_locks, "a session")
        assert (problem["limit"], "quota locks = 1" in problem["detail"]) == (1, True)
    counted = [served.native.get(node, "/metrics")[1] for node in served.ids]
    lines = [line for text in counted for line in text.splitlines() if '"principal_locks"' in line]
    assert sum(float(line.split()[-1]) for line in lines) >= 5


def test_http_says_when_to_retry(served):
    def acquire():
        body = {"resourceId": os.urandom(4).hex(), "ttl": 30, "clientId": "c"}
        return post(served.native, "http-rate", "acquire", body)

    *_, lock = acquire()
    status, headers, problem = eventually(lambda: (a := acquire())[0] != 200 and a, "a refusal")

    assert (status, headers["Retry-After"], problem["limit"]) == (429, "1", 1)
    assert problem["quota"] == "principal_requests_per_second"
    assert 0 < problem["retryAfterMs"] <= 1_000
    held = {"resourceId": lock["lockId"].partition("#")[0], "lockToken": lock["lockToken"]}
    for path in ("renew", "release"):
        assert (
            post(
                served.native,
                "http-rate",
                path,
                held,
            )[0]
            == 200
        )


def test_the_command_line_names_the_quota_and_shows_it(served, monkeypatch):
    monkeypatch.setenv("RAFTLOCK_ACCESS_KEY", "command")
    done = raftlock(
        "lock", "c/1", "--ttl", "5s", "--endpoints", served.native.endpoint(1), "--", "true"
    )
    shown = raftlock("access", "show", str(served.native.folder / "access.toml")).stdout

    assert (done.returncode, "quota ttl_ms = 1000" in done.stderr) == (1, True)
    assert "  quota   locks 1, ttl_ms 20,000\n" in shown


def test_etcd_leases_are_limited(served):
    with closing(Json(served.endpoint(1), "etcd")) as client:
        too_long = client.call("lease/grant", {"TTL": 61})
        assert "ID" in client.call("lease/grant", {"TTL": 60})
        too_many = client.call("lease/grant", {"TTL": 60})

    assert (too_long["code"], "quota ttl_ms = 60000" in too_long["message"]) == (8, True)
    assert (too_many["code"], "quota sessions = 1" in too_many["message"]) == (8, True)


def test_etcd_calls_wait_for_the_rate(served):
    began = time.monotonic()
    with closing(Json(served.endpoint(2), "etcd-rate")) as client:
        for _ in range(4):
            assert "header" in client.call("kv/put", {"key": b"k"})

    assert time.monotonic() - began >= 1


@pytest.mark.slow
def test_refusals_reach_the_audit_log(served):
    assert (
        post(served.native, "command", "acquire", {"resourceId": "a", "ttl": 9, "clientId": "c"})[0]
        == 429
    )
    query = ("audit", "query", "--endpoints", served.native.endpoint(1), "--json")
    eventually(lambda: "principal_ttl_ms" in raftlock(*query).stdout, "the counts of refusals")


def test_usage_survives_a_restart_of_every_node(served):
    body = {"resourceId": "s/1", "ttl": 600, "clientId": "c"}
    assert post(served.native, "survivor", "acquire", body)[0] == 200
    for node_id in served.ids:
        served.native.kill(node_id)
    for node_id in served.ids:
        served.native.start(node_id)
    asyncio.run(served.native.leader())

    with (
        Client(served.native.endpoints, access_key="survivor") as client,
        pytest.raises(QuotaExceeded, match="quota locks = 1"),
    ):
        client.acquire("s/2", ttl=10)
