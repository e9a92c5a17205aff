"""One cluster and one driver for each language, the option for other drivers, and the table of results."""

import asyncio
import contextlib
import functools
import shlex
from collections import defaultdict

import pytest

from raftlock.client import Client
from tests.conformance import languages
from tests.conformance.driver import Driver
from tests.conformance.stage import LONG_S
from tests.e2e.conftest import Cluster

pytest.register_assert_rewrite("tests.conformance.scenarios")

OTHER = "driver"
"""The language of the driver that --driver names."""


def pytest_addoption(parser):
    parser.addoption("--driver", metavar="COMMAND", help="test this driver instead of our clients")


def pytest_generate_tests(metafunc):
    if "language" in metafunc.fixturenames:
        metafunc.parametrize(
            "language", [OTHER] if metafunc.config.option.driver else languages.NAMES
        )


def pytest_collection_modifyitems(config, items):
    if config.option.driver:
        items[:] = [item for item in items if "language" in item.fixturenames]


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    running = Cluster(tmp_path_factory.mktemp("cluster"))
    try:
        running.start_all()
        asyncio.run(running.leader())
        yield running
    finally:
        running.stop_all()


@pytest.fixture(scope="session")
def rival(cluster):
    with Client(cluster.endpoints, owner="rival", session_ttl=LONG_S, request_timeout=60) as client:
        yield client


@pytest.fixture(scope="session")
def driver_of(tmp_path_factory, pytestconfig):
    """Return a language's driver, which is built and started on first use."""
    with contextlib.ExitStack() as stack:

        @functools.cache
        def started(language: str) -> Driver:
            if language == OTHER:
                driver = Driver(shlex.split(pytestconfig.option.driver))
            else:
                driver = Driver(languages.build(language, tmp_path_factory.mktemp(language)))
            stack.callback(driver.stop)
            return driver

        yield started


def pytest_terminal_summary(terminalreporter):
    """Print the tests that have recorded a `cell` as a table, and the `note` of any other."""
    table, notes = defaultdict(dict), []
    reports = [
        r for o in ("passed", "failed", "skipped") for r in terminalreporter.stats.get(o, ())
    ]
    for report in sorted(reports, key=lambda report: getattr(report, "start", 0)):
        recorded = dict(getattr(report, "user_properties", ()))
        if "cell" in recorded:
            row, language, success = recorded["cell"]
            table[row][language] = success if report.passed else report.outcome.upper()
        notes += [recorded["note"]] if "note" in recorded else []
    columns = [n for n in (*languages.NAMES, OTHER) if any(n in row for row in table.values())]
    width = max(map(len, table), default=0)
    terminalreporter.section("conformance")
    for row, cells in {"": dict(zip(columns, columns, strict=True)), **table}.items():
        line = "".join(f"  {cells.get(column, '-'):10}" for column in columns)
        terminalreporter.line(f"{row:{width}}{line}".rstrip())
    for note in notes:
        terminalreporter.line(note)
