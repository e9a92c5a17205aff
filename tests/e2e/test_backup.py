"""The restore drill beside a live cluster, the manual's version of it, and backups in S3."""

import base64
import json
import os
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection

import pytest

from raftlock.admin.backup.format import decode
from raftlock.client import Client
from tests.docs.test_blocks import BIN, ROOT, blocks_of
from tests.e2e.conftest import Cluster, free_ports
from tests.e2e.moto_store import moto  # noqa: F401 - a fixture
from tests.e2e.s3 import new_bucket, s3, store  # noqa: F401 - fixtures
from tests.etcd.clusters import Raftlock, eventually

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("s3")]


@pytest.fixture(scope="module")
def live(tmp_path_factory):
    with Raftlock(tmp_path_factory.mktemp("live")) as cluster:
        eventually(lambda: "header" in etcd(cluster, "kv/put", key=b"ready"), "the key space")
        yield cluster
        assert "Traceback" not in cluster.log()


def raftlock(*arguments, code=0):
    """Run a command. Return its JSON, or its message if it is expected to fail."""
    command = [BIN / "raftlock", *map(str, arguments), "--json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == code, done.stderr
    return done.stderr if code else json.loads(done.stdout)


def backup(live, *arguments, code=0):
    return raftlock("backup", *arguments, "--endpoints", ",".join(live.native.endpoints), code=code)


def etcd(cluster, path, **request):
    body = json.dumps(request, default=lambda data: base64.b64encode(data).decode())
    with closing(HTTPConnection(cluster.endpoint(1), timeout=60)) as http:
        http.request("POST", f"/v3/{path}", body)
        return json.load(http.getresponse())


def keys_of(cluster, prefix):
    kvs = etcd(cluster, "kv/range", key=prefix + b"/", range_end=prefix + b"0").get("kvs", [])
    return {base64.b64decode(kv["key"]): base64.b64decode(kv["value"]) for kv in kvs}


@contextmanager
def under_load(live):
    """Take locks, and write a counter to two keys at once. Yield the tokens. Any failure raises."""
    tokens, stop = [], threading.Event()

    def work():
        with Client(live.native.endpoints, request_timeout=60) as client:
            while not stop.is_set():
                with client.lock("busy") as lock:
                    puts = [
                        {"request_put": {"key": key, "value": b"%d" % lock.token}}
                        for key in (b"pair/a", b"pair/z")
                    ]
                    assert "header" in etcd(live, "kv/txn", success=puts)
                tokens.append(lock.token)

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(work)
        try:
            eventually(lambda: tokens or running.done(), "the load")
            yield tokens
        finally:
            stop.set()
        running.result()


@contextmanager
def recovered(folder, source, *flags):
    """Recover a one-node cluster and run it. Yield it, with what `recover` printed."""
    folder.mkdir()
    new = Raftlock(folder)
    node = new.native
    node.ids = (1,)
    said = raftlock(
        "recover", "--from", source, "--data-dir", folder / "node-1",
        "--peer", node.peer(1), "--client", node.endpoint(1), *flags,
    )  # fmt: skip
    try:
        new.start(1)
        new.leader()
        new.wait_until_serving(1)
        yield new, said
    finally:
        node.stop_all()


@pytest.mark.slow
def test_the_restore_drill(live, tmp_path):
    file, old = tmp_path / "locks.backup", live.native
    # The large values put the two keys of the pair on different pages.
    etcd(live, "kv/put", key=b"pair/a", value=b"0")
    kept = {b"kept/%d" % n: os.urandom(200_000) for n in range(6)}
    for key, value in kept.items():
        etcd(live, "kv/put", key=key, value=value)
    lease = etcd(live, "lease/grant", TTL=300)["ID"]
    assert "header" in etcd(live, "kv/put", key=b"kept/leased", value=b"x", lease=lease)
    with Client(old.endpoints) as holder, under_load(live) as tokens:
        holder.change_setting("waiters_per_resource_max", 77, reason="drill")
        held = holder.acquire("order:1", ttl=600)
        term, acknowledged = old.status(live.leader()).term, tokens[-1]
        saved = backup(live, file)
        etcd(live, "kv/put", key=b"kept/too-late", value=b"x")
        eventually(lambda: tokens[-1] > saved["token"] + 20, "tokens after the backup")
        issued = tokens[-1]

        with (
            recovered(tmp_path / "new", file, "--longest-ttl", "10m") as (new, said),
            Client(new.native.endpoints) as client,
        ):
            settings, cluster_id = client.settings(), client.members().cluster_id
            keys, pair = keys_of(new, b"kept"), keys_of(new, b"pair")
            locks, readiness = client.list(), new.native.get(1, "/readyz")[0]
            left_s = client.shorten_recovery_wait(86_400, reason="this changes nothing")
            began = time.monotonic()
            client.shorten_recovery_wait(0.5, reason="drill")
            first = client.acquire("order:1", ttl=10, wait=60).token
            waited_s = time.monotonic() - began
        with (
            recovered(tmp_path / "again", file, "--accept-overlap") as (again, _),
            Client(again.native.endpoints) as client,
        ):
            second = client.acquire("order:1", ttl=10).token

        assert holder.check("order:1", held.token)
        assert settings == holder.settings()
        assert old.status(live.leader()).term == term
        held.release()

    assert (settings["waiters_per_resource_max"], keys, locks) == (77, kept, [])
    assert acknowledged <= int(pair[b"pair/a"]) == int(pair[b"pair/z"]) <= saved["token"]
    assert saved["token"] < issued < tokens[-1] < first < second
    assert (saved["longest_ttl_s"], said["refuses_for_s"], readiness) == (600, 600, 503)
    assert 400 < left_s <= 600
    assert waited_s >= 0.5
    assert cluster_id == said["cluster_id"] != saved["cluster_id"]
    assert raftlock("backup", "--verify", file) == saved
    assert "exists already" in backup(live, file, code=1)


@pytest.mark.smoke
def test_the_drill_of_the_manual(live, tmp_path):
    page = (ROOT / "docs/backups.md").read_text().partition("## The restore drill")[2]
    for port, free in zip((7501, 7511, 7521), free_ports(3), strict=True):
        page = page.replace(f"127.0.0.1:{port}", f"127.0.0.1:{free}")
    steps = [block.text for block in blocks_of("", page) if block.language == "bash"]
    with Client(live.native.endpoints) as client:
        client.change_setting("sessions_max", 4_321, reason="drill")
    script = "trap 'kill $(jobs -p) 2> /dev/null || true' EXIT\n" + "".join(steps)
    environment = {"PATH": f"{BIN}:{os.environ['PATH']}", "RAFTLOCK_ENDPOINTS": live.native.endpoint(1)}  # fmt: skip

    done = subprocess.run(
        ["bash", "-euo", "pipefail", "-c", script],
        cwd=tmp_path, env=environment, capture_output=True, text=True, check=False, timeout=120,
    )  # fmt: skip

    assert done.returncode == 0, done.stderr
    assert "not granting locks yet" in done.stdout
    assert ("4321" in done.stdout, done.stdout.splitlines()[-1]) == (True, "the drill passed")


def test_a_backup_on_stdout(live):
    def run(stdout, endpoint=None, timeout="1m"):
        flags = ("--endpoints", endpoint or live.native.endpoint(1), "--timeout", timeout)
        return subprocess.run(
            [BIN / "raftlock", "backup", "-", *flags],
            stdout=stdout, stderr=subprocess.PIPE, check=False, timeout=120,
        )  # fmt: skip

    (controller, terminal), (reader, unread) = os.openpty(), os.pipe()
    os.close(reader)
    with socket.socket() as dead:
        dead.bind(("127.0.0.1", 0))
        unreachable = run(subprocess.PIPE, f"127.0.0.1:{dead.getsockname()[1]}", "100ms")
    saved, shown, broken = run(subprocess.PIPE), run(terminal), run(unread)
    for descriptor in (controller, terminal, unread):
        os.close(descriptor)

    assert (saved.returncode, decode(saved.stdout).cluster_id in saved.stderr.decode()) == (0, True)
    assert (shown.returncode, b"redirect stdout" in shown.stderr) == (2, True)
    assert (broken.returncode, b"stdout: Broken pipe" in broken.stderr) == (1, True)
    assert (unreachable.returncode, unreachable.stdout) == (69, b"")


def test_only_the_permission_backup_allows_one(tmp_path):
    keys = {name: raftlock("access", "key", name) for name in ("admin", "cron")}
    (access := tmp_path / "access.toml").write_text(
        "[keys]\n" + "".join(f"{key['line']}\n" for key in keys.values())
        + '[[allow]]\nwho = ["admin"]\nmay = ["lock", "read", "force", "members"]\n'
        + '[[allow]]\nwho = ["cron"]\nmay = ["backup"]\n'
    )  # fmt: skip
    node = Cluster(tmp_path)
    node.ids, node.environment[1] = (1,), {"RAFTLOCK_ACCESS": str(access)}

    def attempt(name, code):
        (tmp_path / name).write_text(keys[name]["key"])
        flags = ("--endpoints", node.endpoint(1), "--access-key-file", tmp_path / name)
        return raftlock("backup", f"{tmp_path}/backups/", *flags, "--timeout", "1m", code=code)

    try:
        node.start_all()
        refused, saved = attempt("admin", 1), attempt("cron", 0)
    finally:
        node.stop_all()

    assert "does not allow this client to take a backup" in refused
    assert [str(path) for path in (tmp_path / "backups").iterdir()] == [saved["location"]]


@pytest.mark.slow
@pytest.mark.parametrize("store", ["real"], indirect=True)
def test_a_backup_in_s3(live, store, tmp_path):  # noqa: F811
    """The bucket is versioned, where this store accepts a create-only put over an object."""
    bucket, client = new_bucket(store), store.client()
    client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    flags = ("--s3-endpoint", store.endpoint, "--s3-region", "us-east-1")
    etcd(live, "kv/put", key=b"s3/key", value=b"value")

    url = backup(live, f"s3://{bucket}/night ly/", *flags)["location"]
    refused = backup(live, url, *flags, code=1)
    (version,) = client.list_object_versions(Bucket=bucket)["Versions"]
    data = client.get_object(Bucket=bucket, Key=version["Key"])["Body"].read()
    client.put_object(Bucket=bucket, Key="cut", Body=data[:-1])
    with recovered(tmp_path / "new", url, *flags) as (new, _):
        keys = keys_of(new, b"s3")

    assert version["Key"].startswith("night ly/raftlock-")
    assert ("exists already" in refused, keys) == (True, {b"s3/key": b"value"})
    assert "truncated" in raftlock("backup", "--verify", f"s3://{bucket}/cut", *flags, code=1)
    assert "does not exist" in raftlock("backup", "--verify", f"s3://{bucket}/no", *flags, code=1)
