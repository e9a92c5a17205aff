"""Runs each test of programs/concurrency_test.go."""

import re
import subprocess

import pytest

from tests.etcd.clients.installed import (
    ENVIRONMENT,
    PROGRAMS,
    TIMEOUT_S,
    VENV,
    output_of,
    require,
    running,
)

pytestmark = pytest.mark.e2e

SOURCE = PROGRAMS / "concurrency_test.go"
FAILOVER = "TestHoldersAndWaitersSurviveTheLeader"
NAMES = re.findall(r"^func (Test\w+)", SOURCE.read_text(), re.MULTILINE)


@pytest.fixture(scope="session")
def go():
    return require(VENV / "go/go", "go")


@pytest.fixture
def client(go):
    source = go.parent / "debian/usr/share/gocode/src/go.etcd.io/etcd/api/version/version.go"
    [version] = re.findall(r'^\s*Version\s*= "(.+)"', source.read_text(), re.MULTILINE)
    return f"Go client/v3/concurrency {version}"


@pytest.fixture(scope="session")
def program(go, tmp_path_factory):
    built = tmp_path_factory.mktemp("go") / "concurrency.test"
    output_of(go, "test", "-c", "-vet=off", "-o", built, SOURCE)
    return built


def start(program, name, cluster):
    return running(
        *(program, "-test.v", f"-test.run=^{name}$", "-test.timeout=120s"),
        env=ENVIRONMENT | {"ETCD_ENDPOINTS": ",".join(cluster.endpoints)},
        stdin=subprocess.PIPE,
    )


@pytest.mark.parametrize("name", [name for name in NAMES if name != FAILOVER])
def test_go_concurrency_test_passes(program, name, cluster):
    with start(program, name, cluster) as process:
        output, _ = process.communicate(timeout=TIMEOUT_S)
    assert f"--- PASS: {name}" in output


def test_holders_and_waiters_survive_the_leader(program, own_cluster):
    with start(program, FAILOVER, own_cluster) as process:
        assert "kill the leader\n" in process.stdout
        leader = own_cluster.leader()
        own_cluster.kill(leader)
        own_cluster.leader(other_than=leader)
        output, _ = process.communicate("done\n", timeout=TIMEOUT_S)
    assert f"--- PASS: {FAILOVER}" in output
