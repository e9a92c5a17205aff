"""Commands run in shell loops and probes, so each imports only what it needs."""

import re
import subprocess
import sys

import pytest

import raftlock.client
from tests.unit.client.fake_node import FakeNode

FOR_NODES = {
    "raftlock.server",
    "raftlock.audit",
    "raftlock_wire.requests",
    "uvloop",
    "httptools",
    "pyarrow",
}
SLOW = {"pathlib", "shutil", "hashlib", "importlib.metadata", "click.shell_completion"}
OTHER_CLIENTS = {f"raftlock.client.{name}" for name in ("sync", "threads", "observe", "records")}
NEVER = FOR_NODES | SLOW | OTHER_CLIENTS


@pytest.fixture
def node():
    running = FakeNode()
    yield running
    running.close()


def imported(*arguments):
    """Return the modules that Python loads, in order, besides those that it starts with."""

    def modules(*words):
        done = subprocess.run([sys.executable, "-v", *words], capture_output=True, text=True, check=False)  # fmt: skip
        return re.findall(r"^import '([\w.]+)'", done.stderr, re.MULTILINE)

    at_start = set(modules("-c", ""))
    return [name for name in modules(*arguments) if name not in at_start]


@pytest.mark.parametrize(
    ("words", "needs", "does_not_need"),
    [
        ("lock x -- true", "raftlock.cli.supervise.job", {"raftlock.client.values"}),
        ("get x", "raftlock.client.async_client", {"raftlock.cli.supervise", "ctypes"}),
        ("status", "raftlock.client.net.connection", {"raftlock.cli.supervise"}),
        ("healthcheck", "raftlock.client.net.connection", {"raftlock.cli.supervise"}),
    ],
)
def test_a_command_loads_only_what_it_needs(node, words, needs, does_not_need):
    flags = ["--endpoints", node.endpoint, "--timeout", "500ms"]
    loaded = set(imported("-m", "raftlock.cli.main", *flags, *words.split()))

    assert (needs in loaded, loaded & (NEVER | does_not_need)) == (True, set())


@pytest.mark.parametrize(
    ("words", "does_not_need"),
    [("--help", {"raftlock.cli.commands"}), ("lock --help", set())],
)
def test_arguments_are_read_without_the_client(words, does_not_need):
    """`raftlock lock` relies on it to start its supervisor early."""
    loaded = set(imported("-m", "raftlock.cli.main", *words.split()))
    heavy = FOR_NODES | {"asyncio", "ssl", "raftlock.client"} | does_not_need

    assert ("click" in loaded, loaded & heavy) == (True, set())


@pytest.mark.parametrize(
    ("module", "does_not_need"),
    [
        ("raftlock.cli.supervise.supervisor", NEVER | {"click", "asyncio", "raftlock.client"}),
        ("raftlock.cli.commands.nodes.server", {"raftlock.client", "pyarrow"}),
    ],
)
def test_a_process_without_a_client_does_not_load_one(module, does_not_need):
    loaded = set(imported("-c", f"import {module}"))

    assert (module in loaded, loaded & does_not_need) == (True, set())


def test_a_node_loads_nothing_that_only_its_gateway_needs():
    loaded = set(imported("-c", "import raftlock.cli.commands.nodes.server, raftlock.server.main"))
    of_gateways = {name for name in loaded if name.startswith("raftlock.gateways.")}

    assert of_gateways == {"raftlock.gateways.order"}
    assert loaded & {"httptools", "jinja2", "prometheus_client", "ngh2", "google.protobuf"} == set()


def test_a_worker_loads_no_unused_feature():
    """Every node starts one, and connections wait while it restarts."""
    program = "import raftlock.server.gateway.worker, raftlock.gateways.http.server"
    loaded = set(imported("-c", program))
    libraries = {
        "jwt",
        "cryptography",
        "jinja2",
        "prometheus_client",
        "ngh2",
        "click",
        "lupa",
    }
    packages = {f"raftlock.{name}" for name in ("gateways.etcd", "locks", "raft", "audit")}

    assert ("httptools" in loaded, loaded & (libraries | packages)) == (True, set())


def test_every_name_of_the_client_package_is_found():
    names = raftlock.client.__all__

    assert [getattr(raftlock.client, name).__name__ for name in names] == names
    assert set(names) <= set(dir(raftlock.client))
    assert not hasattr(raftlock.client, "Locks")
