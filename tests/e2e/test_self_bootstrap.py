"""Real nodes with `peers`: a `new-cluster` file forms one cluster, and lost disks never make another."""

import asyncio
import contextlib
import json
import shutil
import time

import pytest
from click.testing import CliRunner

from raftlock.admin.bootstrap import ask_node
from raftlock.cli.main import main
from raftlock.client import ChangeRefused, Client
from raftlock.storage import OsDisk, Store
from tests.e2e.conftest import Cluster


def waits(cluster, node_id, why):
    """Return the node's `waiting` event with this reason, once it is logged."""
    until = time.monotonic() + 60
    while time.monotonic() < until:
        for line in (cluster.folder / f"node-{node_id}.log").read_text().split("\n")[:-1]:
            event = json.loads(line)
            if (event["event"], event.get("why")) == ("waiting", why):
                return event
        time.sleep(0.05)
    raise TimeoutError(f"node {node_id} never waited because of {why}")


def wipe(cluster, node_id):
    cluster.kill(node_id)
    shutil.rmtree(cluster.folder / f"node-{node_id}")
    (cluster.folder / f"node-{node_id}.log").unlink()


def allow_new_cluster(cluster, node_id):
    file = cluster.folder / f"node-{node_id}" / "new-cluster"
    file.parent.mkdir(exist_ok=True)
    file.touch()
    return file


def test_nodes_form_one_cluster_and_never_a_second(tmp_path):
    cluster = Cluster(tmp_path)
    for i in cluster.ids:
        listed = sorted(cluster.ids, reverse=i == 2)
        cluster.environment[i]["RAFTLOCK_PEERS"] = ", ".join(
            f"{n}={cluster.peer(n)}" for n in listed
        )
    try:
        file = allow_new_cluster(cluster, 3)
        cluster.start(3)
        cluster.start(1)
        assert f"node 2 at {cluster.peer(2)}" in waits(cluster, 1, "unreached")["detail"]
        cluster.start(2)
        asyncio.run(cluster.leader())
        with Client(cluster.endpoints) as client, client.lock("a"):
            cluster_id = client.members().cluster_id
        assert not file.exists()

        wipe(cluster, 1)
        file = allow_new_cluster(cluster, 1)
        cluster.start(1)
        assert "members remove 1" in waits(cluster, 1, "cluster_exists")["remedy"]
        assert not file.exists()
        flags = ["--reason", "new disk", "--endpoints", ",".join(cluster.endpoints), "--timeout=60"]
        for words in (["remove", "1"], ["add", cluster.peer(1), "--promote"]):
            result = CliRunner().invoke(main, ["members", *words, *flags])
            assert result.exit_code == 0, result.output
        assert ask_node(cluster.peer(1)).cluster_id == cluster_id

        # Node 3's new disk hears of the cluster, and remembers it after the other disks are gone too.
        wipe(cluster, 3)
        cluster.start(3)
        waits(cluster, 3, "cluster_exists")
        cluster.kill(3)
        wipe(cluster, 1)
        wipe(cluster, 2)
        allow_new_cluster(cluster, 1)
        for i in cluster.ids:
            cluster.start(i)
        assert cluster_id in waits(cluster, 1, "earlier_cluster")["detail"]
        assert [ask_node(cluster.peer(i)).cluster_id for i in cluster.ids] == ["", "", ""]
    finally:
        cluster.stop_all()


def test_a_restart_after_a_lost_disk_or_a_failed_recover_forms_no_cluster(tmp_path):
    cluster = Cluster(tmp_path)
    cluster.environment[1]["RAFTLOCK_PEERS"] = f"1={cluster.peer(1)}"
    try:
        file = allow_new_cluster(cluster, 1)
        cluster.start(1)
        with Client([cluster.endpoint(1)], request_timeout=60) as client:
            assert client.acquire("job", ttl=600, renew=False)
            wipe(cluster, 1)
        cluster.start(1)
        waits(cluster, 1, "not_bootstrapped")

        # What `recover` leaves if it fails before it has written any state.
        wipe(cluster, 1)
        file.parent.mkdir()
        with contextlib.closing(OsDisk(file.parent)) as disk:
            Store.format(disk, node_id=1, incarnation="1" * 32)
        cluster.start(1)
        waits(cluster, 1, "not_bootstrapped")

        file.touch()
        with Client([cluster.endpoint(1)], request_timeout=60) as client:
            assert client.acquire("job")
    finally:
        cluster.stop_all()


def test_a_node_that_is_alone_in_its_peers_does_not_grow(tmp_path):
    """Its lost disk would become a second cluster beside the other members."""
    cluster = Cluster(tmp_path)
    cluster.environment[1]["RAFTLOCK_PEERS"] = f"1={cluster.peer(1)}"
    new = {
        "incarnation": "2" * 32,
        "peer_address": cluster.peer(2),
        "client_address": cluster.endpoint(2),
    }
    try:
        allow_new_cluster(cluster, 1)
        cluster.start(1)
        with (
            Client([cluster.endpoint(1)], request_timeout=60) as client,
            pytest.raises(ChangeRefused, match="lists only itself"),
        ):
            client.add_member(2, **new, reason="grow")
    finally:
        cluster.stop_all()
