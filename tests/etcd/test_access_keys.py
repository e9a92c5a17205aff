"""API keys as etcd's passwords, and the access file's prefixes on etcd's keys."""

import pytest

from tests.e2e.test_access import Guarded
from tests.etcd.api import Grpc, Json, text
from tests.etcd.clusters import Raftlock, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("etcd_access")]

DENIED = (7, "etcdserver: permission denied")
OURS, THEIRS = {"key": b"billing/1"}, {"key": b"orders/1"}
BOTH_WAYS = pytest.mark.parametrize("transport", [Grpc, Json])


def error(answer):
    return answer.get("code"), answer.get("message")


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    return Guarded(tmp_path_factory.mktemp("guarded"))


@pytest.fixture(scope="module")
def cluster(guarded):
    with Raftlock(guarded.cluster.folder, guarded.cluster) as running:
        yield running
        assert "Traceback" not in running.log()
        assert not any(key in running.log() for key in guarded.keys.values())


@pytest.fixture
def billing(guarded, cluster, connect):
    return connect(cluster.endpoint(1), guarded.keys["billing"])


@BOTH_WAYS
def test_a_token_from_one_node_works_on_all(guarded, cluster, connect, transport):
    login = {"name": "billing", "password": guarded.keys["billing"]}
    token = connect(cluster.endpoint(1), "", transport).call("auth/authenticate", login)["token"]

    for endpoint in cluster.endpoints:
        client = connect(endpoint, token, transport)
        client.call("kv/put", OURS | {"value": endpoint.encode()})
        assert client.call("kv/range", OURS)["kvs"][0]["value"] == text(endpoint.encode())


@BOTH_WAYS
def test_missing_and_wrong_credentials_get_etcds_errors(cluster, connect, transport):
    anonymous = connect(cluster.endpoint(2), "", transport)
    stranger = connect(cluster.endpoint(2), "raftlock_wrong", transport)
    login = anonymous.call("auth/authenticate", {"name": "billing", "password": "raftlock_wrong"})

    assert error(login) == (3, "etcdserver: authentication failed, invalid user ID or password")
    assert error(anonymous.call("kv/put", OURS)) == (3, "etcdserver: user name is empty")
    assert error(stranger.call("kv/put", OURS)) == (16, "etcdserver: invalid auth token")


@pytest.mark.parametrize(
    ("path", "asked"),
    [
        ("kv/put", THEIRS),
        ("kv/range", THEIRS),
        ("kv/range", THEIRS | {"serializable": True}),
        ("kv/range", OURS | {"range_end": b"\0"}),
        ("kv/range", OURS | {"range_end": b"billing1"}),
        ("kv/deleterange", OURS | {"range_end": b"p"}),
        ("kv/txn", {"compare": [THEIRS]}),
        ("kv/txn", {"failure": [{"request_txn": {"success": [{"request_put": THEIRS}]}}]}),
        ("lock/unlock", THEIRS),
        ("election/leader", {"name": b"orders"}),
    ],
)
def test_requests_outside_the_prefix_are_denied(billing, path, asked):
    assert billing.call(path, asked).get("message") == DENIED[1]


@pytest.mark.smoke
def test_locks_and_watches_keep_to_the_prefix(billing):
    lease = billing.call("lease/grant", {"TTL": 600})["ID"]
    held = billing.call("lock/lock", {"name": b"billing/run", "lease": lease})
    refused = billing.call("lock/lock", {"name": b"orders/run", "lease": lease})
    watch = billing.open("watch", {"create_request": THEIRS}).next()

    assert held["key"] == text(b"billing/run/%x" % int(lease))
    assert refused["message"] == DENIED[1]
    assert (watch["canceled"], DENIED[1] in watch["cancel_reason"]) == (True, True)


def test_a_lease_belongs_to_its_principal(guarded, cluster, connect, billing):
    ops = connect(cluster.endpoint(2), guarded.keys["ops"])
    lease = {"ID": billing.call("lease/grant", {"TTL": 600})["ID"]}

    for path in ("lease/revoke", "lease/keepalive", "lease/timetolive"):
        assert error(ops.call(path, lease)) == DENIED, path
    assert error(ops.call("kv/put", THEIRS | {"lease": lease["ID"]})) == DENIED
    assert lease not in ops.call("lease/leases", {}).get("leases", ())
    assert lease in billing.call("lease/leases", {})["leases"]


@pytest.mark.slow
def test_a_removed_key_stops_working_on_an_open_connection(guarded, billing):
    assert "header" in billing.call("kv/put", OURS)
    guarded.write("ops")
    try:
        eventually(lambda: billing.call("kv/put", OURS).get("code") == 16, "the key to be refused")
    finally:
        guarded.write("ops", "billing")
    eventually(lambda: "header" in billing.call("kv/put", OURS), "the key to work again")
