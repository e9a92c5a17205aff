"""Runs a suite of tests for each client library, in a process of its own.

etcd3gw and tooz ship their suites in their wheels. The other suites are in programs/.
"""

import json
import subprocess
from collections import Counter
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

import pytest

from tests.etcd.clients.installed import (
    ENVIRONMENT,
    PROGRAMS,
    TIMEOUT_S,
    python_program,
    python_version_of,
    require,
    running,
)

pytestmark = pytest.mark.e2e

NPM_ETCD3 = "etcd3"


class Suite(NamedTuple):
    distribution: str
    tests: str
    passed: int
    """Checked exactly, because a suite that cannot reach its server may skip itself."""
    left_out: tuple[str, ...] = ()


# xdist gives its first worker the first two, so the two long suites are first and third.
SUITES = (
    Suite(
        "tooz",
        "tooz.tests.test_coordination",
        passed=63,
        left_out=(
            "test_connection_error_bad_host",  # Connects to port 1 of this machine.
            "TestHook",  # Uses no server.
        ),
    ),
    Suite("aetcd", str(PROGRAMS / "aetcd_checks.py"), passed=5),
    Suite(
        "etcd3gw",
        "etcd3gw.tests.test_etcd3gw",
        passed=22,
        left_out=("test_watch_unicode",),  # Talks to a mock.
    ),
    Suite("etcd-client-py", str(PROGRAMS / "etcd_client_checks.py"), passed=5),
    Suite(NPM_ETCD3, str(PROGRAMS / "etcd3.test.js"), passed=6),
)


@pytest.fixture(params=SUITES, ids=lambda suite: suite.distribution)
def suite(request):
    return request.param


@pytest.fixture
def client(suite):
    if suite.distribution == NPM_ETCD3:
        manifest = require(PROGRAMS / "node_modules/etcd3/package.json", "setup-etcd-clients")
        return f"etcd3 (npm) {json.loads(manifest.read_text())['version']}"
    return f"{suite.distribution} {python_version_of(suite.distribution)}"


def command_of(suite: Suite, report: Path) -> list[str | Path]:
    if suite.distribution == NPM_ETCD3:
        return [
            "node", "--test", "--test-force-exit", "--test-timeout=60000",
            "--test-reporter=spec", "--test-reporter-destination=stdout",
            "--test-reporter=junit", f"--test-reporter-destination={report}", suite.tests,
        ]  # fmt: skip
    return [
        python_program("pytest"), "--quiet", "--config-file=/dev/null", f"--rootdir={report.parent}",
        "--noconftest", "--import-mode=importlib", f"--junit-xml={report}",
        "--asyncio-mode=auto", "--override-ini=asyncio_default_fixture_loop_scope=function",
        "-k", " and ".join(f"not {name}" for name in suite.left_out), "--pyargs", suite.tests,
    ]  # fmt: skip


def outcome_of(case: ElementTree.Element) -> str:
    tags = {child.tag for child in case}
    if tags & {"failure", "error"}:
        return "failed"
    return "skipped" if "skipped" in tags else "passed"


def test_the_suite_passes(suite, cluster, tmp_path, record_property):
    # Through a follower, so that requests are forwarded and watches see replicated state.
    leader = cluster.leader()
    endpoint = cluster.endpoint(next(node for node in cluster.ids if node != leader))
    environment = ENVIRONMENT | {
        "ETCD_ENDPOINT": endpoint,
        "TOOZ_TEST_URL": f"etcd3+http://{endpoint}",
        "TOOZ_TEST_HTTP_URL": f"http://{endpoint}",
        "TOOZ_TEST_ETCD_PORT": endpoint.partition(":")[2],
    }
    report = tmp_path / "report.xml"
    command = command_of(suite, report)
    with running(*command, env=environment, cwd=tmp_path, stderr=subprocess.STDOUT) as process:
        output, _ = process.communicate(timeout=TIMEOUT_S)
    assert report.exists(), output
    outcomes = Counter(map(outcome_of, ElementTree.parse(report).iter("testcase")))
    record_property("outcomes", dict(outcomes))
    assert process.returncode == 0, output
    assert outcomes["passed"] == suite.passed, output
