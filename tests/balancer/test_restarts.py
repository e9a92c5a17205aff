"""Draining on SIGTERM, and a rolling restart behind HAProxy without a failed request."""

import asyncio
import itertools
import signal
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from raftlock.client import Client
from tests.balancer.conftest import http_to, is_ready
from tests.e2e.node import events, log_of, wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("balancer")]

TERMS = {"ttl": 60, "clientId": "test"}


def start(cluster, node_id):
    cluster.start(node_id)
    wait_until(lambda: is_ready(cluster, node_id))


def test_a_draining_node_serves_until_a_second_signal(cluster, monkeypatch):
    node = 1 + asyncio.run(cluster.leader()) % 3
    cluster.kill(node)
    with monkeypatch.context() as patch:
        patch.setitem(cluster.environment[node], "RAFTLOCK_DRAIN_MS", "600000")
        start(cluster, node)

    cluster.signal(node, signal.SIGTERM)
    wait_until(lambda: not is_ready(cluster, node))
    with closing(http_to(cluster, node)) as http:
        status, _ = http.post("acquire", resourceId="draining", **TERMS)
        # The node has asked for the connection to be closed.
        assert (status, http.connection.sock) == (200, None)
    wait_until(lambda: (found := cluster.status(node)) and found.draining)
    cluster.signal(node, signal.SIGTERM)

    assert cluster.processes[node].wait(60) == 0
    start(cluster, node)


def http_load(haproxy, name, stop, *, keyed=False):
    """Take and release a lock. Workers with the same name wait for each other."""
    counts = Counter()
    with closing(haproxy.http()) as http:
        for n in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            headers = {"Idempotency-Key": f"{name}/{n}"} if keyed else {}
            status, body = http.post(
                "acquire", headers, resourceId=name, blocking=True, timeout=50, **TERMS
            )
            assert status == 200, body
            status, body = http.post("release", resourceId=name, lockToken=body["lockToken"])
            assert (status, body["released"]) == (200, True), body
            counts["http"] += 2
    return counts


def native_load(haproxy, name, stop):
    counts = Counter()
    with (
        Client([haproxy.endpoint], tls=haproxy.tls) as client,
        client.lock(f"held/{id(counts)}") as held,
    ):
        while not stop.is_set():
            with client.lock(name, wait=50):
                counts["native"] += 2
        assert client.check(held.resource, held.token)
    return counts


def long_wait(haproxy, name, headers):
    with closing(haproxy.http()) as http:
        return http.post("acquire", headers, resourceId=name, blocking=True, timeout=600, **TERMS)[
            0
        ]


@pytest.mark.slow
def test_a_rolling_restart_under_load_fails_no_request(cluster, haproxy, client):
    wait_until(lambda: all(map(haproxy.is_up, cluster.ids)))
    stop, waits = threading.Event(), {"wait/plain": {}, "wait/keyed": {"Idempotency-Key": "k"}}
    blockers = [client.acquire(name) for name in waits]
    with ThreadPoolExecutor(12) as pool:
        names = ("own/1", "own/2", "shared", "shared")
        load = [pool.submit(http_load, haproxy, name, stop) for name in names]
        load += [pool.submit(http_load, haproxy, "own/3", stop, keyed=True)]
        load += [
            pool.submit(native_load, haproxy, name, stop) for name in ("own/4", "own/5", "shared")
        ]
        waiting = [pool.submit(long_wait, haproxy, *wait) for wait in waits.items()]
        try:
            wait_until(lambda: all(client.describe(name).waiters for name in waits))
            for node in cluster.ids:
                # The worst order: each node is the leader when it is stopped.
                client.transfer_leader(node, reason="a test")
                cluster.signal(node, signal.SIGTERM)
                assert cluster.processes[node].wait(60) == 0
                start(cluster, node)
                wait_until(lambda node=node: haproxy.is_up(node))
        finally:
            stop.set()
            for blocker in blockers:
                blocker.release()
        counts = sum((worker.result() for worker in load), Counter())

    print(f"{counts['http']} HTTP and {counts['native']} native requests, 0 failed")  # noqa: T201 - for pytest -s
    assert set(counts) == {"http", "native"}
    assert [wait.result() for wait in waiting] == [200, 200]
    for node in cluster.ids:
        assert "stopping" in [
            event["why"] for event in events(log_of(cluster, node), "transferring")
        ]
