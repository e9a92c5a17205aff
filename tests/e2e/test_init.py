"""The folders of `raftlock init`, copied elsewhere and started: a secure cluster that the administrator's key can repair."""

import contextlib
import os
import shlex
import shutil
import socket
import ssl
import subprocess
import time
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftlock.cli.main import main
from raftlock.client import Client, Refused, Unavailable
from raftlock.transport.tls import calling
from raftlock_wire.shards import shard_of
from tests.e2e.conftest import adjacent_free_ports
from tests.e2e.processes import start


def raftlock(*words, env=None):
    result = CliRunner().invoke(main, [str(word) for word in words], env=env)
    assert result.exit_code == 0, result.output
    return result.output


def sourced(script):
    """Return the variables that a shell has after loading env.sh."""
    shown = subprocess.check_output(["bash", "-euc", '. "$1"; env -0', "bash", script], text=True)
    pairs = (line.split("=", 1) for line in shown.split("\0") if line.startswith("RAFTLOCK_"))
    return dict(pairs) | {"RAFTLOCK_TIMEOUT": "60s"}


def certificate_at(port, tls, name):
    with (
        socket.create_connection(("127.0.0.1", port), timeout=30) as plain,
        tls.wrap_socket(plain, server_hostname=name) as secure,
    ):
        return ssl.DER_cert_to_PEM_cert(secure.getpeercert(binary_form=True))


def serve(folder, logs):
    timing = ["--election-min-ms=1500", "--election-max-ms=2000", "--segment-size=4194304"]
    with (logs / f"{Path(folder).name}.log").open("ab") as log:
        words = ["server", "--config", f"{folder}/raftlock.toml", *timing]
        return start(words, log=log, environment=os.environ)


@pytest.mark.smoke
def test_copy_start_replace_and_renew(tmp_path):
    port = adjacent_free_ports(24)
    out, machines = tmp_path / "out", tmp_path / "the machines"
    hosts = f"127.0.0.1:{port}, localhost:{port + 1}, 127.0.0.1:{port + 2}"
    raftlock("init", "--nodes", hosts, "--out", out, "--mtls", "--extra-names", "*.locks.test")
    machines.mkdir()
    shutil.copytree(out / "admin", machines / "admin")
    admin = sourced(machines / "admin" / "env.sh")
    processes = {}

    def deploy(node_id):
        processes[node_id] = serve(shutil.move(out / f"node{node_id}", machines), tmp_path)

    with contextlib.ExitStack() as stack:
        stack.callback(lambda: [(p.kill(), p.wait()) for p in processes.values()])
        for node_id in (1, 2, 3):
            deploy(node_id)
        raftlock("init", "--add-client", "billing", "--out", out)
        billing = sourced(out / "client-billing" / "env.sh")
        endpoints = admin["RAFTLOCK_ENDPOINTS"]
        tls, as_billing = (
            calling(*(who[f"RAFTLOCK_TLS_{name}"] for name in ("CA", "CERT", "KEY")))
            for who in (admin, billing)
        )
        key = (out / "admin" / "admin.apikey").read_text()
        client = stack.enter_context(Client(endpoints, tls=tls, access_key=key, request_timeout=60))
        held = client.acquire("job", ttl=300)
        assert admin["RAFTLOCK_TLS_CA"] == str(machines / "admin" / "ca.pem")

        peer = f"127.0.0.1:{port + 12}"
        with Client(endpoints, tls=as_billing) as other, pytest.raises(Refused, match="FORBIDDEN"):
            other.identify_node(peer)
        without_certificate = calling(admin["RAFTLOCK_TLS_CA"])
        with (
            Client(
                endpoints, tls=without_certificate, access_key=key, request_timeout=0.3
            ) as other,
            pytest.raises(Unavailable),
        ):
            other.get("job")
        with pytest.raises(Refused, match=f"no answer from 127.0.0.1:{port + 3}"):
            client.identify_node(f"127.0.0.1:{port + 3}")

        processes[3].kill()
        processes[3].wait()
        shutil.rmtree(machines / "node3")
        assert f"members add {peer}" in raftlock("init", "--add", "3=127.0.0.1", "--out", out)
        deploy(3)
        raftlock("members", "remove", 3, "--reason", "disk", env=admin)
        added = raftlock("members", "add", peer, "--promote", "--reason", "disk", env=admin)
        assert added == "node 3 is a voter\n"

        raftlock("init", "--renew", "--out", out)
        shutil.copytree(out / "node1", machines / "node1", dirs_exist_ok=True)
        renewed = (out / "node1" / "node.pem").read_text()
        until = time.monotonic() + 60
        while certificate_at(port, tls, "lb.locks.test") != renewed:
            assert time.monotonic() < until
            time.sleep(0.2)
        assert client.get("job").token == held.token
        assert [process.poll() for process in processes.values()] == [None] * 3


def test_a_set_forms_grants_locks_on_both_shards_and_takes_a_new_node(tmp_path):
    port, out = adjacent_free_ports(25), tmp_path / "out"
    hosts = f"127.0.0.1:{port},localhost:{port + 1}"
    raftlock("init", "--nodes", hosts, "--shards", 2, "--mtls", "--out", out)
    admin = sourced(out / "admin" / "env.sh")
    tls = calling(*(admin[f"RAFTLOCK_TLS_{name}"] for name in ("CA", "CERT", "KEY")))
    key = (out / "admin" / "admin.apikey").read_text()
    names = {shard_of(name, 2): name for name in map(str, range(20))}
    processes = []

    with contextlib.ExitStack() as stack:
        stack.callback(lambda: [(p.kill(), p.wait()) for p in processes])
        processes.extend(serve(folder, tmp_path) for folder in out.glob("shard*"))
        client = Client(f"127.0.0.1:{port}", tls=tls, access_key=key, request_timeout=60)
        stack.enter_context(client)
        tokens = [client.acquire(names[shard], ttl=300).token for shard in (0, 1)]

        said = raftlock("init", "--add", f"127.0.0.1:{port + 4}", "--shard", 1, "--out", out)
        processes.append(serve(out / "shard1-node3", tmp_path))
        (step,) = (line for line in said.splitlines() if "members add" in line)
        assert "node 3 is a voter" in raftlock(*shlex.split(step)[1:], env=admin)

        assert [client.get(names[shard]).token for shard in (0, 1)] == tokens
        assert [process.poll() for process in processes] == [None] * 5


def test_a_set_that_lost_every_disk_does_not_form_again(tmp_path):
    port, out = adjacent_free_ports(22), tmp_path / "out"
    raftlock("init", "--nodes", f"127.0.0.1:{port}", "--shards", 2, "--out", out)
    folders = sorted(out.glob("shard*"))

    @contextlib.contextmanager
    def running():
        processes = [serve(folder, tmp_path) for folder in folders]
        try:
            yield
        finally:
            for process in processes:
                process.kill()
                process.wait()

    with running():
        raftlock("acquire", "job", "--ttl", "10m", env=sourced(out / "admin" / "env.sh"))
    logs = [tmp_path / f"{folder.name}.log" for folder in folders]
    for folder, log in zip(folders, logs, strict=True):
        shutil.rmtree(folder / "data")
        log.unlink()
    with running():
        until = time.monotonic() + 60
        while not all("not_bootstrapped" in log.read_text() for log in logs):
            assert time.monotonic() < until
            time.sleep(0.1)
