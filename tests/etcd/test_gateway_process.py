"""The gateway beside its node: how it starts, ends and is advertised, and its TLS."""

import contextlib
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

import pytest

from raftlock.transport.tls import calling
from tests.e2e.conftest import Cluster, free_ports
from tests.e2e.test_dev import base_port, dev, lines_until
from tests.etcd.clusters import Raftlock, eventually
from tests.pem import Signer

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("etcd-process")]

HOST = "127.0.0.1"


def post(address, path, body, tls=None):
    """Call the JSON API, and return the status and the answer."""
    made = HTTPSConnection(address, context=tls) if tls else HTTPConnection(address)
    with contextlib.closing(made) as http:
        http.request("POST", f"/v3/{path}", json.dumps(body))
        answer = http.getresponse()
        return answer.status, json.load(answer)


def text(value):
    return b64encode(value.encode()).decode()


def listed(address, tls=None):
    _, answer = post(address, "cluster/member/list", {}, tls)
    return [url for member in answer.get("members", ()) for url in member["clientURLs"]]


def events(cluster, node_id, name):
    """Return a node's log events of one kind. Every line must be JSON."""
    *lines, _ = (cluster.folder / f"node-{node_id}.log").read_text().split("\n")
    return [event for event in map(json.loads, lines) if event["event"] == name]


def gateway_pid(cluster, node_id):
    return events(cluster, node_id, "gateway_started")[-1]["pid"]


def has_ended(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].startswith("Z")
    except FileNotFoundError, ProcessLookupError:
        return True


def wait_until_ready(cluster, node_id):
    eventually(lambda: cluster.native.get(node_id, "/readyz")[0] == 200, "readiness")


def take_port(address):
    return socket.create_server((HOST, int(address.rpartition(":")[2])))


@pytest.fixture
def single(tmp_path):
    """One node, which is not running yet."""
    cluster = Raftlock(tmp_path)
    cluster.ids = cluster.native.ids = (1,)
    return cluster


def test_a_dead_gateway_is_restarted_and_new_connections_wait_for_it(single):
    with single, contextlib.closing(HTTPConnection(single.endpoint(1))) as http:
        wait_until_ready(single, 1)
        pid = gateway_pid(single, 1)
        single.native.signal(1, signal.SIGSTOP)
        os.kill(pid, signal.SIGKILL)
        eventually(lambda: has_ended(pid), "the end of the gateway")
        http.request("POST", "/v3/kv/put", json.dumps({"key": text("k")}))
        single.native.signal(1, signal.SIGCONT)

        assert http.getresponse().status == 200
        wait_until_ready(single, 1)
        assert events(single, 1, "gateway_ended")[0]["code"] == -signal.SIGKILL
        _, metrics = single.native.get(1, "/metrics")
        assert "\nraftlock_etcd_gateway_up 1" in metrics
        assert "\nraftlock_etcd_gateway_restarts_total 1" in metrics


def test_a_stopping_node_ends_waiting_calls_and_then_its_gateway(single):
    with single, ThreadPoolExecutor() as threads:
        address, pid = single.endpoint(1), gateway_pid(single, 1)
        queue = {"key": text("l/"), "range_end": text("l0"), "count_only": True}
        assert post(address, "lock/lock", {"name": text("l")})[0] == 200
        waiter = threads.submit(post, address, "lock/lock", {"name": text("l")})
        eventually(lambda: post(address, "kv/range", queue)[1]["count"] == "2", "the waiter")

        single.native.signal(1, signal.SIGTERM)

        assert (single.native.processes[1].wait(60), has_ended(pid)) == (0, True)
        assert waiter.result()[0] == 503
        assert events(single, 1, "gateway_failed") + events(single, 1, "gateway_ended") == []


def test_the_member_list_follows_the_gateways(own_raftlock):
    """A member that is down stays listed. One that comes back without a gateway, or with another address, changes it."""
    cluster = own_raftlock
    urls = [f"http://{address}" for address in cluster.endpoints]
    for address in cluster.endpoints:
        eventually(lambda a=address: listed(a) == urls, "all members")
    pid = gateway_pid(cluster, 3)

    cluster.kill(3)
    eventually(lambda: has_ended(pid), "the end of a killed node's gateway")
    cluster.leader(other_than=3)
    assert eventually(lambda: listed(cluster.endpoint(1)), "an answer") == urls

    moved = f"{HOST}:{free_ports(1)[0]}"
    for address, expected in (("", urls[:2]), (moved, [*urls[:2], f"http://{moved}"])):
        cluster.kill(3)
        cluster.native.environment[3]["RAFTLOCK_ETCD_ADDRESS"] = address
        cluster.start(3)
        eventually(lambda e=expected: listed(cluster.endpoint(1)) == e, f"the list {expected}")


def test_a_node_whose_etcd_port_is_taken_exits(single):
    with take_port(single.endpoint(1)):
        single.start(1)
        code = single.native.processes[1].wait(60)

    why = f"etcd_address: cannot listen on {single.endpoint(1)}: Address already in use"
    assert (code, events(single, 1, "failed")[0]["why"]) == (1, why)


def test_without_the_extra_the_node_says_what_to_install(tmp_path):
    program = "import sys; sys.modules['ngh2'] = None; from raftlock.cli.main import main; main()"
    flags = ["--node-id", "1", "--data-dir", str(tmp_path), "--etcd", f"{HOST}:1"]

    done = subprocess.run(
        [sys.executable, "-c", program, "config", "check", *flags], capture_output=True, text=True
    )

    assert (done.returncode, "pip install 'raftlock[etcd]'" in done.stderr) == (2, True)


def test_dev_is_ready_only_when_the_etcd_port_serves(tmp_path):
    port = base_port()
    address = f"{HOST}:{port + 30}"
    with dev(tmp_path, port, "--etcd") as process:
        lines = lines_until(process, "cluster ready")

        assert post(address, "kv/put", {"key": text("k")})[0] == 200
    assert f"etcd: {address}" in lines


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    """One node that requires client certificates, and lets `billing` write below billing/."""
    folder = tmp_path_factory.mktemp("secure")
    members, clients = Signer(folder, "members"), Signer(folder, "clients")
    access = folder / "access.toml"
    access.write_text('[[allow]]\nwho = ["billing"]\nmay = ["lock"]\nlocks = ["billing/"]\n')
    cert, key = members.sign("node", HOST)
    native = Cluster(folder)
    native.tls = calling(members.ca, cert, key)
    native.environment[1] = {
        "RAFTLOCK_TLS_CERT": cert,
        "RAFTLOCK_TLS_KEY": key,
        "RAFTLOCK_TLS_CA": members.ca,
        "RAFTLOCK_TLS_CLIENT_CA": clients.ca,
        "RAFTLOCK_ACCESS": str(access),
    }
    cluster = Raftlock(folder, native)
    cluster.ids = native.ids = (1,)
    with cluster:
        yield cluster, members, lambda name: calling(members.ca, *clients.sign(name))


def handshake(address, tls):
    """Return the protocol that was agreed on, and the gateway's certificate."""
    with (
        socket.create_connection((HOST, int(address.rpartition(":")[2]))) as plain,
        tls.wrap_socket(plain, server_hostname=HOST) as connection,
    ):
        return connection.selected_alpn_protocol(), connection.getpeercert()


def test_the_name_in_a_client_certificate_decides_access(secure):
    cluster, members, client = secure
    address = cluster.endpoint(1)

    statuses = [
        post(address, "kv/put", {"key": text(key)}, client(name))[0]
        for name, key in (("billing", "billing/a"), ("billing", "orders/a"), ("other", "billing/a"))
    ]

    assert statuses == [200, 403, 403]
    assert listed(address, client("billing")) == [f"https://{address}"]
    with pytest.raises((ssl.SSLError, ConnectionError)):
        post(address, "kv/put", {"key": text("billing/a")}, calling(members.ca))


@pytest.mark.parametrize("offered", [["http/1.1", "h2"], ["http/1.1"]])
def test_http_2_is_preferred(secure, offered):
    cluster, _, client = secure
    tls = client("billing")
    tls.set_alpn_protocols(offered)

    assert handshake(cluster.endpoint(1), tls)[0] == offered[-1]


@pytest.mark.slow
def test_a_renewed_certificate_is_used_without_a_restart(secure):
    cluster, members, client = secure
    tls = client("billing")
    _, before = handshake(cluster.endpoint(1), tls)

    members.sign("node", HOST)

    eventually(lambda: handshake(cluster.endpoint(1), tls)[1] != before, "the new certificate")
    assert len(events(cluster, 1, "gateway_started")) == 1
