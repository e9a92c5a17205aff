"""Installs and upgrades on a real API server, without running the pods."""

import hashlib
import json
import re
import shutil
import subprocess
import time
import tomllib
from datetime import UTC, datetime

import pytest
import yaml
from cryptography import x509

from deploy.cluster import wait_for
from deploy.engine import ROOT
from tests.helm import pod_files
from tests.helm.control_plane import CHART, Refused
from tests.helm.namespace import MANUAL, example
from tests.tools import unavailable

KEPT = ("raftlock-ca", "raftlock-tls", "raftlock-admin-key", "raftlock-gateway-key")


def secrets(namespace):
    return {name: namespace.secret(name) for name in KEPT}


def pod_template(namespace):
    return namespace.get("statefulsets", "raftlock")["spec"]["template"]


def test_secrets_survive_upgrades_scaling_and_a_reinstall(namespace):
    spread = example("values.yaml")["spread"]
    namespace.helm("install", spread=spread)
    first, template = secrets(namespace), pod_template(namespace)
    namespace.helm("upgrade", spread=spread, replicas=5)
    assert secrets(namespace) == first
    assert pod_template(namespace) == template
    namespace.uninstall()
    namespace.helm("install")
    assert secrets(namespace) == first


def gateway_entries(namespace):
    """Return the hash of the key named `gateway`, and the rules with that permission."""
    access = tomllib.loads(namespace.secret("raftlock-access")["access.toml"])
    return access["keys"].get("gateway"), [r for r in access["allow"] if "gateway" in r["may"]]


def test_the_gateway_has_a_key_of_its_own_that_can_be_replaced(namespace):
    keys = set()
    for command in ("install", "upgrade"):
        namespace.helm(command)
        keys.add(key := namespace.secret("raftlock-gateway-key")["key"])
        assert gateway_entries(namespace) == (
            f"sha256:{hashlib.sha256(key.encode()).hexdigest()}",
            [{"who": ["gateway"], "may": ["gateway"]}],
        )
        namespace.kubectl("delete", "secret", "raftlock-gateway-key")
    assert len(keys) == 2


def test_an_upgrade_without_gateways_does_not_introduce_their_permission(namespace):
    """Pods of 0.2.0, whose chart wrote no such annotation, could not load the file."""
    namespace.helm("install")
    namespace.kubectl("annotate", "secret", "raftlock-access", "raftlock/allows-gateway-")
    namespace.helm("upgrade")
    assert gateway_entries(namespace) == (None, [])


def test_a_client_named_gateway_keeps_its_key_and_gains_no_permission(namespace):
    digest = f"sha256:{'1' * 64}"
    namespace.helm("install", access={"file": f"[keys]\ngateway = '{digest}'"})
    assert gateway_entries(namespace) == (digest, [])


def test_the_first_install_can_create_its_namespace(control_plane):
    options = ("--namespace=new", "--create-namespace", "--set=image.repository=raftlock")
    control_plane.run("helm", "install", "locks", CHART, *options)
    found = control_plane.api.get("/api/v1/namespaces/new/secrets/locks-raftlock-admin-key")
    assert found.json()["data"]["key"]


def test_new_names_get_a_certificate_from_the_same_ca(namespace):
    namespace.helm("install")
    before = namespace.secret("raftlock-tls")
    namespace.helm("upgrade", tls={"extraNames": ["locks.example.com", "192.0.2.1"]})
    after = namespace.secret("raftlock-tls")
    assert after["ca.crt"] == before["ca.crt"]
    certificate = x509.load_pem_x509_certificate(after["tls.crt"].encode())
    certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(before["ca.crt"].encode()))
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert "locks.example.com" in names.get_values_for_type(x509.DNSName)
    assert "192.0.2.1" in map(str, names.get_values_for_type(x509.IPAddress))


def test_upgrades_that_would_break_the_cluster_are_refused(namespace):
    namespace.helm("install")
    with pytest.raises(Refused, match="The members know each other under"):
        namespace.helm("upgrade", fullnameOverride="other")
    with pytest.raises(Refused, match="would stop this cluster"):
        namespace.helm("upgrade", **example("restore.yaml"))
    namespace.kubectl("delete", "secret", "raftlock-ca")
    with pytest.raises(Refused, match="raftlock-ca is missing"):
        namespace.helm("upgrade")


def test_only_the_first_install_forms_a_cluster(namespace):
    own = {"existingSecret": "mine"}
    assert "kind: Job" not in namespace.helm("template", tls=own, access=own)
    assert "new-cluster" not in namespace.helm("install")
    assert "raftlock-bootstrap" in namespace.all("jobs")
    wait_for(lambda: namespace.all("persistentvolumeclaims"), "a claim exists")
    namespace.helm("upgrade")
    assert not namespace.all("jobs")
    namespace.uninstall()
    assert "touch /var/lib/raftlock/raftlock/new-cluster" in namespace.helm("install")
    assert not namespace.all("jobs")


@pytest.mark.parametrize(("minutes", "forms"), [(0, True), (61, False)])
def test_bootstrap_job_restored_by_a_rollback_forms_no_cluster(namespace, minutes, forms):
    manifest = json.loads(namespace.helm("install", "--dry-run=server", "--output=json"))[
        "manifest"
    ]
    (job,) = (one for one in yaml.safe_load_all(manifest) if one and one["kind"] == "Job")
    (script,) = job["spec"]["template"]["spec"]["containers"][0]["args"]
    now = int(time.time()) + minutes * 60
    programs = f"date() {{ echo {now}; }}; raftlock() {{ echo formed; }}; "
    said = subprocess.check_output(["sh", "-ec", programs + script], text=True)
    assert (said == "formed\n") == forms


def test_an_upgrade_stops_no_ready_pod_beside_an_unready_one(namespace):
    def report_ready(*node_ids):
        for n in (1, 2, 3):
            now = datetime.now(UTC).isoformat()
            conditions = [
                {"type": "Ready", "status": str(n in node_ids), "lastTransitionTime": now}
            ]
            patch = json.dumps({"status": {"phase": "Running", "conditions": conditions}})
            namespace.kubectl("patch", f"pod/raftlock-{n}", "--subresource=status", "-p", patch)

    def uids():
        return {name: pod["metadata"]["uid"] for name, pod in namespace.node_pods().items()}

    namespace.helm("install")
    wait_for(lambda: len(uids()) == 3, "the pods exist")
    first = uids()
    report_ready(2, 3)
    with pytest.raises(Refused, match="Pod raftlock-1 is not ready"):
        namespace.helm("upgrade", config={"log_level": "debug"})
    namespace.helm("upgrade", tls={"serial": 2})

    # The controller begins with the highest pod, so that one may be repaired by an upgrade.
    report_ready(1, 2)
    namespace.helm("upgrade", config={"log_level": "debug"}, minReadySeconds=3600)
    wait_for(lambda: uids().get("raftlock-3") not in (None, first["raftlock-3"]), "3 is replaced")
    report_ready(1, 2, 3)
    status = lambda: namespace.get("statefulsets", "raftlock")["status"]  # noqa: E731
    wait_for(lambda: status().get("readyReplicas") == 3, "the controller has seen it, and pauses")
    second = uids()
    assert second | {"raftlock-3": first["raftlock-3"]} == first

    report_ready(1, 3)
    (by_hand,) = re.findall(r"kubectl patch statefulset raftlock --patch '(.*)'", MANUAL)
    namespace.kubectl("patch", "statefulset", "raftlock", "--patch", by_hand)
    namespace.helm("upgrade", config={"log_level": "warning"})
    namespace.kubectl("delete", "pod", "raftlock-2", "--wait=false")
    wait_for(lambda: uids().get("raftlock-2") not in (None, second["raftlock-2"]), "2 is replaced")
    assert uids() | {"raftlock-2": second["raftlock-2"]} == second
    config = namespace.get("pods", "raftlock-2")["metadata"]["annotations"]["raftlock/config"]
    assert tomllib.loads(config)["log_level"] == "warning"


def test_a_restore_takes_no_old_volume_and_must_succeed_before_nodes_start(namespace):
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    namespace.create(
        "persistentvolumeclaims", {"metadata": {"name": "data-raftlock-2"}, "spec": claim}
    )
    with pytest.raises(Refused, match="the claim data-raftlock-2 exists"):
        namespace.helm("install", restore=example("restore.yaml")["restore"])
    namespace.helm("install", **example("restore.yaml"))
    assert namespace.get("statefulsets", "raftlock")["spec"]["replicas"] == 0
    with pytest.raises(Refused, match="The restore has not succeeded"):
        namespace.helm("upgrade", persistence={"name": "restored"})


def test_users_text_and_numbers_arrive_unchanged(namespace):
    text = 'a "b" $(POD_NAME) $$ {{ .Values }} \\ <é🔒>: #'
    rules = f"\ufeff[[allow]]\r\nwho = ['*']\r\nmay = ['read']\r\nlocks = ['{text}']\r\n"
    rules += "[[quota]]\r\nwho = ['*']\r\nlocks = 2000000\r\n"
    config = {"audit_size": 5 * 2**30, "audit_kms_key": text, "metrics": False}
    backup = {"enabled": True, "store": f"s3://bucket/{text}"}
    namespace.helm("install", access={"file": rules}, config=config, backup=backup)

    access = tomllib.loads(namespace.secret("raftlock-access")["access.toml"])
    assert access["allow"][0]["locks"] == [text]
    assert repr(access["quota"][0]["locks"]) == "2000000"
    key = namespace.secret("raftlock-backup-key")["key"]
    assert access["keys"]["backup"] == f"sha256:{hashlib.sha256(key.encode()).hexdigest()}"
    settings = tomllib.loads(pod_template(namespace)["metadata"]["annotations"]["raftlock/config"])
    assert json.dumps({name: settings[name] for name in config}) == json.dumps(config)
    job = namespace.get("cronjobs", "raftlock-backup")["spec"]["jobTemplate"]["spec"]
    destination = job["template"]["spec"]["containers"][0]["args"][1]
    assert pod_files.expand(destination, {"POD_NAME": "pod"}) == f"s3://bucket/{text}/"


def test_an_empty_list_of_clients_does_not_open_the_ports(namespace):
    namespace.helm("install", networkPolicy={"clients": []})
    for rule in namespace.get("networkpolicies", "raftlock")["spec"]["ingress"]:
        labels = [peer["podSelector"]["matchLabels"] for peer in rule["from"]]
        assert {one["app.kubernetes.io/instance"] for one in labels} == {"raftlock"}


def test_the_production_values_give_restricted_pods_and_all_alerts(namespace, tmp_path):
    namespace.helm("install", **example("values.yaml"))
    wait_for(lambda: len(namespace.node_pods()) == 3, "three pods are admitted, none of them ready")
    spread = namespace.get("pods", "raftlock-1")["spec"]["topologySpreadConstraints"]
    assert [constraint["whenUnsatisfiable"] for constraint in spread] == ["DoNotSchedule"] * 2

    monitor = namespace.get("servicemonitors", "raftlock")["spec"]
    selector = ",".join(map("=".join, monitor["selector"]["matchLabels"].items()))
    assert (
        namespace.kubectl("get", "services", "-o=name", "-l", selector)
        == "service/raftlock-nodes\n"
    )
    job = monitor["endpoints"][0]["relabelings"][0]["replacement"]

    spec = namespace.get("prometheusrules", "raftlock")["spec"]
    *shared, own = (rule for group in spec["groups"] for rule in group["rules"])
    source = yaml.safe_load((ROOT / "deploy/alerts.yml").read_text())
    originals = [rule for group in source["groups"] for rule in group["rules"]]
    assert [r["annotations"] for r in shared] == [r["annotations"] for r in originals]
    for rule in (*shared, own):
        jobs = re.findall(r'\{job=~?"(.*?)"', rule["expr"])
        assert rule["expr"].count("{") == len(jobs) > 0
        assert set("|".join(jobs).split("|")) <= {job, f"{job}-gateway"}
    if not shutil.which("promtool"):
        unavailable("promtool is not installed")
    (tmp_path / "rules.yml").write_text(yaml.safe_dump(spec))
    subprocess.run(["promtool", "check", "rules", tmp_path / "rules.yml"], check=True)
