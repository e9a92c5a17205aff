"""`raftlock gateway` in front of real clusters, and what it shares with a node's own gateway."""

import asyncio
import base64
import contextlib
import itertools
import os
import shutil
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from raftlock.cli.main import main
from raftlock.gateways.core.sessions import SESSION_TTL_MS
from raftlock.gateways.web.safety import PAGE_HEADER
from raftlock.replica.access.principals import digest_of
from raftlock.transport.tls import calling
from raftlock_wire.shards import shard_of
from tests import issuer, pem
from tests.e2e.conftest import Cluster
from tests.e2e.gateway import HANG_S, Http, gateway
from tests.e2e.node import events, log_of, wait_until
from tests.e2e.scrape import becomes, scrape
from tests.e2e.shard_set import ShardSet
from tests.e2e.test_dev import base_port, dev, lines_until
from tests.etcd.clients.installed import output_of
from tests.etcd.clients.installed import running as program
from tests.etcd.clusters import installed

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("gateway")]


@pytest.fixture
def log(tmp_path):
    return tmp_path / "gateway.log"


def is_alive(pid):
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    return False


@pytest.mark.parametrize("shards", [pytest.param(1, marks=pytest.mark.smoke), 2])
def test_it_serves_raftlock_dev_without_a_credential(tmp_path, log, shards):
    port, names = base_port(shards), [f"n{number}" for number in range(8)]
    assert len({shard_of(name, shards) for name in names}) == shards
    with dev(tmp_path / "data", port, "--shards", str(shards), "--json") as cluster:
        lines_until(cluster, r'\{"event": "cluster ready')
        with gateway(log, [f"127.0.0.1:{port}"]) as running:
            http = running.ready()
            for name in names:
                http.hold(name)

            assert [one["resourceId"] for one in http.ask("/api/v1/locks")[1]["locks"]] == names
            assert (http.status("/healthz"), http.status("/readyz")) == (200, 200)
            assert http.ask("/statusz")[1]["role"] == "gateway"
            assert http.ask(f"/statusz?shard={shards - 1}")[1]["role"] == "leader"
            assert http.status("/") == 200
            status, overview = http.ask("/web/view?shard=0", **{PAGE_HEADER: "1"})
            _, of_lock = http.ask("/web/view?lock=n0", **{PAGE_HEADER: "1"})
            assert (status, "Node 1" in overview, "this node" in overview) == (200, True, False)
            assert ">me<" in of_lock


def test_workers_share_the_port_and_end_with_their_supervisor(steady, tmp_path, log):
    with gateway(log, steady.endpoints, "--workers", 2) as running:
        http = running.ready()
        for _ in range(100):
            assert http.status("/healthz") == 200
        found = scrape(http.url)
        same_port = ["--http", http.url.removeprefix("http://"), "--workers", 2]
        with gateway(tmp_path / "second.log", steady.endpoints, *same_port) as second:
            assert "Address already in use" in second.failure()
        pids = [worker["pid"] for worker in http.ask("/statusz")[1]["workers"]]

        os.kill(pids[0], signal.SIGSTOP)
        running.process.kill()
        wait_until(lambda: not is_alive(pids[1]))
        with contextlib.suppress(ProcessLookupError):
            os.kill(pids[0], signal.SIGCONT)
        wait_until(lambda: not is_alive(pids[0]))

    healthz = 'raftlock_http_requests_total{{code="200", route="/healthz", worker="{}"}}'
    served = [found[healthz.format(worker)] for worker in (0, 1)]
    assert (sum(served), min(served) >= 20) == (100, True)
    for worker in ('worker="0"', 'worker="1"'):
        assert found[f"raftlock_gateway_cpu_seconds_total{{{worker}}}"] > 0
        assert found[f"raftlock_gateway_resident_memory_bytes{{{worker}}}"] > 1 << 20
        assert found[f'raftlock_gateway_link_up{{to_shard="0", {worker}}}'] == 1


def test_it_is_ready_while_any_shard_has_a_leader(tmp_path, log):
    shards = ShardSet(tmp_path)
    with contextlib.ExitStack() as stack:
        stack.callback(shards.stop_all)
        shards.start_all()
        running = stack.enter_context(gateway(log, shards.endpoints))
        http = running.ready()

        shards.shards[0].kill(1)
        wait_until(lambda: running.events("shard_unreachable"))
        becomes(http.url, 'raftlock_gateway_link_up{to_shard="0", worker="0"}', 0)
        assert http.status("/readyz") == 200
        http.hold(shards.name_on(1))

        shards.shards[1].signal(1, signal.SIGSTOP)
        wait_until(lambda: http.status("/readyz") == 503)
        assert http.ask("/readyz")[1]["detail"] == "this gateway reaches no leader"
        assert http.status("/healthz") == 200

        shards.shards[1].signal(1, signal.SIGCONT)
        wait_until(lambda: http.status("/readyz") == 200)


def test_it_follows_the_leader_under_load(cluster, log):
    """No request fails, and no lock has two holders, across a transfer of leadership and a crash."""
    first, done, tokens = asyncio.run(cluster.leader()), threading.Event(), []
    follower = next(node for node in cluster.ids if node != first)

    def load(number):
        for turn in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            keyed = {"Idempotency_Key": f"{number}-{turn}"} if number % 2 else {}
            status, granted = http.acquire(f"load-{number // 2}", wait=True, **keyed)
            assert status == 200, granted
            grant = {"resourceId": f"load-{number // 2}", "lockToken": granted["lockToken"]}
            tokens.append((number // 2, granted["lockToken"]))
            assert http.ask("/api/v1/locks/release", grant)[0] == 200

    def serves_through(node):
        before, linked = len(tokens), [{"shard": 0, "node": node, "leader": node}]
        wait_until(lambda: http.ask("/statusz")[1]["workers"][0]["links"] == linked)
        wait_until(lambda: len(tokens) > before + 20 or any(one.done() for one in loads))

    with gateway(log, [cluster.endpoint(follower)]) as running, ThreadPoolExecutor(4) as pool:
        http = running.ready()
        loads = [pool.submit(load, number) for number in range(4)]
        try:
            serves_through(first)
            words = [
                "members",
                "transfer-leader",
                "--reason=test",
                str(follower),
                "--endpoints",
                cluster.endpoint(first),
            ]
            assert CliRunner().invoke(main, words).exit_code == 0
            serves_through(follower)
            cluster.kill(follower)
            serves_through(asyncio.run(cluster.leader(other_than=follower)))
        finally:
            done.set()
        for one in loads:
            one.result()

    for name in (0, 1):
        of_name = [token for held, token in tokens if held == name]
        assert of_name == sorted(set(of_name))


@pytest.mark.parametrize("kind", ["separate", "of a node"])
def test_a_killed_worker_loses_no_lock_and_is_restarted(empty, log, kind):
    other = Http(empty.http(2))
    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(3))
        if kind == "separate":
            running = stack.enter_context(gateway(log, empty.endpoints))
            http, logged, label = running.ready(), running.events, '{worker="0"}'
        else:
            http, logged, label = Http(empty.http(1)), lambda e: events(log_of(empty, 1), e), ""
        held, key = http.hold("x"), {"Idempotency_Key": kind.replace(" ", "-")}
        cut_off = [pool.submit(http.acquire, "x", "unkeyed", wait=True)]
        wait_until(lambda: other.waiting("x") == ["unkeyed"])
        cut_off.append(pool.submit(http.acquire, "x", "keyed", wait=True, **key))
        wait_until(lambda: other.waiting("x") == ["unkeyed", "keyed"])

        os.kill(logged("gateway_started")[-1]["pid"], signal.SIGKILL)
        assert all(isinstance(one.exception(), OSError) for one in cut_off)
        resumed = pool.submit(other.acquire, "x", "keyed", wait=True, **key)
        # Its successor answers, since the supervisor has kept the port open.
        assert http.ask("/api/v1/locks/x")[1]["lockToken"] == held["lockToken"]
        wait_until(lambda: other.waiting("x") == ["keyed"], seconds=2 * SESSION_TTL_MS / 1_000)
        assert http.ask("/api/v1/locks/release", held)[1]["released"]

        assert resumed.result()[1]["lockToken"] > held["lockToken"]
        (ended,) = logged("gateway_ended")
        assert (ended["code"], ended["again_in_s"]) == (-signal.SIGKILL, 0)
        assert scrape(http.url)[f"raftlock_gateway_restarts_total{label}"] == 1


def test_sigterm_drains_and_ends_the_waits(empty, log):
    with (
        gateway(log, empty.endpoints, "--drain-ms", 3_000) as running,
        ThreadPoolExecutor() as pool,
    ):
        http, node = running.ready(), Http(empty.http(1))
        node.hold("x")
        plain = pool.submit(http.acquire, "x", wait=True)
        proxied = pool.submit(http.acquire, "x", wait=True, Raftlock_Retry_Status="425")
        watched = pool.submit(http.ask, "/api/v1/watch?resource=x")
        wait_until(lambda: len(node.waiting("x")) == 2)
        becomes(http.url, 'raftlock_http_requests_in_progress{worker="0"}', 4)

        running.process.terminate()
        wait_until(lambda: http.status("/readyz") == 503)
        http.hold("while-draining")

        assert (plain.result()[0], proxied.result()[0]) == (503, 425)
        assert plain.result()[1]["detail"] == "this gateway is being stopped"
        assert watched.result()[1].endswith('"detail": "this gateway is being stopped"}\n\n')
        assert running.process.wait(HANG_S) == 0
        assert node.waiting("x") == []


def test_a_second_signal_stops_it_at_once(steady, log):
    with gateway(log, steady.endpoints, "--drain-ms", 600_000) as running:
        http = running.ready()
        running.process.terminate()
        wait_until(lambda: http.status("/readyz") == 503)

        running.process.terminate()

        assert running.process.wait(HANG_S) == 0
        assert not is_alive(running.events("gateway_started")[0]["pid"])


def test_it_serves_etcds_api(steady, log):
    pair = {"key": base64.b64encode(b"k").decode(), "value": base64.b64encode(b"v").decode()}
    with gateway(log, steady.endpoints, "--etcd", "127.0.0.1:0", "--workers", 2) as running:
        running.ready()
        etcd = Http(f"http://{running.events('listening')[0]['etcd']}")

        assert etcd.ask("/v3/kv/put", pair)[0] == 200
        assert etcd.ask("/v3/kv/range", {"key": pair["key"]})[1]["kvs"][0].items() >= pair.items()
        (member,) = etcd.ask("/v3/cluster/member/list", {})[1]["members"]
        assert member["clientURLs"] == [etcd.url]


def test_etcdctl_waits_for_a_lock_that_was_taken_through_another_gateway(steady, tmp_path, log):
    flags = ["--etcd", "127.0.0.1:0"]
    with (
        gateway(log, steady.endpoints, *flags) as first,
        gateway(tmp_path / "second.log", steady.endpoints, *flags) as second,
    ):

        def etcdctl(through):
            through.ready()
            return installed("etcdctl"), "--endpoints", through.events("listening")[0]["etcd"]

        one, other = etcdctl(first), etcdctl(second)

        def contenders():
            return output_of(*one, "get", "--prefix", "--keys-only", "mutex/").split()

        with program(*one, "lock", "mutex") as holder:
            held = holder.stdout.readline().strip()
            with program(*other, "lock", "mutex", "echo", "inside") as waiter:
                wait_until(lambda: len(contenders()) == 2)
                assert (held in contenders(), waiter.poll()) == (True, None)

                holder.send_signal(signal.SIGTERM)

                assert waiter.communicate(timeout=HANG_S)[0] == "inside\n"
        assert contenders() == []


def test_a_cluster_without_an_access_file_refuses_a_gateway_with_one(steady, tmp_path, log):
    (tmp_path / "access.toml").write_text('[[allow]]\nwho = ["ann"]\nmay = ["lock"]\n')
    with gateway(log, steady.endpoints, "--access", tmp_path / "access.toml") as running:
        assert "this node has no access file" in running.failure()


# A cluster with mTLS and an access file

KEYS = {name: f"raftlock_{name}" for name in ("gateway", "retired", "billing", "auditor")}
RULES = f"""
[[jwt]]
name = "api"
issuer = "{issuer.ISSUER}"
audience = "{issuer.AUDIENCE}"
jwks = "jwks.json"

[[allow]]
who = ["jwt:api:*"]
may = ["lock"]
locks = ["users/{{subject}}/"]

[[allow]]
who = ["billing"]
may = ["lock"]

[[allow]]
who = ["auditor"]
may = ["read"]

[[allow]]
who = ["gateway", "retired"]
may = ["gateway"]

[keys]
""" + "".join(f'{name} = "sha256:{digest_of(key)}"\n' for name, key in KEYS.items())


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    folder = tmp_path_factory.mktemp("guarded")
    members, clients, tokens = pem.Signer(folder, "m"), pem.Signer(folder, "c"), issuer.Signer()
    (folder / "jwks.json").write_text(issuer.jwks(tokens))
    (folder / "access.toml").write_text(RULES)
    cluster, (cert, key) = Cluster(folder), members.sign("node", "127.0.0.1")
    cluster.ids, cluster.tls = (1,), calling(members.ca, cert, key)
    cluster.environment[1] = {
        "RAFTLOCK_TLS_CERT": cert,
        "RAFTLOCK_TLS_KEY": key,
        "RAFTLOCK_TLS_CA": members.ca,
        "RAFTLOCK_TLS_CLIENT_CA": clients.ca,
        "RAFTLOCK_ACCESS": str(folder / "access.toml"),
    }
    try:
        cluster.start_all()
        asyncio.run(cluster.leader())
        yield SimpleNamespace(cluster=cluster, members=members, clients=clients, tokens=tokens)
    finally:
        cluster.stop_all()


@pytest.fixture
def secure(guarded, tmp_path):
    """A gateway's variables, which name its own copies of the files, and the TLS context of its callers."""
    public, clients = pem.Signer(tmp_path, "public"), guarded.clients
    shutil.copy(guarded.cluster.folder / "jwks.json", tmp_path)
    (tmp_path / "access.toml").write_text(RULES)
    (tmp_path / "key").write_text(KEYS["gateway"])
    files = {
        "TLS_CA": shutil.copy(guarded.members.ca, tmp_path),
        "TLS_CLIENT_CA": clients.ca,
        "ACCESS": tmp_path / "access.toml",
        "ACCESS_KEY_FILE": tmp_path / "key",
    }
    files["TLS_CERT"], files["TLS_KEY"] = clients.sign("machine")
    files["SERVER_CERT"], files["SERVER_KEY"] = public.sign("gateway", "127.0.0.1")
    variables = {f"RAFTLOCK_{name}": str(path) for name, path in files.items()}
    return variables, calling(public.ca, *clients.sign("caller"))


def test_the_node_authorizes_and_audits_the_caller(guarded, secure, log):
    variables, tls = secure
    flags = ["--trusted-proxies", "127.0.0.1"]
    with gateway(log, guarded.cluster.endpoints, *flags, **variables) as running:
        ann = running.ready(tls=tls, bearer=guarded.tokens.token("ann"))
        auditor = Http(ann.url, tls=tls, bearer=KEYS["auditor"])
        ann.hold("users/ann/a")
        ann.hold("users/ann/b", X_Forwarded_For="192.0.2.7")

        assert ann.acquire("users/bob/a")[0] == 403
        assert Http(ann.url, tls=tls).acquire("x")[0] in (401, 403)
        assert Http(ann.url, tls=tls, bearer=issuer.Signer().token()).acquire("x")[0] == 401
        with pytest.raises(OSError):
            Http(ann.url, tls=calling(variables["RAFTLOCK_SERVER_CERT"])).ask("/healthz")

        def records():
            return auditor.ask("/api/v1/audit?prefix=users/ann/")[1]["records"]

        wait_until(lambda: len(records()) == 2)
        callers = [(one["principal"], one["address"].partition(":")[0]) for one in records()]
        assert callers == [("jwt:api:ann", "127.0.0.1"), ("jwt:api:ann", "192.0.2.7")]
        worker = Path(f"/proc/{running.events('gateway_started')[0]['pid']}/cmdline").read_text()
        assert ("access.toml" in worker, KEYS["gateway"] in worker) == (True, False)


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"ACCESS_KEY_FILE": "", "ACCESS_KEY": KEYS["billing"]}, 'may = ["gateway"]'),
        ({"ACCESS_KEY_FILE": "", "ACCESS_KEY": "raftlock_unknown"}, "not in the access file"),
        ({"ACCESS": ""}, "its gateways need one too"),
    ],
)
def test_a_refusal_at_the_start_ends_it(guarded, secure, log, changes, why):
    variables = secure[0] | {f"RAFTLOCK_{name}": value for name, value in changes.items()}
    with gateway(log, guarded.cluster.endpoints, **variables) as running:
        assert why in running.failure()


def test_it_keeps_trying_and_reloads_its_files(guarded, secure, tmp_path, log):
    variables, tls = secure
    ca, access = Path(variables["RAFTLOCK_TLS_CA"]), tmp_path / "access.toml"
    shutil.copy(guarded.clients.ca, ca)
    access.write_text(
        RULES.replace("billing =", "other =").replace(digest_of(KEYS["billing"]), "0" * 64)
    )
    with gateway(log, guarded.cluster.endpoints, **variables) as running:
        wait_until(lambda: running.events("cluster_unreachable"))
        assert "certificate was rejected" in running.events("cluster_unreachable")[0]["why"]

        renewed = pem.Signer(tmp_path, "renewed")
        for name, path in zip(("CERT", "KEY"), renewed.sign("gateway", "127.0.0.1"), strict=True):
            shutil.copy(path, variables[f"RAFTLOCK_SERVER_{name}"])
        shutil.copy(guarded.members.ca, ca)
        issuer.replace(access, "[broken")
        new_tls = calling(renewed.ca, *guarded.clients.sign("caller"))
        billing = running.ready(tls=new_tls, bearer=KEYS["billing"])
        with pytest.raises(OSError, match="CERTIFICATE_VERIFY_FAILED"):
            Http(billing.url, tls=tls).ask("/healthz")
        failed = 'raftlock_gateway_reload_failed{files="access",worker="0"} 1'
        wait_until(lambda: failed in billing.ask("/metrics")[1])
        assert billing.acquire("x")[0] == 401

        issuer.replace(access, RULES)
        wait_until(lambda: billing.acquire("x")[0] == 200)
        (line,) = running.events("access_read_again")
        assert (line["logger"], line["worker"], "node" in line) == ("raftlock.gateway", 0, False)


def test_a_later_refusal_is_logged_until_the_key_is_replaced(guarded, secure, tmp_path, log):
    (variables, tls), cluster = secure, guarded.cluster
    issuer.replace(tmp_path / "key", KEYS["retired"])
    with gateway(log, cluster.endpoints, **variables) as running:
        billing = running.ready(tls=tls, bearer=KEYS["billing"])

        issuer.replace(cluster.folder / "access.toml", RULES.replace(', "retired"]', "]"))
        wait_until(lambda: any("may =" in e["why"] for e in running.events("shard_unreachable")))
        wait_until(lambda: billing.status("/readyz") == 503)
        issuer.replace(tmp_path / "key", KEYS["gateway"])

        wait_until(lambda: billing.status("/readyz") == 200)
        billing.hold("after-the-refusal")
        wait_until(lambda: len(events(log_of(cluster, 1), "access_read_again")) == 2)
        speakers = {line["logger"] for line in events(log_of(cluster, 1), "access_read_again")}
        assert speakers == {"raftlock.node", "raftlock.gateway"}
