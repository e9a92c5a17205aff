"""`raftlock dev`: what a person sees of a cluster on this machine, and how it ends when it cannot begin."""

import asyncio
import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from redis import Redis

from raftlock.cli.commands.cluster.dev.layout import PORTS_PER_SHARD
from raftlock.client.async_client import fetch_status
from tests.e2e.conftest import PORTS, free_ports
from tests.pem import Signer

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("dev")]


def base_port(shards: int = 1) -> int:
    """Return a port from which a layout of one-node shards finds free ports, all of them this process's own."""
    offsets = range(0, shards * PORTS_PER_SHARD, 10)
    while True:
        (port,) = free_ports(1)
        if port % PORTS.step >= PORTS.step - offsets[-1]:
            continue
        with contextlib.suppress(OSError), contextlib.ExitStack() as taken:
            for offset in offsets:
                taken.enter_context(socket.create_server(("127.0.0.1", port + offset)))
            return port


@contextlib.contextmanager
def dev(data: Path, port: int, *flags: str) -> Iterator[subprocess.Popen[str]]:
    """Run a cluster of one node, and end it whatever happens."""
    process = subprocess.Popen(
        [
            *(sys.executable, "-m", "raftlock.cli.main", "dev", "--nodes", "1"),
            *("--data", str(data), "--base-port", str(port), *flags),
        ],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    try:
        yield process
    finally:
        process.kill()
        process.communicate()


def lines_until(process: subprocess.Popen[str], pattern: str) -> list[str]:
    """Read lines up to the one that begins so. Fail if the process ends before."""
    assert process.stdout is not None
    found: list[str] = []
    for line in process.stdout:
        found.append(line.rstrip())
        if re.match(pattern, line):
            return found
    raise AssertionError(f"no line begins with {pattern!r}: {found}")


@pytest.mark.smoke
def test_a_killed_node_comes_back_and_sigterm_ends_all(tmp_path: Path) -> None:
    """It says where the cluster is, that the node that leads was killed and is back, and that it stopped; the exit code is 0."""
    port = base_port()
    with dev(tmp_path, port, "--json") as process:
        *_, leads, last = lines_until(process, r'\{"event": "cluster ready')
        ready = json.loads(last)
        leader = re.search(r"node 1 leads term \d+ \(pid (\d+)\)", leads)
        assert leader is not None
        os.kill(int(leader[1]), signal.SIGKILL)
        seen = lines_until(process, r'\{"event": "node 1 back')
        process.send_signal(signal.SIGTERM)
        lines_until(process, r'\{"event": "stopped')
        code = process.wait(timeout=60)

    assert (ready["endpoints"], code) == ([f"127.0.0.1:{port}"], 0)
    assert ready["http"] == [f"http://127.0.0.1:{port + 20}"]
    assert any("node 1 lost (signal SIGKILL)" in line for line in seen)


def test_a_set_has_formed_when_it_is_ready_and_a_killed_shard_comes_back(tmp_path: Path) -> None:
    port = base_port(shards=3)  # the Redis port follows the last shard's
    with dev(tmp_path, port, "--shards", "2", "--etcd", "--redis", "--json") as process:
        *_, leads, last = lines_until(process, r'\{"event": "cluster ready')
        ready = json.loads(last)
        statuses = [asyncio.run(fetch_status(one, timeout=60)) for one in ready["endpoints"]]
        with Redis("127.0.0.1", port + 80) as redis:
            acquired = [redis.set(name, "me", nx=True, ex=600) for name in "abcdefgh"]
        os.kill(statuses[1].pid, signal.SIGKILL)
        lines_until(process, r'\{"event": "shard 1 node 1 back')
        process.send_signal(signal.SIGTERM)
        code = process.wait(timeout=60)

    assert ready["shards"] == [[f"127.0.0.1:{port}"], [f"127.0.0.1:{port + 40}"]]
    assert (ready["etcd"], code) == ([f"127.0.0.1:{port + 30}"], 0)
    assert (ready["redis"], acquired) == ([f"127.0.0.1:{port + 80}"], [True] * 8)
    assert [status.shard for status in statuses] == [0, 1]
    assert statuses[0].set_id == statuses[1].set_id != ""
    assert "shard 1 node 1 leads" in leads


def test_closed_terminal_stops_all_nodes_cleanly(tmp_path: Path) -> None:
    """SIGHUP is as Ctrl-C: the node closes its log, and is not killed."""
    with dev(tmp_path, base_port()) as process:
        lines_until(process, "cluster ready")
        process.send_signal(signal.SIGHUP)
        lines_until(process, "stopped")
        code = process.wait(timeout=60)

    assert (code, '"event": "stopped"' in (tmp_path / "node-1.log").read_text()) == (0, True)


def test_dev_exits_with_141_when_its_output_pipe_is_closed(tmp_path: Path) -> None:
    """Whoever read its output went away: 141, and not a cluster that runs on without the node."""
    with dev(tmp_path, base_port()) as process:
        leads, *_ = lines_until(process, "cluster ready")
        leader = re.search(r"pid (\d+)", leads)
        assert leader is not None
        assert process.stdout is not None
        process.stdout.close()
        os.kill(int(leader[1]), signal.SIGKILL)
        code = process.wait(timeout=60)

    assert code == 141


def test_a_node_that_cannot_start_ends_it_with_the_reason(tmp_path: Path) -> None:
    """No node is started again and again in vain: the first one's own words are said, and the exit code is 1."""
    (tmp_path / "node-1").write_text("not a directory")
    with dev(tmp_path, base_port()) as process:
        out, err = process.communicate(timeout=120)

    assert (process.returncode, out) == (1, "")
    assert err.startswith("raftlock: node 1 failed to start (exit code 1): data_dir ")


def test_a_port_in_use_ends_it_before_anything_is_made(tmp_path: Path) -> None:
    """Another cluster's ports are not called ours: the port is named, and no node was started."""
    port = base_port()
    with socket.create_server(("127.0.0.1", port)), dev(tmp_path, port) as process:
        out, err = process.communicate(timeout=120)

    assert (process.returncode, out) == (1, "")
    assert err.startswith(f"raftlock: 127.0.0.1:{port} is in use")
    assert list(tmp_path.glob("node-*")) == []


def test_tls_flags_after_the_command_reach_the_nodes(tmp_path: Path) -> None:
    """Otherwise `dev` would speak TLS to nodes that speak none, and the cluster would never be ready."""
    signer = Signer(tmp_path, "members")
    cert, key = signer.sign("node", "127.0.0.1")
    flags = ("--tls-ca", signer.ca, "--tls-cert", cert, "--tls-key", key)
    port = base_port()

    with dev(tmp_path / "data", port, *flags) as process:
        lines = lines_until(process, "cluster ready")
        assert f"http: https://127.0.0.1:{port + 20}" in lines
        assert f"web page: https://127.0.0.1:{port + 20}/" in lines
