"""The real scheduler, on machines that exist only as Node objects."""

import contextlib
import json

POOL = "raftlock-test/pool"
VOLUME_PLUGINS = ("VolumeBinding", "VolumeZone", "VolumeRestrictions", "NodeVolumeLimits")
"""Disabled, because nothing provisions the claims."""


def add_machines(api, pool, zones):
    """Create a machine in each of these zones, and return the values that put a release on them, and nothing else."""
    for number, zone in enumerate(zones):
        name = f"{pool}-{zone}-{number}"
        labels = {POOL: pool, "kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
        room = {"cpu": "16", "memory": "64Gi", "pods": "110"}
        node = {"metadata": {"name": name, "labels": labels}, "status": {"allocatable": room}}
        api.post("/api/v1/nodes", json=node).raise_for_status()
    # The API server taints a new machine as not ready, which keeps the other tests' pods off it.
    return {"nodeSelector": {POOL: pool}, "tolerations": [{"operator": "Exists"}]}


@contextlib.contextmanager
def running(control_plane, folder):
    plugins = {"multiPoint": {"disabled": [{"name": name} for name in VOLUME_PLUGINS]}}
    config = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "clientConnection": {"kubeconfig": control_plane.environment["KUBECONFIG"]},
        "leaderElection": {"leaderElect": False},
        "profiles": [{"plugins": plugins}],
    }
    (folder / "scheduler.json").write_text(json.dumps(config))
    process = control_plane.start_program(
        "kube-scheduler", f"--config={folder / 'scheduler.json'}", "--secure-port=0"
    )
    try:
        yield
    finally:
        process.kill()
        process.wait()
