"""What etcd's clients see when a gateway or a leader dies, and after `raftlock recover`."""

import os
import shutil
import signal

import pytest

from raftlock.client import Client
from tests.e2e.node import events, log_of
from tests.e2e.test_recover import recover
from tests.e2e.test_tls import raftlock
from tests.etcd.api import revision_of, text
from tests.etcd.clusters import Raftlock, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("etcd_faults")]

UNAVAILABLE = 14


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Each test brings back what it has killed."""
    with Raftlock(tmp_path_factory.mktemp("faults")) as running:
        yield running
        assert "Traceback" not in running.log()


def insist(client, path, request):
    """Repeat a request while it is Unavailable."""

    def answered():
        answer = client.call(path, request)
        return answer if answer.get("code") != UNAVAILABLE else None

    return eventually(answered, path)


def test_a_killed_gateway_comes_back_and_loses_nothing(cluster, connect):
    leader = cluster.leader()
    client = connect(cluster.endpoint(leader))
    holder, waiter = (client.call("lease/grant", {"TTL": 600})["ID"] for _ in range(2))
    queue = {"key": b"job/", "range_end": b"job0"}
    held = client.call("lock/lock", {"name": b"job", "lease": holder})
    waiting = client.open("lock/lock", {"name": b"job", "lease": waiter})
    eventually(lambda: client.call("kv/range", queue)["count"] == "2", "the waiter's key")
    before = client.call("kv/range", queue)

    os.kill(events(log_of(cluster.native, leader), "gateway_started")[-1]["pid"], signal.SIGKILL)

    assert waiting.next()["code"] == UNAVAILABLE
    with Client([cluster.native.endpoint(leader)]) as native, native.lock("job") as lock:
        # The native lock of the same name is another lock.
        assert lock.token > revision_of(before)
    # The header has the term, so the node has gone on leading.
    assert insist(client, "kv/range", queue) == before
    waiting = client.open("lock/lock", {"name": b"job", "lease": waiter})
    client.call("lock/unlock", {"key": held["key"]})
    assert waiting.next()["key"] == text(b"job/%x" % int(waiter))


def test_watches_and_leases_survive_the_leaders_death(cluster, connect):
    leader = cluster.leader()
    old, survivor = connect(cluster.endpoint(leader)), connect(cluster.endpoint(1 + leader % 3))
    keys = {"key": b"count/", "range_end": b"count0"}
    staying, moving = (one.open("watch", {"create_request": keys}) for one in (survivor, old))
    assert staying.next()["created"]
    assert moving.next()["created"]
    lease = old.call("lease/grant", {"TTL": 50})["ID"]
    survivor.call("kv/put", {"key": b"count/n", "lease": lease})
    (first,) = moving.next()["events"]

    for number in range(20):
        if number == 10:
            cluster.kill(leader)
        insist(survivor, "kv/put", {"key": b"count/n", "ignore_lease": True})
    kept = insist(survivor, "lease/keepalive", {"ID": lease})
    (last,) = survivor.call("kv/range", keys)["kvs"]
    # The old leader serves the rest from its restored ring.
    cluster.start(leader)
    insist(old, "kv/range", keys)
    resume = keys | {"start_revision": int(first["kv"]["mod_revision"]) + 1}
    moved = old.open("watch", {"create_request": resume})

    assert (kept["TTL"], last["lease"]) == ("50", lease)
    for stream, seen in ((staying, []), (moved, [first])):
        while not seen or seen[-1]["kv"] != last:
            message = stream.next()
            assert "header" in message, message
            seen += message.get("events", ())
        # A put that was repeated may count twice, so the key's own version says how many there were.
        assert [int(event["kv"]["version"]) for event in seen] == [
            *range(1, int(last["version"]) + 1)
        ]


@pytest.mark.slow
def test_after_a_recovery_writes_wait_and_revisions_go_on_growing(own_raftlock, connect):
    cluster = own_raftlock
    left = cluster.leader()
    client = connect(cluster.endpoint(left))
    lease = client.call("lease/grant", {"TTL": 600})["ID"]
    client.call("kv/put", {"key": b"config", "value": b"kept"})
    old = revision_of(client.call("lock/lock", {"name": b"job", "lease": lease}))
    for node_id in cluster.ids:
        cluster.kill(node_id)
    data = cluster.folder / f"node-{left}"
    done = recover("--from", shutil.move(data, cluster.folder / "old"), "--data-dir", data)
    assert done.returncode == 0, done.stderr
    cluster.start(left)

    (kept,) = insist(client, "kv/range", {"key": b"\0", "range_end": b"\0"})["kvs"]
    assert (kept["value"], int(kept["mod_revision"]) > old) == (text(b"kept"), True)
    assert client.call("kv/put", {"key": b"job/1"})["code"] == UNAVAILABLE
    assert client.call("lease/grant", {"TTL": 600})["code"] == UNAVAILABLE
    assert "TTL" not in client.call("lease/keepalive", {"ID": lease})
    watch = client.open("watch", {"create_request": {"key": b"config", "start_revision": old}})
    assert watch.next()["created"]
    assert "compact_revision" in watch.next()

    endpoint = cluster.native.endpoint(left)
    raftlock("shorten-wait", "--to", "0", "--reason", "no client is left", "--endpoints", endpoint)
    lease = insist(client, "lease/grant", {"TTL": 600})["ID"]
    new = revision_of(client.call("lock/lock", {"name": b"job", "lease": lease}))
    assert new > int(kept["mod_revision"])
