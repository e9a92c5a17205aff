"""deploy/haproxy.cfg, and what a node believes about its callers."""

import asyncio
import re
import socket
from contextlib import closing
from pathlib import Path

import pytest

from raftlock.client import AuditQuestion, Client
from raftlock.client.core.core import ClientSession
from raftlock.client.net.connection import framed
from raftlock.transport.tls import calling
from raftlock_wire.codec import unpack
from raftlock_wire.messages import Op
from tests.balancer.conftest import http_to, is_ready, settings
from tests.balancer.haproxy import HOST, SHIPPED, HaProxy
from tests.e2e.conftest import Cluster
from tests.e2e.node import events, log_of, wait_until
from tests.pem import Signer

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("balancer")]

TERMS = {"ttl": 600, "clientId": "test"}


def audited_hosts(client, resource, count=1):
    """Return the address in each audit record of a resource, without its port."""

    def records():
        return list(client.audit_records(AuditQuestion(resource=resource)))

    wait_until(lambda: len(records()) >= count)
    return [record["address"].rpartition(":")[0] for record in records()]


def ask(sock, request):
    sock.sendall(framed([request]))
    with sock.makefile("rb") as reader:
        return unpack(reader.read(int.from_bytes(reader.read(4))))[1]


def abandon_a_wait(proxy, client, resource):
    """Return a held lock, for which an HTTP client has queued and then hung up."""
    lock = client.acquire(resource, ttl=600)
    with closing(proxy.http()) as http:
        http.send("acquire", resourceId=resource, blocking=True, timeout=600, **TERMS)
        wait_until(lambda: client.describe(resource).waiters)
    return lock


def test_an_abandoned_wait_does_not_take_the_lock(haproxy, client):
    lock = abandon_a_wait(haproxy, client, "abandoned")
    wait_until(lambda: not client.describe("abandoned").waiters)
    lock.release()

    assert client.get("abandoned") is None


def test_without_abortonclose_an_abandoned_wait_takes_the_lock(cluster, signer, client):
    with HaProxy(cluster, signer, SHIPPED.replace("    option abortonclose\n", "")) as proxy:
        lock = abandon_a_wait(proxy, client, "taken")
        with closing(proxy.http()) as http:
            # By the end of this wait, a withdrawal would have been committed.
            assert (
                http.post("acquire", resourceId="taken", blocking=True, timeout=0.5, **TERMS)[0]
                == 409
            )
        lock.release()

        assert client.get("taken").owner == "test"


def test_a_watch_streams(haproxy, client):
    with closing(haproxy.http()) as http:
        http.connection.request("GET", "/api/v1/watch?resource=watched")
        with http.connection.getresponse() as stream:
            kinds = (line for line in stream if line.startswith(b"event: "))
            assert b"event: synced\n" in kinds
            client.acquire("watched").release()

            assert next(kinds) == b"event: granted\n"


def test_the_audit_has_the_address_of_an_http_caller_whatever_it_claims(haproxy, client):
    with closing(haproxy.http("127.0.0.8")) as http:
        http.post("acquire", {"X-Forwarded-For": "192.0.2.1"}, resourceId="claimed", **TERMS)

    assert audited_hosts(client, "claimed") == ["127.0.0.8"]


def test_the_audit_has_the_address_of_a_native_caller(haproxy, client):
    plain = socket.create_connection((HOST, haproxy.client_port), 60, ("127.0.0.9", 0))
    with haproxy.tls.wrap_socket(plain, server_hostname=HOST) as sock:
        nodes = ask(sock, ClientSession.hello("test"))[6]
        session = ask(sock, (int(Op.OPEN_SESSION), 2, b"n" * 16, 10_000))[3]
        ask(sock, (int(Op.ACQUIRE), 3, session, 0, 1, "native", "test", 10_000, 0, None))

    assert audited_hosts(client, "native") == ["127.0.0.9"]
    # It learns no address for which it would leave the balancer.
    assert nodes == ()


def test_clients_that_know_only_the_balancer_are_served_by_every_node(haproxy):
    clients = [Client([haproxy.endpoint], tls=haproxy.tls) for _ in range(3)]
    with clients[0], clients[1], clients[2]:
        tokens = [one.acquire(f"spread/{i}").token for i, one in enumerate(clients)]

    assert tokens == sorted(set(tokens))


def test_a_reused_connection_keeps_its_callers_apart(cluster, client):
    callers = ["192.0.2.1", "192.0.2.2", None, "192.0.2.1"]
    with closing(http_to(cluster, 1, source=HOST)) as proxy:
        for caller in callers:
            headers = {"X-Forwarded-For": caller} if caller else {}
            proxy.post("acquire", headers, resourceId="reused", **TERMS)

    assert audited_hosts(client, "reused", 4) == [caller or HOST for caller in callers]


def test_an_untrusted_host_cannot_state_an_address(cluster, client):
    with closing(http_to(cluster, 1, source="127.0.0.8")) as http:
        http.post("acquire", {"X-Forwarded-For": "192.0.2.1"}, resourceId="direct", **TERMS)
    port = int(cluster.endpoint(1).rpartition(":")[2])
    with socket.create_connection((HOST, port), 60, ("127.0.0.8", 0)) as plain:
        plain.sendall(b"PROXY TCP4 192.0.2.1 127.0.0.1 1 2\r\n")
        with pytest.raises(OSError):  # a reset or a TLS alert, whichever comes first
            cluster.tls.wrap_socket(plain, server_hostname=HOST).close()

    assert audited_hosts(client, "direct") == ["127.0.0.8"]


def test_a_bad_header_from_a_trusted_proxy_is_logged(cluster):
    with socket.create_connection((HOST, int(cluster.endpoint(2).rpartition(":")[2])), 60) as sock:
        sock.sendall(b"PROXY TCP4 nobody\r\n")

        wait_until(
            lambda: (
                "proxy_header"
                in [e["reason"] for e in events(log_of(cluster, 2), "client_refused")]
            )
        )


def test_a_client_keeps_its_connection_if_the_advertised_addresses_do_not_answer(
    cluster, signer, monkeypatch
):
    """Without the PROXY protocol a client learns the leader's address. Here that leads to a port that is silent."""
    follower = 1 + asyncio.run(cluster.leader()) % 3
    config = SHIPPED.replace("    default-server send-proxy-v2\n", "")
    config = re.sub(rf"    server node[^{follower}] \S+ track .*\n", "", config)
    with socket.create_server((HOST, 0)) as silent, HaProxy(cluster, signer, config) as proxy:
        silent.settimeout(60)
        advertised = f"{HOST}:{silent.getsockname()[1]}"
        monkeypatch.setattr(ClientSession, "wants_node", advertised)
        with Client([proxy.endpoint], tls=proxy.tls) as client:
            client.acquire("stays/before")
            attempt, _ = silent.accept()
            with attempt:
                client.acquire("stays/during")
            question = AuditQuestion(prefix="stays/")
            wait_until(lambda: len(list(client.audit_records(question))) == 2)
            before, during = client.audit_records(question)

    assert before["address"] == during["address"]


def test_nodes_with_an_intermediate_ca_are_served_on_both_ports(tmp_path):
    """The nodes and their clients trust only the intermediate, and HAProxy has the root."""
    single, members = Cluster(tmp_path), Signer(tmp_path, "root").below("members")
    single.ids, single.tls = (1,), members.caller("operator")
    single.environment[1] = settings(members, 1)
    try:
        single.start_all()
        wait_until(lambda: is_ready(single, 1))
        with HaProxy(single, members) as proxy, closing(proxy.http()) as http:
            status, granted = http.post("acquire", resourceId="below", **TERMS)
            assert status == 200
            with Client([proxy.endpoint], tls=members.ca) as native:
                assert native.get("below").token == granted["lockToken"]
    finally:
        single.stop_all()


def test_a_caller_does_not_get_the_identity_of_the_proxy(tmp_path, signer):
    """With client certificates, HAProxy shows its own on the HTTP port, and passes the caller's through on the other."""
    single, clients = Cluster(tmp_path), Signer(tmp_path, "clients")
    single.ids, single.tls = (1,), signer.caller("operator")
    single.environment[1] = {**settings(signer, 1), "RAFTLOCK_TLS_CLIENT_CA": clients.ca}
    own = tmp_path / "proxy-client.pem"
    own.write_text("".join(Path(pem).read_text() for pem in clients.sign("proxy")))
    config = SHIPPED.replace("default-server ssl ", f"default-server ssl crt {own} ")
    try:
        single.start_all()
        wait_until(lambda: is_ready(single, 1))
        with HaProxy(single, signer, config) as proxy, closing(proxy.http()) as http:
            http.post("acquire", resourceId="by/http", **TERMS)
            with Client([proxy.endpoint], tls=calling(signer.ca, *clients.sign("ann"))) as ann:
                ann.acquire("by/native")
                question = AuditQuestion(prefix="by/")
                wait_until(lambda: len(list(ann.audit_records(question))) == 2)
                principals = [
                    record.get("principal") or "" for record in ann.audit_records(question)
                ]
    finally:
        single.stop_all()

    assert principals == ["", "ann"]
