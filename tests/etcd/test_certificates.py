"""etcdctl on a port with TLS, client certificates and access rules, and what the audit says of it."""

import json
import subprocess
from contextlib import closing
from http.client import HTTPSConnection

import pytest

from raftlock.transport.tls import calling
from tests.e2e.test_tls import Secured, raftlock
from tests.etcd.api import text
from tests.etcd.clusters import PATIENCE_S, Raftlock, eventually, installed

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("etcd_certificates")]

RULES = """
[[allow]]
who = ["ann"]
may = ["lock"]
locks = ["ann/"]

[[allow]]
who = ["billing"]
may = ["lock"]
locks = ["billing/"]
"""


class Site(Secured):
    def __init__(self, folder):
        super().__init__(folder)
        made = json.loads(raftlock("access", "key", "billing", "--json").stdout)
        self.key = made["key"]
        (folder / "access.toml").write_text(f"[keys]\n{made['line']}\n{RULES}")
        for environment in self.cluster.environment.values():
            environment["RAFTLOCK_ACCESS"] = str(folder / "access.toml")
        self.gateways = Raftlock(folder, self.cluster)

    def etcdctl(self, *arguments, user=None):
        """Run etcdctl with ann's certificate."""
        cert, key = self.clients.sign("ann")
        environment = {
            "ETCDCTL_ENDPOINTS": ",".join(f"https://{one}" for one in self.gateways.endpoints),
            "ETCDCTL_CACERT": self.members.ca,
            "ETCDCTL_CERT": cert,
            "ETCDCTL_KEY": key,
            "ETCDCTL_DIAL_TIMEOUT": f"{PATIENCE_S}s",
            "ETCDCTL_COMMAND_TIMEOUT": f"{PATIENCE_S}s",
            **({"ETCDCTL_USER": user} if user else {}),
        }
        command = [installed("etcdctl"), *arguments]
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    def https(self, context):
        return HTTPSConnection(self.gateways.endpoint(1), context=context, timeout=PATIENCE_S)

    def records(self, resource):
        data = str(self.cluster.folder / "node-1")
        done = raftlock("audit", "query", "--data", data, "--resource", resource, "--json")
        return json.loads(done.stdout or "[]")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    made = Site(tmp_path_factory.mktemp("site"))
    with made.gateways:
        yield made
        assert "Traceback" not in made.log()


def test_a_certificate_names_the_client(site):
    locked = site.etcdctl("lock", "ann/job", "--", "/bin/sh", "-c", "echo $ETCD_LOCK_KEY")
    denied = site.etcdctl("put", "billing/1", "x")

    assert locked.stdout.startswith("ann/job/"), locked.stderr
    assert "Error: etcdserver: permission denied" in denied.stderr


def test_an_api_key_as_the_password_takes_precedence(site):
    user = f"billing:{site.key}"

    assert site.etcdctl("put", "billing/1", "x", user=user).stdout == "OK\n"
    assert "permission denied" in site.etcdctl("put", "ann/1", "x", user=user).stderr
    assert "authentication failed" in site.etcdctl("get", "ann/1", user="billing:wrong").stderr


def test_the_members_are_listed_with_https(site):
    members = json.loads(site.etcdctl("member", "list", "--write-out", "json").stdout)["members"]

    assert sorted(url for member in members for url in member["clientURLs"]) == sorted(
        f"https://{endpoint}" for endpoint in site.gateways.endpoints
    )


@pytest.mark.parametrize("who", ["nobody", "stranger"])
def test_without_a_trusted_certificate_nothing_is_served(site, who):
    context = calling(site.members.ca, *(site.strangers.sign("ann") if who == "stranger" else ()))

    with closing(site.https(context)) as https, pytest.raises(OSError):  # noqa: PT012
        # With TLS 1.3, a refusal shows only after the handshake.
        https.request("GET", "/version")
        https.getresponse()


def test_the_audit_shows_the_callers_name_and_address(site):
    with closing(site.https(site.client("ann"))) as https:
        # Another address than the gateway's, so that the two cannot be confused.
        https.source_address = ("127.0.0.9", 0)
        body = {"key": text(b"ann/audited"), "value": text(b"a secret")}
        https.request("POST", "/v3/kv/put", json.dumps(body))
        revision = int(json.load(https.getresponse())["header"]["revision"])

    (record,) = eventually(lambda: site.records("ann/audited"), "the audit record")
    assert (record["operation"], record["principal"], record["token"]) == ("put", "ann", revision)
    assert record["address"].partition(":")[0] == "127.0.0.9"
    assert "secret" not in str(record)
