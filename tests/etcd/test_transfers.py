"""`raftlock members transfer-leader`, while etcd's clients write. They cannot retry an unknown outcome."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

import pytest

from raftlock.client import AuditQuestion, Client
from tests.e2e.test_tls import raftlock
from tests.etcd.clusters import eventually

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("etcd")]


def write(client, stop):
    answers = []
    while not stop.is_set():
        answers.append(client.call("kv/put", {"key": b"transfers"}))
    return answers


def test_no_write_fails_during_transfers(shared_raftlock, connect):
    cluster, stop = shared_raftlock, threading.Event()
    with ThreadPoolExecutor(6) as pool, Client(cluster.native.endpoints) as admin:
        writers = [pool.submit(write, connect(one), stop) for one in cluster.endpoints * 2]
        try:
            leaders = [
                cluster.leader(),
                *(admin.transfer_leader(reason="a test") for _ in range(6)),
            ]
        finally:
            stop.set()
        answers = [answer for writer in writers for answer in writer.result()]

    assert answers
    assert [answer for answer in answers if "code" in answer] == []
    assert all(old != new for old, new in pairwise(leaders))


def test_the_command_says_who_leads_or_why_not(shared_raftlock):
    endpoints = shared_raftlock.native.endpoints
    target = 1 + shared_raftlock.leader() % 3
    flags = ("--reason", "kernel update", "--endpoints", ",".join(endpoints))

    moved = raftlock("members", "transfer-leader", str(target), "--json", *flags)
    refused = raftlock("members", "transfer-leader", "9", *flags)

    assert json.loads(moved.stdout) == {"status": "OK", "node_id": target, "state": "leader"}
    assert (refused.returncode, shared_raftlock.leader()) == (1, target)
    assert "node 9 is not a member" in refused.stderr
    with Client(endpoints) as client:

        def recorded():
            records = client.audit_records(AuditQuestion(operation="members"))
            return [r["node"] for r in records if r["reason"] == "transfer-leader: kernel update"]

        assert eventually(recorded, "the audit record")[0] == target
