"""A release with several shards on a real API server and scheduler, without running the pods."""

import tomllib
from collections import Counter

import pytest
from cryptography import x509

from deploy.cluster import wait_for
from tests.helm import pod_files, scheduler
from tests.helm.control_plane import Refused
from tests.helm.namespace import Namespace, example

SETS = ("raftlock", "raftlock-s1", "raftlock-s2")
PODS = {f"{name}-{node_id}" for name in SETS for node_id in (1, 2, 3)}
OWN_SECRETS = {"tls": {"existingSecret": "mine"}, "access": {"existingSecret": "mine"}}
OWN_TERM = {"weight": 7, "podAffinityTerm": {"topologyKey": "rack", "labelSelector": {}}}
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
VALUES = {
    "shards": 3,
    "etcd": {"enabled": True},
    "monitoring": {"enabled": True},
    "networkPolicy": example("values.yaml")["networkPolicy"],
    "affinity": {"podAntiAffinity": {PREFERRED: [OWN_TERM]}},
    **example("outside.yaml"),
}


@pytest.fixture(scope="module")
def sharded(control_plane):
    namespace = Namespace(control_plane, "sharded")
    namespace.helm("install", **VALUES)
    wait_for(lambda: namespace.node_pods().keys() == PODS, "nine pods are admitted")
    return namespace


def selected(namespace, labels):
    pods = namespace.node_pods().items()
    return {name for name, pod in pods if labels.items() <= pod["metadata"]["labels"].items()}


def settings_of(namespace, pod):
    variables = pod_files.environment(namespace, pod)
    files = pod_files.files(namespace, pod, pod["spec"]["volumes"][1])
    return variables, tomllib.loads(files[variables["RAFTLOCK_CONFIG"].rpartition("/")[2]])


def test_every_pod_knows_its_shard_and_each_shard_prefers_one_leader(sharded):
    preferred = set()
    for name, pod in sharded.node_pods().items():
        variables, config = settings_of(sharded, pod)
        own = variables["RAFTLOCK_SHARD_PEERS"].split(";")[config["shard"]].split(",")
        assert variables["RAFTLOCK_PEERS"] == "1={},2={},3={}".format(*own)
        assert variables["RAFTLOCK_PEER_ADDRESS"] == own[int(variables["RAFTLOCK_NODE_ID"]) - 1]
        assert ("RAFTLOCK_ETCD_ADDRESS" in variables) == (config["shard"] == 0)
        assert pod["spec"]["affinity"]["podAntiAffinity"][PREFERRED][0] == OWN_TERM
        if config.get("leader_preference") == "prefer":
            preferred.add(name)
    assert preferred == {f"{name}-1" for name in SETS}


def test_budgets_and_services_select_their_shard_and_the_policy_admits_all(sharded):
    for shard, name in enumerate(SETS):
        own = {f"{name}-{node_id}" for node_id in (1, 2, 3)}
        budget = sharded.get("poddisruptionbudgets", name)["spec"]
        service = sharded.get("services", f"raftlock-s{shard}")
        assert selected(sharded, budget["selector"]["matchLabels"]) == own
        assert selected(sharded, service["spec"]["selector"]) == own
        assert (
            list(service["metadata"]["annotations"].values()).count(f"s{shard}.locks.example.com")
            == 1
        )
    policy = sharded.get("networkpolicies", "raftlock")["spec"]
    assert selected(sharded, policy["podSelector"]["matchLabels"]) == PODS
    for rule in policy["ingress"][:2]:
        assert selected(sharded, rule["from"][0]["podSelector"]["matchLabels"]) == PODS
    certificate = x509.load_pem_x509_certificate(sharded.secret("raftlock-tls")["tls.crt"].encode())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert "raftlock-s2.sharded.svc" in names.get_values_for_type(x509.DNSName)


def test_prometheus_gets_the_shard_and_expects_every_pod(sharded):
    (endpoint,) = sharded.get("servicemonitors", "raftlock")["spec"]["endpoints"]
    (source,) = endpoint["relabelings"][-1]["sourceLabels"]
    labels = sharded.get("pods", "raftlock-s2-1")["metadata"]["labels"]
    discovered = {
        f"__meta_kubernetes_pod_label_{k.replace('/', '_')}": v for k, v in labels.items()
    }
    assert (endpoint["relabelings"][-1]["targetLabel"], discovered[source]) == ("shard", "2")
    (missing,) = sharded.get("prometheusrules", "raftlock")["spec"]["groups"][-1]["rules"]
    assert missing["expr"].endswith(" < 9")


def test_the_install_forms_every_shard_and_the_policy_admits_its_job(sharded):
    pod = sharded.get("jobs", "raftlock-bootstrap")["spec"]["template"]
    (script,) = pod["spec"]["containers"][0]["args"]
    for name in SETS:
        assert sharded.get("configmaps", f"{name}-members")["data"]["RAFTLOCK_PEERS"] in script
    admitted = sharded.get("networkpolicies", "raftlock")["spec"]["ingress"][0]["from"][-1]
    assert admitted["podSelector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()


def test_a_running_shard_is_not_restored(sharded):
    with pytest.raises(Refused, match="kubectl delete statefulset raftlock-s1 "):
        sharded.helm("upgrade", **VALUES, **example("restore-shard.yaml"))


@pytest.mark.parametrize("shards", [1, 4])
def test_the_count_cannot_change_even_without_the_checks(sharded, shards):
    with pytest.raises(Refused, match=f"shards is {shards}, but this release has 3.*take a backup"):
        sharded.helm("upgrade", shards=shards)
    # As Argo CD does it.
    text = sharded.helm(
        "template", "--show-only=templates/statefulset.yaml", shards=shards, **OWN_SECRETS
    )
    with pytest.raises(Refused, match=r'StatefulSet.* "raftlock" is invalid'):
        sharded.kubectl("replace", "--dry-run=server", "--filename=-", text=text)


def test_the_volumes_of_an_uninstalled_release_keep_its_count(namespace):
    namespace.helm("install")
    with pytest.raises(Refused, match="shards is 2, but this release has 1"):
        namespace.helm("upgrade", shards=2)
    wait_for(lambda: namespace.all("persistentvolumeclaims"), "a claim exists")
    namespace.uninstall()
    for name in ("data", "other"):
        with pytest.raises(Refused, match=r"the claim data-raftlock-\d is from a release with 1"):
            namespace.helm("install", shards=2, persistence={"name": name})
    with pytest.raises(Refused, match="leaves out shard 0"):
        namespace.helm(
            "install", shards=2, **example("restore-shard.yaml") | {"persistence": {"name": "new"}}
        )


@pytest.mark.parametrize(
    ("zones", "shards", "mode"), [("abc", 3, "required"), ("aabbcc", 4, "preferred")]
)
def test_the_scheduler_separates_a_shards_nodes_and_the_leaders(
    control_plane, namespace, tmp_path, zones, shards, mode
):
    values = scheduler.add_machines(namespace.api, namespace.name, zones)

    def machines():
        pods = namespace.all("pods").items()
        return {name: pod["spec"]["nodeName"] for name, pod in pods if "nodeName" in pod["spec"]}

    with scheduler.running(control_plane, tmp_path):
        # A scheduler that already works sees the pods in the order of their creation, as in a real cluster.
        probe = example("client.yaml")
        probe["spec"] |= values
        wait_for(lambda: namespace.all("serviceaccounts"), "pods can be admitted")
        namespace.create("pods", probe)
        wait_for(machines, "the scheduler works")
        namespace.helm("install", shards=shards, spread={"zones": mode, "hosts": mode}, **values)
        wait_for(lambda: len(machines()) == 2 + 3 * shards, "the pods are scheduled")

    placed = {
        name: machine for name, machine in machines().items() if name in namespace.node_pods()
    }
    in_zone = Counter((name[:-2], machine.split("-")[-2]) for name, machine in placed.items())
    assert set(in_zone.values()) == {1}
    assert len({machine for name, machine in placed.items() if name.endswith("-1")}) == shards
