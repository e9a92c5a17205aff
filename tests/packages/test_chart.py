"""The packaged chart: its pod's command, environment and configuration, run by the installed wheel.

This needs no containers, so the pod's paths, host name and ports are mapped to this machine.
`make helm-test` runs them unchanged.
"""

import json
import re
import subprocess
import time

import yaml

from deploy.release import HELM
from tests.e2e.conftest import free_ports
from tests.packages.kit import CHART_ARCHIVE, VERSION, attempt, run, user_environment
from tests.pem import Signer

VALUES = "replicas=1,image.repository=example,tls.existingSecret=tls,access.existingSecret=access"
START_TIMEOUT_S = 60


def render(folder):
    """Return the pod template of the nodes, and the data of each ConfigMap."""
    text = run(HELM, "template", "locks", CHART_ARCHIVE, "--set", VALUES, cwd=folder)
    objects = [one for one in yaml.safe_load_all(text) if one]
    [pod] = [one["spec"]["template"] for one in objects if one["kind"] == "StatefulSet"]
    return pod, {
        one["metadata"]["name"]: one["data"] for one in objects if one["kind"] == "ConfigMap"
    }


def environment_of(container, config_maps):
    """Return the variables of the first pod, resolved as the kubelet would."""
    fields = {"metadata.name": "pod-1", "metadata.labels['apps.kubernetes.io/pod-index']": "1"}
    variables = {}
    for source in container["envFrom"]:
        variables |= config_maps[source["configMapRef"]["name"]]
    for one in container["env"]:
        value = (
            one["value"] if "value" in one else fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
        )
        variables[one["name"]] = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], value)
    return variables


def localizer(container, root):
    """Return a function that maps the container's mounts to `root`, and its addresses to loopback."""
    ports = [one["containerPort"] for one in container["ports"]]
    free = dict(zip(ports, free_ports(len(ports)), strict=True))
    mounts = "|".join(re.escape(mount["mountPath"]) for mount in container["volumeMounts"])

    def localize(text):
        text = re.sub(r"[\w.-]+\.cluster\.local|0\.0\.0\.0", "127.0.0.1", text)
        text = re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda port: str(free[int(port[0])]), text)
        return re.sub(mounts, lambda path: f"{root}{path[0]}", text)

    return localize


def test_the_rendered_pod_grants_a_lock_over_tls(server, tmp_path):
    raftlock = server / "raftlock"
    pod, config_maps = render(tmp_path)
    [container] = pod["spec"]["containers"]
    localize = localizer(container, tmp_path)
    variables = {
        name: localize(value) for name, value in environment_of(container, config_maps).items()
    }
    key = json.loads(run(raftlock, "access", "key", "app", "--json", cwd=tmp_path))
    signer = Signer(tmp_path, "chart")
    certificate, private_key = signer.sign("node", "127.0.0.1")
    volumes = {
        "config": {"raftlock.toml": localize(pod["metadata"]["annotations"]["raftlock/config"])},
        "access": {"access.toml": f'[keys]\n{key["line"]}\n[[allow]]\nwho = ["app"]\nmay = ["lock"]\n'},
        "tls": {
            name: (tmp_path / path).read_text()
            for name, path in {"tls.crt": certificate, "tls.key": private_key, "ca.crt": signer.ca}.items()
        },
    }  # fmt: skip
    for mount in container["volumeMounts"]:
        folder = tmp_path / localize(mount["mountPath"])
        folder.mkdir(parents=True)
        for name, text in volumes.get(mount["name"], {}).items():
            (folder / name).write_text(text)

    # `helm template` renders no job that forms the cluster.
    data = tmp_path / variables["RAFTLOCK_DATA_DIR"]
    data.mkdir()
    (data / "new-cluster").touch()

    environment = user_environment(**variables)
    with subprocess.Popen([raftlock, *container["args"]], cwd=tmp_path, env=environment) as node:
        try:
            deadline = time.monotonic() + START_TIMEOUT_S
            while attempt(raftlock, "healthcheck", cwd=tmp_path, **variables).returncode:
                assert node.poll() is None
                assert time.monotonic() < deadline
            job = ("lock", "demo", "--", "printenv", "RAFTLOCK_TOKEN")
            token = run(raftlock, *job, cwd=tmp_path, RAFTLOCK_ACCESS_KEY=key["key"], **variables)
        finally:
            node.kill()

    assert int(token) > 0
    assert container["image"] == f"example:{VERSION}"
