"""Stands in for the scheduler, the kubelet and DNS: runs a namespace's pods as containers, and reports their status.

The real controllers create and delete the pods. Every pod gets a new address, and a hosts file that follows the
EndpointSlices serves as DNS. Probes run twice a second, without thresholds. A container that exits is not restarted.
"""

import contextlib
import itertools
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import httpx

from tests.helm import pod_files

RELAY = Path(__file__).with_name("relay.py")
POLL_S = 0.5
HOSTS_SIZE = 8192
PODS_MAX = 32


class Pod:
    """One pod's container."""

    def __init__(self, spec, container, address):
        self.spec = spec
        self.name = spec["metadata"]["name"]
        self.container = container
        self.address = address
        self.phase = "Pending"
        self.is_ready = False
        self.exit_code = None
        self.deleted = threading.Event()
        # The kubelet neither verifies the certificate nor keeps the connection.
        self._prober = httpx.Client(verify=False, trust_env=False, headers={"Connection": "close"})

    def passes(self, probe):
        (container,) = self.spec["spec"]["containers"]
        get, timeout_s = container[probe]["httpGet"], container[probe]["timeoutSeconds"]
        (port,) = (p["containerPort"] for p in container["ports"] if p["name"] == get["port"])
        url = f"{get['scheme'].lower()}://{self.address}:{port}{get['path']}"
        try:
            return self._prober.get(url, timeout=timeout_s).is_success
        except httpx.TransportError:
            return False


class Kubelet:
    def __init__(self, namespace, engine, image, folder):
        self.pods = {}
        """The latest pod of each name."""
        self.hosts = ""
        """The text of the pods' hosts file."""
        self._namespace = namespace
        self._engine = engine
        self._image = image
        self._folder = folder
        self._network = f"raftlock-helm-{os.getpid()}"
        self._subnet = f"10.213.{os.getpid() % 256}"
        self._numbers = itertools.count(2)
        self._by_uid = {}
        self._containers = []
        self._relays = []
        self._relay_hosts = []
        self._stopping = threading.Event()
        self._threads = ThreadPoolExecutor(PODS_MAX)
        self._tasks = []

    def start(self):
        (self._folder / "hosts").touch(0o644)
        # Unknown names fail inside the container, and no query leaves it.
        (self._folder / "resolv.conf").write_text("nameserver 127.0.0.1\n")
        self._engine.call("network", "create", f"--subnet={self._subnet}.0/24", self._network)
        node = {"metadata": {"name": "test"}}
        self._namespace.api.post("/api/v1/nodes", json=node).raise_for_status()
        self._tasks.append(self._threads.submit(self._watch))

    def stop(self):
        self._stopping.set()
        self._threads.shutdown()
        for relay in self._relays:
            relay.kill()
            relay.wait()
        self._engine.call("kill", *self._containers, check=False)
        self._engine.call("rm", "--force", "--volumes", *self._containers, check=False)
        self._engine.call("network", "rm", self._network, check=False)

    def check(self):
        """Raise what went wrong in a background thread."""
        for task in self._tasks:
            if task.done():
                task.result()

    def logs(self, pod):
        done = self._engine.call("logs", pod.container, check=False)
        return done.stdout + done.stderr

    def exec(self, name, *command, text=None):
        container = self.pods[name].container
        return self._engine.call("exec", "-i", container, *command, text=text or "", check=False)

    @contextlib.contextmanager
    def paused(self, *pods):
        containers = [pod.container for pod in pods]
        self._engine.call("pause", *containers)
        try:
            yield
        finally:
            self._engine.call("unpause", *containers)

    def expose(self, host, port, loopback_port):
        """Let pods reach a port of this machine's loopback as host:port."""
        container, address = self._allocate()
        socket = f"{port}.sock"
        command = [sys.executable, RELAY, socket, str(loopback_port)]
        self._relays.append(subprocess.Popen(command, cwd=self._folder))
        self._engine.call(
            "run", "--detach", f"--name={container}", f"--network={self._network}", f"--ip={address}", "--user=0",
            "--no-healthcheck", f"--volume={self._folder}:/host", "--entrypoint=python", self._image,
            "-c", RELAY.read_text(), str(port), f"/host/{socket}",
        )  # fmt: skip
        self._relay_hosts.append(f"{address} {host}")

    def _allocate(self):
        number = next(self._numbers)
        self._containers.append(f"{self._network}-{number}")
        return self._containers[-1], f"{self._subnet}.{number}"

    def _watch(self):
        while not self._stopping.wait(POLL_S / 2):
            for spec in self._namespace.all("pods").values():
                uid = spec["metadata"]["uid"]
                if uid not in self._by_uid:
                    pod = self._by_uid[uid] = Pod(spec, *self._allocate())
                    self.pods[pod.name] = pod
                    self._tasks.append(self._threads.submit(self._run, pod))
                if "deletionTimestamp" in spec["metadata"]:
                    self._by_uid[uid].deleted.set()
            self._write_hosts()

    def _write_hosts(self):
        lines = ["127.0.0.1 localhost", *self._relay_hosts]
        for endpoints in self._namespace.all("endpointslices").values():
            labels = endpoints["metadata"]["labels"]
            service = f"{labels['kubernetes.io/service-name']}.{self._namespace.name}.svc"
            for endpoint in endpoints["endpoints"] or ():
                if endpoint["conditions"]["ready"]:
                    pod = endpoint.get("hostname")
                    name = f"{pod}.{service}.cluster.local" if pod else service
                    lines.append(f"{endpoint['addresses'][0]} {name}")
        # In place and at a fixed size, because the containers have this very file mounted.
        with (self._folder / "hosts").open("r+b", buffering=0) as hosts:
            hosts.write("\n".join([*lines, "#"]).ljust(HOSTS_SIZE).encode())
        self.hosts = "\n".join(lines)

    def _run(self, pod):
        binding = {"metadata": {"name": pod.name}, "target": {"kind": "Node", "name": "test"}}
        self._namespace.create(f"pods/{pod.name}/binding", binding)
        self._start_container(pod)
        self._report(pod, "Running", False)
        (container,) = pod.spec["spec"]["containers"]
        waiting = self._engine.begin("wait", pod.container)
        try:
            while not pod.deleted.wait(POLL_S):
                if self._stopping.is_set():
                    return
                if pod.exit_code is not None:
                    continue
                if waiting.poll() is not None:
                    pod.exit_code = int(waiting.stdout.read())
                    self._report(pod, "Failed" if pod.exit_code else "Succeeded", False)
                elif "readinessProbe" in container:
                    self._update_volumes(pod, ("secret",))
                    self._report(pod, "Running", pod.passes("readinessProbe"))
            if pod.exit_code is None:
                grace_s = pod.spec["spec"]["terminationGracePeriodSeconds"]
                self._engine.call("stop", f"--time={grace_s}", pod.container)
                pod.exit_code = int(waiting.stdout.read())
            pod.is_ready = False
        finally:
            waiting.kill()
            waiting.communicate()
        path = self._namespace.path("pods", pod.name)
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod.spec["metadata"]["uid"]}}
        self._namespace.api.request("DELETE", path, json=options)

    def _start_container(self, pod):
        spec = pod.spec["spec"]
        (container,) = spec["containers"]
        user, limits = spec["securityContext"], container["securityContext"]
        variables = pod_files.environment(self._namespace, pod.spec)
        self._update_volumes(pod, ("secret", "configMap", "downwardAPI", "projected"))
        folders = {volume["name"]: self._volume_folder(pod, volume) for volume in spec["volumes"]}
        command = container.get("command", ())
        mounts = [
            f"--volume={folders[m['name']]}:{m['mountPath']}:{'ro' if m.get('readOnly') else 'rw'}"
            for m in container["volumeMounts"]
        ]
        self._engine.call(
            "run", "--detach", f"--name={pod.container}", f"--network={self._network}", f"--ip={pod.address}",
            f"--user={user['runAsUser']}:{user['runAsGroup']}", f"--group-add={user['fsGroup']}", "--no-healthcheck",
            f"--read-only={limits.get('readOnlyRootFilesystem', False)}".lower(), "--security-opt=no-new-privileges",
            *(f"--cap-drop={capability}" for capability in limits["capabilities"]["drop"]),
            *(f"--volume={self._folder / name}:/etc/{name}:ro" for name in ("hosts", "resolv.conf")), *mounts,
            # Podman would make /tmp writable, and the kubelet does not.
            "--tmpfs=/tmp:ro", "--tmpfs=/var/tmp:ro",
            *(f"--env={name}={value}" for name, value in variables.items()),
            *([f"--entrypoint={command[0]}"] if command else []), container["image"],
            *(pod_files.expand(argument, variables) for argument in (*command[1:], *container["args"])),
        )  # fmt: skip

    def _volume_folder(self, pod, volume):
        if "persistentVolumeClaim" not in volume:
            folder = self._folder / pod.container / volume["name"]
            folder.mkdir(parents=True, exist_ok=True)
            return folder
        name = volume["persistentVolumeClaim"]["claimName"]
        folder = (
            self._folder / self._namespace.get("persistentvolumeclaims", name)["metadata"]["uid"]
        )
        pod_files.provision(folder, pod.spec["spec"]["securityContext"]["fsGroup"])
        return folder

    def _update_volumes(self, pod, kinds):
        group = pod.spec["spec"]["securityContext"]["fsGroup"]
        for volume in pod.spec["spec"]["volumes"]:
            for kind in volume.keys() & kinds:
                try:
                    texts = pod_files.files(self._namespace, pod.spec, volume)
                except httpx.HTTPStatusError:
                    # A running pod keeps the files of a deleted Secret.
                    if pod.phase == "Pending":
                        raise
                    continue
                mode = volume[kind]["defaultMode"]
                pod_files.project(self._volume_folder(pod, volume), texts, mode, group)

    def _report(self, pod, phase, is_ready):
        if (phase, is_ready) == (pod.phase, pod.is_ready):
            return
        now = datetime.now(UTC).isoformat()
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "podIP": pod.address, "conditions": [ready]}
        self._namespace.api.patch(
            self._namespace.path("pods", f"{pod.name}/status"),
            json={"status": status},
            headers={"Content-Type": "application/merge-patch+json"},
        ).raise_for_status()
        pod.phase, pod.is_ready = phase, is_ready
