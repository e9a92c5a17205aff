"""`raftlock get` and the web page do not call a name free that etcd's clients use."""

import urllib.request

import pytest

from tests.e2e.test_cli import CommandLine

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("etcd")]


def shown(cluster, name):
    """Return what the command says, and the page."""
    native = cluster.native
    code, _, said = CommandLine(native)("get", name)
    assert code == 3
    url = f"{native.http(1)}/web/view?lock={name}"
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(urllib.request.Request(url, headers={"X-Raftlock-Page": "1"})) as page:
        return said, page.read().decode()


def test_a_key_and_a_queue_are_in_use_and_their_neighbour_is_free(shared_raftlock, connect):
    client = connect(shared_raftlock.endpoints[0])
    lease = client.call("lease/grant", {"TTL": 600})["ID"]
    client.call("kv/put", {"key": b"/views/leader", "lease": lease})
    client.call("lock/lock", {"name": b"/views/job", "lease": lease})

    for name in ("/views/leader", "/views/job"):
        said, page = shown(shared_raftlock, name)
        assert (
            f"is in use as an etcd key, not as a native lock: see `etcdctl get --prefix {name}`"
            in said
        )
        assert (">In use by etcd clients" in page, ">Free" in page) == (True, False)
    said, page = shown(shared_raftlock, "/views/lead")
    assert (said, ">Free" in page) == ("raftlock: '/views/lead' is not held\n", True)
