"""A real Kubernetes control plane on loopback, and helm and kubectl that can reach nothing else.

It has etcd, the API server and the controllers, but no kubelet. Only tests of placement start the scheduler.
"""

import json
import os
import secrets
import ssl
import subprocess
import sys
from pathlib import Path

import httpx
import trustme
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from deploy.cluster import free_ports, wait_for
from deploy.engine import ROOT

BIN = Path(sys.executable).parent
PROGRAMS = (
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubectl",
    "helm",
)
CHART = Path(os.environ.get("HELM_TEST_CHART") or ROOT / "deploy/helm/raftlock").resolve()
ISSUER = "https://kubernetes.default.svc.cluster.local"
CONTROLLERS = (
    "statefulset,job,endpointslice,disruption,serviceaccount,root-ca-cert-publisher,"
    "garbagecollector,pvc-protection,deployment,replicaset,horizontalpodautoscaling"
)


class Refused(Exception):
    """helm or kubectl failed."""


class ControlPlane:
    def __init__(self, folder):
        self._folder = folder
        self._processes = []
        self.port, self._etcd_port, self._etcd_peer_port = free_ports(3)
        self._url = f"https://127.0.0.1:{self.port}"
        token = secrets.token_hex()
        self._write_credentials(token)
        # Nothing is inherited: KUBECONFIG, HELM_KUBEAPISERVER and the like could name the developer's cluster.
        self.environment = {
            "PATH": f"{BIN}:{os.defpath}",
            "HOME": str(folder),
            "KUBECONFIG": str(folder / "kubeconfig"),
        }
        self.api = httpx.Client(
            base_url=self._url,
            verify=ssl.create_default_context(cafile=folder / "ca.pem"),
            headers={"Authorization": f"Bearer {token}"},
            trust_env=False,
            timeout=60,
        )

    def _write_credentials(self, token):
        ca = trustme.CA()
        ca.cert_pem.write_to_path(self._folder / "ca.pem")
        server = ca.issue_cert("127.0.0.1", "kubernetes.default.svc")
        server.private_key_and_cert_chain_pem.write_to_path(self._folder / "server.pem")
        (self._folder / "signer.pem").write_bytes(
            rsa.generate_private_key(65537, 2048).private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.TraditionalOpenSSL,
                serialization.NoEncryption(),
            )
        )
        (self._folder / "tokens.csv").write_text(f"{token},test,test,system:masters\n")
        cluster = {"server": self._url, "certificate-authority": "ca.pem"}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (self._folder / "kubeconfig").touch(0o600)
        (self._folder / "kubeconfig").write_text(json.dumps(config))

    def start(self):
        etcd = f"http://127.0.0.1:{self._etcd_port}"
        peer = f"http://127.0.0.1:{self._etcd_peer_port}"
        self.start_program(
            "etcd", "--unsafe-no-fsync", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}",
            f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}",
        )  # fmt: skip
        self.start_program(
            "kube-apiserver", f"--etcd-servers={etcd}", "--bind-address=127.0.0.1", f"--secure-port={self.port}",
            "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/16",
            "--tls-cert-file=server.pem", "--tls-private-key-file=server.pem",
            "--token-auth-file=tokens.csv", "--authorization-mode=RBAC", f"--service-account-issuer={ISSUER}",
            "--service-account-key-file=signer.pem", "--service-account-signing-key-file=signer.pem",
        )  # fmt: skip
        wait_for(self._is_ready, f"the API server is ready (logs: {self._folder})")
        self.start_program(
            "kube-controller-manager", "--kubeconfig=kubeconfig", "--secure-port=0", "--leader-elect=false",
            f"--controllers={CONTROLLERS}", "--root-ca-file=ca.pem",
        )  # fmt: skip
        self.run("kubectl", "apply", "--filename", Path(__file__).with_name("crds.yaml"))
        self.run("kubectl", "wait", "--for=condition=established", "--all", "crd")

    def start_program(self, program, *arguments):
        with (self._folder / f"{program}.log").open("w") as log:
            self._processes.append(
                subprocess.Popen(
                    [BIN / program, *arguments],
                    cwd=self._folder,
                    env=self.environment,
                    stdout=log,
                    stderr=log,
                )
            )
        return self._processes[-1]

    def _is_ready(self):
        try:
            return self.api.get("/readyz").is_success
        except httpx.TransportError:
            return False

    def stop(self):
        self.api.close()
        for process in reversed(self._processes):
            process.kill()
            process.wait()

    def run(self, program, *arguments, text=None):
        done = subprocess.run(
            [BIN / program, *arguments],
            input=text,
            env=self.environment,
            capture_output=True,
            text=True,
            check=False,
        )
        # The API server only warns of a StatefulSet or CronJob whose pods it would refuse.
        if done.returncode or "PodSecurity" in done.stderr:
            raise Refused(done.stderr + done.stdout)
        return done.stdout
