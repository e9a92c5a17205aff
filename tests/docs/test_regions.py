"""Both layouts of docs/regions.md, from the page's own commands, with its hosts on loopback."""

import contextlib
import os
import re
import subprocess
import time
import tomllib

import pytest

from bench.commands.regions import TIMEOUTS
from raftlock.client import Client
from tests.docs.test_blocks import BIN, ROOT, blocks_of
from tests.e2e.conftest import adjacent_free_ports
from tests.e2e.processes import start
from tests.e2e.test_init import sourced

pytestmark = pytest.mark.e2e
REGIONAL, GLOBAL = (
    block.text
    for block in blocks_of("regions.md", (ROOT / "docs/regions.md").read_text())
    if block.language == "sh"
)


@contextlib.contextmanager
def deployed(script, folder, *, hosts):
    """Run a block with `hosts` hosts in each list, and start the nodes. Yield them by their folders."""

    def on_loopback(_):
        port = adjacent_free_ports(24)
        return "--nodes " + ",".join(f"127.0.0.1:{port + n}" for n in range(hosts))

    environment = {**os.environ, "PATH": f"{BIN}:{os.environ['PATH']}"}
    script = re.sub(r"--nodes \S+", on_loopback, script)
    subprocess.run(
        ["sh", "-euc", script], cwd=folder, env=environment, check=True, stdout=subprocess.DEVNULL
    )
    nodes = {}
    try:
        for config in folder.glob("*/*/raftlock.toml"):
            with config.with_name("log").open("wb") as log:
                words = ["server", "--config", str(config), "--segment-size=4194304"]
                nodes[config.parent.name, config.parent.parent.name] = start(
                    words, log=log, environment=os.environ
                )
        yield nodes
    finally:
        for node in nodes.values():
            node.kill()
            node.wait()


def client_of(folder, monkeypatch):
    for name, value in sourced(folder / "admin" / "env.sh").items():
        monkeypatch.setenv(name, value)
    return Client.from_env()


def test_each_regions_set_has_its_own_names_and_outlives_the_other(tmp_path, monkeypatch):
    with (
        deployed(REGIONAL, tmp_path, hosts=1) as nodes,
        client_of(tmp_path / "eu", monkeypatch) as eu,
        client_of(tmp_path / "eu", monkeypatch) as visitor,
        client_of(tmp_path / "us", monkeypatch) as us,
    ):
        in_eu, in_us = (client.acquire("order:17", ttl=300) for client in (eu, us))

        assert (in_eu.held, in_us.held, len(nodes)) == (True, True, 4)
        assert visitor.acquire("order:17", wait=0) is None

        us.close()
        for (_, region), node in nodes.items():
            if region == "us":
                node.kill()
        in_eu.release()

        assert visitor.acquire("order:17", ttl=300).token > in_eu.token


def test_a_global_cluster_prefers_one_region_and_outlives_it(tmp_path, monkeypatch):
    with (
        deployed(GLOBAL, tmp_path, hosts=3) as nodes,
        client_of(tmp_path / "global", monkeypatch) as holder,
        client_of(tmp_path / "global", monkeypatch) as rival,
    ):
        held = holder.acquire("order:17", ttl=300)
        # After an election that a busy machine causes, the next transfer waits a minute.
        until = time.monotonic() + 240
        while '"serving"' not in (tmp_path / "global/node1/log").read_text():
            assert time.monotonic() < until
            time.sleep(0.1)
        nodes["node1", "global"].kill()

        assert rival.acquire("order:17", wait=0) is None
        assert holder.check("order:17", held.token)

    config = tomllib.loads((tmp_path / "global/node2/raftlock.toml").read_text())
    assert config.items() >= TIMEOUTS.items(), "the benchmark measures the page's timeouts"
