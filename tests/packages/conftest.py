"""The installed server, from which every other package takes its lock."""

import json
import subprocess

import pytest

from tests.e2e.test_dev import base_port, lines_until
from tests.packages.kit import WHEEL, install, user_environment


@pytest.fixture(scope="session")
def server(tmp_path_factory):
    """The bin/ of a venv that has the wheel with the server extra."""
    return install(f"{WHEEL}[server]", tmp_path_factory.mktemp("server"))


@pytest.fixture(scope="session")
def node(server, tmp_path_factory):
    """The addresses of a node that the installed `raftlock dev` runs."""
    with subprocess.Popen(
        [server / "raftlock", "dev", "--nodes", "1", "--base-port", str(base_port()), "--json"],
        cwd=tmp_path_factory.mktemp("node"),
        env=user_environment(),
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield json.loads(lines_until(process, r'\{"event": "cluster ready')[-1])
        finally:
            process.terminate()
            process.communicate()


@pytest.fixture
def endpoints(node):
    """The variables that point a client at the node."""
    return {"RAFTLOCK_ENDPOINTS": node["endpoints"][0], "RAFTLOCK_HTTP_ENDPOINTS": node["http"][0]}
