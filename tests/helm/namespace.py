"""A namespace at the restricted pod security level, with one release named raftlock."""

import json
import re
from base64 import b64decode

import yaml

from deploy.engine import ROOT
from tests.helm.control_plane import CHART

MANUAL = (ROOT / "docs/kubernetes.md").read_text()
GROUPS = {
    "statefulsets": "apis/apps/v1",
    "deployments": "apis/apps/v1",
    "jobs": "apis/batch/v1",
    "cronjobs": "apis/batch/v1",
    "endpointslices": "apis/discovery.k8s.io/v1",
    "networkpolicies": "apis/networking.k8s.io/v1",
    "poddisruptionbudgets": "apis/policy/v1",
    "prometheusrules": "apis/monitoring.coreos.com/v1",
    "servicemonitors": "apis/monitoring.coreos.com/v1",
}


def example(name):
    """Return the manual's YAML block that begins with the comment `# name`."""
    (block,) = re.findall(rf"^```yaml\n# {re.escape(name)}\n(.*?)^```", MANUAL, re.M | re.S)
    return yaml.safe_load(block)


class Namespace:
    def __init__(self, control_plane, name):
        self.name = name
        self.api = control_plane.api
        self._run = control_plane.run
        labels = {
            f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")
        }
        body = {"metadata": {"name": name, "labels": labels}}
        self.api.post("/api/v1/namespaces", json=body).raise_for_status()

    def path(self, kind, name=""):
        return f"/{GROUPS.get(kind, 'api/v1')}/namespaces/{self.name}/{kind}/{name}".rstrip("/")

    def get(self, kind, name):
        return self.api.get(self.path(kind, name)).raise_for_status().json()

    def all(self, kind):
        return {item["metadata"]["name"]: item for item in self.get(kind, "")["items"]}

    def node_pods(self):
        return self.pods_of("node")

    def pods_of(self, component):
        found = self.get("pods", f"?labelSelector=app.kubernetes.io/component={component}")
        return {pod["metadata"]["name"]: pod for pod in found["items"]}

    def create(self, kind, body):
        return self.api.post(self.path(kind), json=body).raise_for_status().json()

    def secret(self, name):
        data = self.get("secrets", name)["data"]
        return {key: b64decode(value).decode() for key, value in data.items()}

    def kubectl(self, *arguments, text=None):
        return self._run("kubectl", f"--namespace={self.name}", *arguments, text=text)

    def helm(self, verb, *options, **values):
        """Run `helm VERB raftlock CHART` with these values."""
        values = {"image": {"repository": "registry.example.com/raftlock"}} | values
        return self._run(
            "helm", verb, "raftlock", CHART, f"--namespace={self.name}", "--values=-", *options,
            text=json.dumps(values, ensure_ascii=False),
        )  # fmt: skip

    def uninstall(self):
        self._run("helm", "uninstall", "raftlock", f"--namespace={self.name}")
