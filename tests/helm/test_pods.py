"""The life of one release, as docs/kubernetes.md tells it, with its pods in containers. The tests run in order."""

import os
import re
import socket
import ssl

import httpx
import pytest

from deploy.cluster import wait_for
from deploy.engine import NoEngine, working_engine
from raftlock_wire.shards import shard_of
from tests.e2e.moto_store import moto  # noqa: F401
from tests.helm.control_plane import Refused
from tests.helm.kubelet import Kubelet
from tests.helm.namespace import MANUAL, Namespace, example
from tests.tools import unavailable
from tests.verification.s3_store import KEYS, REGION

DOMAIN = "raftlock-nodes.locks.svc.cluster.local"
SERVICE = "raftlock.locks.svc"
NAME_ON = {shard_of(name, 2): name for name in map(str, range(20))}
STORE = {"region": REGION, "endpoint": "http://s3:9000", "credentialsSecret": "s3"}


class Release:
    def __init__(self, namespace, kubelet, values):
        self.namespace = namespace
        self.kubelet = kubelet
        self.values = values

    def upgrade(self, *options, **changes):
        self.values |= changes
        self.namespace.helm("upgrade", *options, **self.values)

    def pod(self, node_id):
        return self.kubelet.pods[f"raftlock-{node_id}"]

    def wait(self, condition, what):
        def checked():
            self.kubelet.check()
            return condition()

        wait_for(checked, what)

    def wait_for_pods(self, *node_ids, probe="readinessProbe"):
        def passes(node_id):
            pod = self.kubelet.pods.get(f"raftlock-{node_id}")
            is_running = pod and pod.phase == "Running" and not pod.deleted.is_set()
            return (
                is_running
                and f"{pod.address} {pod.name}." in self.kubelet.hosts
                and pod.passes(probe)
            )

        self.wait(lambda: all(map(passes, node_ids)), f"pods {node_ids} pass their {probe}")

    def run_to_end(self, prefix):
        """Wait for the pod whose name has this prefix, and return its output."""

        def ended():
            pods = list(self.kubelet.pods.values())
            return [p for p in pods if p.name.startswith(prefix) and p.exit_code is not None]

        self.wait(ended, f"{prefix} has ended")
        pod = ended()[0]
        assert pod.exit_code == 0, self.kubelet.logs(pod)
        return self.kubelet.logs(pod)

    def wait_for_jobs(self, *names):
        def has_ended(name):
            status = self.namespace.get("jobs", name)["status"]
            assert not status.get("failed"), f"{name} failed"
            return status.get("succeeded")

        self.wait(lambda: all(map(has_ended, names)), f"{names} have succeeded")

    @property
    def key(self):
        return self.namespace.secret("raftlock-admin-key")["key"]

    def admin(self, *words):
        """The manual's shell function."""
        command = ("raftlock", "--access-key-file", "/dev/stdin", *words)
        done = self.kubelet.exec("raftlock-1", *command, text=self.key)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def add(self, *node_ids):
        self.wait_for_pods(1, *node_ids, probe="livenessProbe")
        for node_id in node_ids:
            self.admin(
                "members", "add", f"raftlock-{node_id}.{DOMAIN}:7411", "--promote", "--reason=test"
            )

    def tls(self):
        ca = self.namespace.get("configmaps", "raftlock-ca")["data"]["ca.crt"]
        return ssl.create_default_context(cadata=ca)

    def request(self, node_id, path, body=None, *, port=7421, key=None):
        """Ask one pod, as a client of the Service would."""
        with httpx.Client(verify=self.tls(), trust_env=False, timeout=30) as client:
            return client.request(
                "POST" if body else "GET",
                f"https://{self.pod(node_id).address}:{port}{path}",
                json=body,
                headers={"Authorization": f"Bearer {key}"} if key else {},
                extensions={"sni_hostname": SERVICE},
            )

    def acquire(self, node_id, name, key):
        wish = {"resourceId": name, "clientId": "test", "ttl": 600}
        return self.request(node_id, "/api/v1/locks/acquire", wish, key=key)

    def status(self, node_id):
        return self.request(node_id, "/statusz").json()

    def certificate(self, node_id, port):
        with (
            socket.create_connection((self.pod(node_id).address, port)) as plain,
            self.tls().wrap_socket(plain, server_hostname=SERVICE) as secure,
        ):
            return ssl.DER_cert_to_PEM_cert(secure.getpeercert(binary_form=True))


@pytest.fixture(scope="module")
def release(control_plane, moto, tmp_path_factory):  # noqa: F811
    if os.geteuid():
        unavailable("giving volumes to the pods' group needs root")
    try:
        engine = working_engine()
    except NoEngine as error:
        unavailable(str(error))
    if not (image := os.environ.get("HELM_TEST_IMAGE")):
        unavailable("`make helm-test` builds the image and names it in HELM_TEST_IMAGE")
    repository, _, tag = image.rpartition(":")

    namespace = Namespace(control_plane, "locks")
    namespace.create("secrets", {"metadata": {"name": "s3"}, "stringData": KEYS})
    for bucket in ("audit", "backups"):
        moto.client().create_bucket(Bucket=bucket)
    access = example("tokens.yaml")["access"]
    access["file"] = access["file"].replace(":billing:", ":locks:")
    values = {
        "image": {"repository": repository, "tag": tag},
        "access": access,
        "etcd": {"enabled": True},
        "audit": {"store": "s3://audit/prod", **STORE},
        "backup": {"enabled": True, "store": "s3://backups/prod", **STORE},
        "drainSeconds": 1,
        "minReadySeconds": 0,
    }
    kubelet = Kubelet(namespace, engine, image, tmp_path_factory.mktemp("kubelet"))
    try:
        kubelet.start()
        kubelet.expose("kubernetes.default.svc", 443, control_plane.port)
        kubelet.expose("s3", 9000, httpx.URL(moto.endpoint).port)
        namespace.helm("install", **values)
        yield Release(namespace, kubelet, values)
    finally:
        kubelet.stop()


@pytest.fixture(autouse=True)
def logs_on_failure(request, release):
    failed_before = request.session.testsfailed
    yield
    if request.session.testsfailed > failed_before:
        for pod in list(release.kubelet.pods.values()):
            print(f"--- {pod.name}\n{release.kubelet.logs(pod)[-4000:]}")  # noqa: T201


def test_the_cluster_forms_at_the_install_and_grants_locks_only_with_a_key(release):
    release.wait_for_pods(1, 2, 3)
    release.wait_for_jobs("raftlock-bootstrap")
    assert release.admin("lock", "demo", "--", "echo", "locked") == "locked\n"
    assert release.kubelet.exec("raftlock-1", "raftlock", "status").returncode == 0
    assert release.acquire(2, "demo", key=None).status_code in (401, 403)
    assert (
        release.acquire(
            2, "demo", release.namespace.secret("raftlock-backup-key")["key"]
        ).status_code
        == 403
    )
    assert release.request(3, "/v3/kv/put", {"key": "a2V5"}, port=2379).is_client_error
    release.request(3, "/v3/kv/put", {"key": "a2V5"}, port=2379, key=release.key).raise_for_status()


def test_a_pod_takes_a_lock_with_its_service_account_token(release):
    pod = example("client.yaml")
    pod["spec"]["containers"][0]["image"] = "{repository}:{tag}".format(**release.values["image"])
    release.namespace.create("pods", pod)
    assert release.run_to_end("invoices") == "locked\n"
    for_the_api_server = release.namespace.kubectl("create", "token", "default").strip()
    assert release.acquire(1, "billing/x", for_the_api_server).status_code == 401


def test_the_backup_job_writes_to_the_store(release, moto):  # noqa: F811
    release.namespace.kubectl("create", "job", "backup-now", "--from=cronjob/raftlock-backup")
    release.run_to_end("backup-now")
    (found,) = moto.client().list_objects_v2(Bucket="backups")["Contents"]
    assert found["Key"].startswith("prod/raftlock-")


def test_rotated_secrets_are_reloaded_without_a_restart(release):
    pods, old_key = [release.pod(n) for n in (1, 2, 3)], release.key
    old_certificate = release.certificate(1, 7401)
    release.namespace.kubectl("delete", "secret", "raftlock-admin-key")
    release.upgrade(tls={"serial": 2})
    certificate = release.namespace.secret("raftlock-tls")["tls.crt"]
    assert certificate != old_certificate
    for n in (1, 2, 3):
        for port in (7401, 7421, 2379):
            release.wait(
                lambda n=n, port=port: release.certificate(n, port) == certificate, "reloaded"
            )
        release.wait(lambda n=n: release.acquire(n, f"new/{n}", release.key).is_success, "new key")
        assert release.acquire(n, "old", old_key).status_code == 401
    assert [release.pod(n) for n in (1, 2, 3)] == pods


def test_the_audit_log_reaches_its_store(moto):  # noqa: F811
    store = moto.client()
    # The shipper has the lowest priority, so on a busy machine it is the last to run.
    wait_for(lambda: store.list_objects_v2(Bucket="audit")["KeyCount"], "an object is shipped", 280)


def test_a_rolling_update_keeps_locks_while_every_pod_changes_its_address(release):
    token = release.acquire(1, "kept", release.key).json()["lockToken"]
    before = [release.pod(n) for n in (1, 2, 3)]
    release.upgrade("--wait", leaderPreference={"prefer": [2]}, audit={})
    release.wait_for_pods(1, 2, 3)
    assert [pod.exit_code for pod in before] == [0, 0, 0]
    assert not {pod.address for pod in before} & {release.pod(n).address for n in (1, 2, 3)}
    release.admin("check", "kept", f"--token={token}")
    release.wait(lambda: release.status(2)["role"] == "leader", "the preferred node leads")


def test_without_a_quorum_a_pod_is_live_but_not_ready_and_cannot_be_evicted(release):
    with release.kubelet.paused(release.pod(2), release.pod(3)):
        release.wait(lambda: not release.pod(1).is_ready, "pod 1 is not ready")
        assert release.pod(1).passes("startupProbe")
        assert release.pod(1).passes("livenessProbe")
        budget = lambda: release.namespace.get("poddisruptionbudgets", "raftlock")["status"]  # noqa: E731
        release.wait(lambda: budget()["currentHealthy"] < 2, "the budget is used up")
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": "raftlock-1"},
        }
        with pytest.raises(httpx.HTTPStatusError, match="429"):
            release.namespace.create("pods/raftlock-1/eviction", eviction)
    release.wait_for_pods(1, 2, 3)


def test_a_pod_with_a_new_volume_waits_until_it_is_added_again(release):
    cluster_id = release.status(1)["cluster_id"]
    release.admin("members", "remove", "3", "--reason=volume lost")
    release.namespace.kubectl("delete", "pvc", "data-raftlock-3", "--wait=false")
    release.namespace.kubectl("delete", "pod", "raftlock-3")
    release.wait_for_pods(3, probe="livenessProbe")
    assert release.status(3)["cluster_id"] is None
    release.add(3)
    release.wait_for_pods(3)
    assert release.status(3)["cluster_id"] == cluster_id


def test_scaling_up_and_down_restarts_no_pod(release):
    pods = [release.pod(n) for n in (1, 2, 3)]
    release.upgrade(replicas=5)
    release.add(4, 5)
    release.wait_for_pods(4, 5)
    release.wait(lambda: release.pod(5).is_ready, "pod 5 is reported as ready")
    with pytest.raises(Refused, match="still a member"):
        release.upgrade(replicas=3)
    for node_id in "54":
        release.admin("members", "remove", node_id, "--reason=shrink")
    release.namespace.kubectl(
        "wait", "--for=condition=Ready=false", "pod/raftlock-4", "pod/raftlock-5"
    )
    release.upgrade(replicas=3)
    release.wait(
        lambda: release.pod(4).exit_code == release.pod(5).exit_code == 0, "two pods ended"
    )
    assert [member["id"] for member in release.status(1)["members"]] == [1, 2, 3]
    assert [release.pod(n) for n in (1, 2, 3)] == pods


def test_a_restore_keeps_etcd_keys_and_raises_tokens(release, moto):  # noqa: F811
    namespace = release.namespace
    token = release.acquire(1, "last", release.key).json()["lockToken"]
    (backup,) = moto.client().list_objects_v2(Bucket="backups")["Contents"]
    namespace.uninstall()
    namespace.kubectl("wait", "--for=delete", "pod", "--selector=app.kubernetes.io/component=node")
    release.values |= {"persistence": {"name": "restored"}}
    restore = {"from": f"s3://backups/{backup['Key']}", "longestTtl": "10s"}
    namespace.helm("install", restore=restore, **release.values)
    release.wait_for_jobs("raftlock-restore")
    release.upgrade()
    release.add(2, 3)
    release.wait_for_pods(1, 2, 3)
    assert release.acquire(3, "last", release.key).json()["lockToken"] > token
    found = release.request(2, "/v3/kv/range", {"key": "a2V5"}, port=2379, key=release.key)
    assert found.json()["count"] == "1"
    assert "data-raftlock-1" in namespace.all("persistentvolumeclaims")


def newest_backup(store):
    keys = [found["Key"] for found in store.client().list_objects_v2(Bucket="backups")["Contents"]]
    return f"s3://backups/{max(keys)}"


def test_a_restore_into_two_shards_keeps_etcd_keys_and_raises_tokens(release, moto):  # noqa: F811
    namespace = release.namespace
    restore = {"from": newest_backup(moto), "longestTtl": "10s"}
    token = release.acquire(1, "latest", release.key).json()["lockToken"]
    namespace.uninstall()
    namespace.kubectl("wait", "--for=delete", "pod", "--selector=app.kubernetes.io/component=node")
    release.values |= {"shards": 2, "replicas": 1, "persistence": {"name": "sharded"}}
    namespace.helm("install", restore=restore, **release.values)
    release.wait_for_jobs("raftlock-restore", "raftlock-s1-restore")
    release.upgrade()
    release.wait_for_pods(1, "s1-1")

    for shard, other_shards_node in ((0, "s1-1"), (1, 1)):
        name = NAME_ON[shard]
        assert int(release.admin("lock", name, "--", "printenv", "RAFTLOCK_TOKEN")) > token
        assert release.acquire(other_shards_node, f"{{{name}}}/http", release.key).is_success
    found = release.request(1, "/v3/kv/range", {"key": "a2V5"}, port=2379, key=release.key)
    assert found.json()["count"] == "1"

    def behind(port):
        slices = namespace.all("endpointslices").values()
        return {
            endpoint["targetRef"]["name"]
            for one in slices
            if one["metadata"]["labels"]["kubernetes.io/service-name"] == "raftlock"
            and port in {entry["name"] for entry in one["ports"] or ()}
            for endpoint in one["endpoints"] or ()
        }

    release.wait(lambda: behind("https") == {"raftlock-1", "raftlock-s1-1"}, "both are listed")
    assert behind("etcd") == {"raftlock-1"}


def test_gateways_serve_both_shards_to_a_service_account_and_stop_cleanly(release):
    namespace, nodes = release.namespace, [release.pod(1), release.pod("s1-1")]
    release.upgrade("--wait", gateway={"enabled": True, "autoscaling": {"minReplicas": 1}})
    (name,) = namespace.pods_of("gateway")
    pod = release.kubelet.pods[name]
    token = namespace.kubectl("create", "token", "default", f"--audience={SERVICE}").strip()
    ca = namespace.get("configmaps", "raftlock-gateway-ca")["data"]["ca.crt"]

    def status(resource):
        wish = {"resourceId": resource, "clientId": "test", "ttl": 600}
        tls = ssl.create_default_context(cadata=ca)
        with httpx.Client(verify=tls, trust_env=False, timeout=30) as client:
            return client.post(
                f"https://{pod.address}:7420/api/v1/locks/acquire",
                json=wish,
                headers={"Authorization": f"Bearer {token}"},
                extensions={"sni_hostname": "raftlock-gateway.locks.svc"},
            ).status_code

    assert [status(f"billing/{{{NAME_ON[shard]}}}") for shard in (0, 1)] == [200, 200]
    assert status("payroll/x") == 403
    assert pod.passes("livenessProbe")

    release.upgrade(gateway={"enabled": False})
    release.wait(lambda: pod.exit_code is not None, "the gateway has ended")
    assert (pod.exit_code, [release.pod(1), release.pod("s1-1")]) == (0, nodes)


def test_one_shard_is_restored_while_the_other_keeps_its_locks(release, moto):  # noqa: F811
    namespace, survivor = release.namespace, release.pod(1)
    namespace.kubectl("create", "job", "backup-set", "--from=cronjob/raftlock-backup")
    release.wait_for_jobs("backup-set")
    kept, lost = (release.acquire(1, NAME_ON[n], release.key).json()["lockToken"] for n in (0, 1))
    namespace.kubectl("delete", "statefulset", "raftlock-s1", "--cascade=foreground")
    manual = example("restore-shard.yaml")
    release.values["persistence"] |= manual["persistence"]
    restore = manual["restore"] | {"from": newest_backup(moto)}
    namespace.helm("upgrade", restore=restore, **release.values)
    release.wait_for_jobs("raftlock-s1-restore")
    job = namespace.get("jobs", "raftlock-s1-restore")["spec"]["template"]["metadata"]["labels"]
    admitted = namespace.get("networkpolicies", "raftlock")["spec"]["ingress"][0]["from"][-1]
    assert admitted["podSelector"]["matchLabels"].items() <= job.items()
    release.upgrade()
    release.wait_for_pods("s1-1", probe="livenessProbe")
    release.wait(lambda: release.status("s1-1")["role"] == "leader", "the restored node leads")
    assert not release.pod("s1-1").passes("readinessProbe")

    address = f"raftlock-s1-1.{DOMAIN}:7401"
    release.admin("shards", "replace", "1", address, "--reason=volumes lost")
    release.admin("shorten-wait", "--shard=1", "--to=0", "--reason=test")
    release.wait_for_pods("s1-1")

    assert int(release.admin("lock", NAME_ON[1], "--", "printenv", "RAFTLOCK_TOKEN")) > lost
    release.admin("check", NAME_ON[0], f"--token={kept}")
    assert release.pod(1) is survivor


def test_pods_that_lost_all_volumes_wait_for_the_manuals_command(release):
    namespace, nodes = release.namespace, (1, "s1-1")
    selector = "--selector=app.kubernetes.io/component=node"
    namespace.kubectl("delete", "pvc", selector, "--wait=false")
    namespace.kubectl("delete", "pod", selector)
    release.wait_for_pods(*nodes, probe="livenessProbe")
    (command,) = re.findall(r"`kubectl exec raftlock-1 -- (touch .*?)`", MANUAL)
    for node in nodes:
        pod = release.pod(node)
        release.wait(lambda pod=pod: "not_bootstrapped" in release.kubelet.logs(pod), "it waits")
        assert release.kubelet.exec(pod.name, *command.split()).returncode == 0
    release.wait_for_pods(*nodes)
