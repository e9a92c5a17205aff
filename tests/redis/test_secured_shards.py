"""TLS, credentials, access rules, quotas, shards, metrics and `history` on the Redis port."""

import json
import urllib.request
from contextlib import ExitStack

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from raftlock.client import Client
from raftlock.replica.access.principals import digest_of
from raftlock.transport.tls import calling
from tests import issuer, pem
from tests.e2e.shard_set import ShardSet
from tests.e2e.test_tls import raftlock
from tests.etcd.clusters import PATIENCE_S, eventually
from tests.redis.servers import HOST, add_redis_ports, log_of, wait_until_listening

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis_secured")]

SIGNER = issuer.Signer()
BILLING, SMALL, OPS = "key-of-billing", "key-of-small", "key-of-ops"
ACCESS = f"""
[keys]
billing = "sha256:{digest_of(BILLING)}"
small = "sha256:{digest_of(SMALL)}"
ops = "sha256:{digest_of(OPS)}"

[[jwt]]
name = "api"
issuer = "{issuer.ISSUER}"
audience = "{issuer.AUDIENCE}"
jwks = "jwks.json"

[[allow]]
who = ["billing", "small", "jwt:api:*"]
may = ["lock"]
locks = ["billing/"]

[[allow]]
who = ["ops"]
may = ["lock", "read"]

[[quota]]
who = ["small"]
locks = 1
"""


class Site(ShardSet):
    """Two shards of one node each. Only the first has a Redis port."""

    def __init__(self, folder):
        super().__init__(folder)
        (folder / "access.toml").write_text(ACCESS)
        (folder / "jwks.json").write_text(issuer.jwks(SIGNER))
        members = pem.Signer(folder, "members")
        self.ca = members.ca
        for number, shard in enumerate(self.shards):
            cert, key = members.sign(f"shard-{number}", HOST)
            shard.tls = members.caller("operator")
            shard.environment[1] |= {
                "RAFTLOCK_TLS_CERT": cert,
                "RAFTLOCK_TLS_KEY": key,
                "RAFTLOCK_TLS_CA": self.ca,
                "RAFTLOCK_ACCESS": str(folder / "access.toml"),
            }
        self.port = add_redis_ports(self.shards[0])[1]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    made = Site(folder := tmp_path_factory.mktemp("site"))
    try:
        made.start_all()
        wait_until_listening(made.port)
        yield made
    finally:
        made.stop_all()
    assert [word for word in ("Traceback", BILLING) if word in log_of(folder)] == []


@pytest.fixture
def connect(site):
    with ExitStack() as stack:
        usual = {"ssl": True, "ssl_ca_certs": site.ca, "retry": Retry(NoBackoff(), 0)}
        yield lambda password, **options: stack.enter_context(
            redis.Redis(
                HOST, site.port, password=password, socket_timeout=PATIENCE_S, **usual | options
            )
        )


@pytest.fixture
def native(site):
    with Client(site.endpoints, tls=site.ca, access_key=OPS) as client:
        yield client


def take(client, name):
    return client.set(name, "mine", nx=True, ex=600)


def test_plain_text_is_not_served(connect):
    with pytest.raises(redis.ConnectionError):
        connect(BILLING, ssl=False).ping()


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_password_names_the_principal(connect, native, protocol):
    for password, principal in ((BILLING, "billing"), (SIGNER.token("ann"), "jwt:api:ann")):
        name = f"billing/{principal}/{protocol}"

        assert take(connect(password, protocol=protocol), name)
        assert native.get(name).principal == principal


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize(
    "password", [None, "wrong", SIGNER.token(ttl=-3600)], ids=["none", "wrong", "expired"]
)
def test_bad_credentials_are_refused(connect, native, password, protocol):
    with pytest.raises(redis.AuthenticationError):
        take(connect(password, protocol=protocol), "billing/never")

    assert native.get("billing/never") is None


def test_access_rules_apply_to_commands_and_scripts(connect, native):
    billing = connect(BILLING)
    assert take(connect(OPS), "orders/held")

    for command in (
        ("SET", "orders/free", "x", "EX", 600),
        ("GET", "orders/held"),
        ("DEL", "orders/held"),
        ("EVAL", "return redis.call('set', KEYS[1], 'x', 'EX', 600)", 1, "orders/free"),
        ("EVAL", "return redis.call('get', KEYS[1])", 1, "orders/held"),
    ):
        with pytest.raises(redis.exceptions.NoPermissionError):
            billing.execute_command(*command)
    assert native.get("orders/free") is None
    assert native.get("orders/held")


def test_another_principal_cannot_delete_a_lock(connect, native):
    assert take(connect(BILLING), "billing/owned")

    with pytest.raises(redis.ResponseError):
        connect(SMALL).delete("billing/owned")
    assert native.get("billing/owned")


def test_a_quota_is_an_error_and_not_a_busy_lock(site, connect):
    small = connect(SMALL)
    first, second = site.name_on(1, "billing/first"), site.name_on(1, "billing/second")
    assert take(small, first)

    with pytest.raises(redis.ResponseError, match="quota locks = 1"):
        take(small, second)
    assert small.delete(first) == 1
    assert take(small, second)


def test_one_port_serves_both_shards_but_not_in_one_command(site, connect, native):
    billing = connect(BILLING)
    names = [site.name_on(number, "billing/sharded") for number in (0, 1)]
    both = "for _, key in ipairs(KEYS) do redis.call('set', key, 'x', 'EX', 600) end"

    with pytest.raises(redis.ResponseError, match="shard"):
        billing.eval(both, 2, *names)
    for name in names:
        assert take(billing, name)
        assert native.acquire(name, ttl=600) is None


def test_history_shows_the_hold(site, connect):
    with connect(BILLING).lock("billing/audited", timeout=600):
        pass

    def ended():
        done = raftlock(
            "history", "billing/audited", "--json",
            RAFTLOCK_ENDPOINTS=",".join(site.endpoints),
            RAFTLOCK_TLS_CA=site.ca,
            RAFTLOCK_ACCESS_KEY=OPS,
        )  # fmt: skip
        assert done.returncode in (0, 3), done.stderr
        return [hold for hold in json.loads(done.stdout or "[]") if hold["end"] == "released"]

    (hold,) = eventually(ended, "the audit records")
    assert hold["principal"] == "billing"


def test_metrics_count_the_commands(site, connect):
    url = site.shards[0].http(1).replace("http:", "https:") + "/metrics"
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {OPS}"})
    series = 'raftlock_redis_commands_total{command="psetex",result="ok"} 1.0'

    def is_counted():
        with urllib.request.urlopen(request, timeout=PATIENCE_S, context=calling(site.ca)) as page:
            return series in page.read().decode().splitlines()

    assert connect(BILLING).execute_command("PSETEX", "billing/counted", 600_000, "mine")
    eventually(is_counted, series)
