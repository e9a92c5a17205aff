"""The tier of gateways on a real API server, without running its pods."""

import json

import pytest
import yaml
from cryptography import x509
from cryptography.exceptions import InvalidSignature

from deploy.cluster import wait_for
from tests.helm import pod_files
from tests.helm.control_plane import Refused
from tests.helm.namespace import example
from tests.helm.test_release import gateway_entries

NAME = "raftlock-gateway"
ON = {"enabled": True}


def certificate(namespace, secret, key):
    return x509.load_pem_x509_certificate(namespace.secret(secret)[key].encode())


def test_the_autoscaler_starts_restricted_pods_that_every_object_selects(namespace):
    namespace.helm("install", shards=2, **example("values.yaml"), **example("gateways.yaml"))
    wait_for(lambda: len(namespace.pods_of("gateway")) == 6, "the autoscaler's minimum exists")
    pods = namespace.pods_of("gateway")

    def selected(kind, labels):
        selector = ",".join(map("=".join, labels.items()))
        names = namespace.kubectl("get", kind, "-o=name", "-l", selector).split()
        return {name.partition("/")[2] for name in names}

    service, policy = (namespace.get(k, NAME)["spec"] for k in ("services", "networkpolicies"))
    budget = namespace.get("poddisruptionbudgets", NAME)["spec"]
    assert service["trafficDistribution"] == "PreferSameZone"
    assert selected("pods", service["selector"]) == set(pods)
    assert selected("pods", budget["selector"]["matchLabels"]) == set(pods)
    assert selected("pods", policy["podSelector"]["matchLabels"]) == set(pods)
    allowed = example("values.yaml")["networkPolicy"]
    assert policy["ingress"][0]["from"] == allowed["clients"] + allowed["monitoring"]

    peer_port, client_ports, _ = namespace.get("networkpolicies", "raftlock")["spec"]["ingress"]
    assert selected("pods", client_ports["from"][0]["podSelector"]["matchLabels"]) > set(pods)
    for peer in peer_port["from"]:
        assert selected("pods", peer["podSelector"]["matchLabels"]).isdisjoint(pods)

    monitor = namespace.get("servicemonitors", NAME)["spec"]
    assert selected("services", monitor["selector"]["matchLabels"]) == {NAME}
    job = monitor["endpoints"][0]["relabelings"][0]["replacement"]
    assert f'up{{job="{job}"}}' in yaml.safe_dump(namespace.get("prometheusrules", "raftlock"))


def test_a_gateway_has_nothing_that_makes_a_member(namespace):
    namespace.helm("install", gateway=ON, networkPolicy={"clients": []})
    pod = namespace.get("deployments", NAME)["spec"]["template"]
    mounted = [pod_files.files(namespace, pod, volume) for volume in pod["spec"]["volumes"]]
    own = certificate(namespace, f"{NAME}-tls", "tls.crt")

    private = [text for files in mounted for text in files.values() if "PRIVATE KEY" in text]
    assert private == [namespace.secret(f"{NAME}-tls")["tls.key"]]
    own.verify_directly_issued_by(certificate(namespace, f"{NAME}-ca", "tls.crt"))
    with pytest.raises((ValueError, InvalidSignature)):
        own.verify_directly_issued_by(certificate(namespace, "raftlock-tls", "ca.crt"))
    assert "ingress" not in namespace.get("networkpolicies", NAME)["spec"]


def test_switching_gateways_off_and_on_keeps_their_certificate_and_restarts_no_node(namespace):
    namespace.helm("install", gateway=ON)
    first = namespace.secret(f"{NAME}-tls")
    namespace.helm("upgrade")
    assert not namespace.all("deployments")
    namespace.helm("upgrade", gateway=ON)

    assert namespace.secret(f"{NAME}-tls") == first
    assert namespace.get("statefulsets", "raftlock")["metadata"]["generation"] == 1


def test_an_older_release_gets_gateways_only_after_every_node_is_upgraded(namespace):
    def is_refused(**values):
        with pytest.raises(Refused, match=r"may still run 0\.2\.0"):
            namespace.helm("upgrade", gateway=ON, **values)

    def updated():
        found = namespace.get("statefulsets", "raftlock")
        is_current = found["status"].get("observedGeneration") == found["metadata"]["generation"]
        return found["status"].get("updatedReplicas", 0) if is_current else None

    def label(version):
        words = ("statefulset/raftlock", f"app.kubernetes.io/version={version}", "--overwrite")
        namespace.kubectl("label", *words, "--field-manager=helm")

    namespace.helm("install")
    namespace.kubectl("annotate", "secret", "raftlock-access", "raftlock/allows-gateway-")
    by_hand = {"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": None}}}
    namespace.kubectl("patch", "statefulset", "raftlock", "--patch", json.dumps(by_hand))
    wait_for(lambda: updated() == 3, "the pods exist")
    image = {"repository": "registry.example.com/raftlock", "tag": "new"}
    is_refused(image=image)
    label("0.1.0")
    is_refused()

    namespace.helm("upgrade", "--force-conflicts", image=image)
    wait_for(lambda: updated() == 0, "the controller has seen the new image")
    is_refused(image=image)
    assert gateway_entries(namespace) == (None, [])

    namespace.kubectl("delete", "pod", "--selector=app.kubernetes.io/component=node")
    wait_for(lambda: updated() == 3, "the pods are replaced")
    namespace.helm("upgrade", gateway=ON, image=image)
    assert gateway_entries(namespace)[1] == [{"who": ["gateway"], "may": ["gateway"]}]


def test_gateways_render_without_a_cluster_from_existing_secrets(namespace):
    own = {"existingSecret": "mine"}
    gateway = ON | {"keySecret": "key"}
    with pytest.raises(Refused, match=r"your own Secret in gateway\.tls\.existingSecret"):
        namespace.helm("template", tls=own, access=own, gateway=gateway)
    gateway["tls"] = {"existingSecret": "public"}
    manifest = namespace.helm("template", tls=own, access=own, gateway=gateway)

    assert ("kind: Deployment" in manifest, "kind: Secret" in manifest) == (True, False)
