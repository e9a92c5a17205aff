"""Runs the tests of real etcd clients against raftlock, etcd or both, and prints a table of the results."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.etcd.clusters import EtcdApiCluster, Raftlock, RealEtcd

SERVERS = {"etcd": RealEtcd, "raftlock": Raftlock}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--against",
        action="append",
        choices=SERVERS,
        help="the server that etcd's clients talk to; may be repeated (default: raftlock)",
    )


def servers(config: pytest.Config) -> list[str]:
    return config.getoption("against") or ["raftlock"]


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    metafunc.parametrize("server", servers(metafunc.config), scope="session")


@pytest.fixture(scope="session")
def cluster(server: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdApiCluster]:
    """Three nodes that tests share, and therefore must not kill."""
    with SERVERS[server](tmp_path_factory.mktemp(server)) as started:
        yield started
        assert "Traceback" not in started.log()


@pytest.fixture
def own_cluster(server: str, tmp_path: Path) -> Iterator[EtcdApiCluster]:
    """Three nodes that the test may kill."""
    (folder := tmp_path / server).mkdir()
    with SERVERS[server](folder) as started:
        yield started
        assert "Traceback" not in started.log()


@pytest.fixture(autouse=True)
def table_cell(server: str, client: str, record_property) -> None:
    """Each module has a `client` fixture: the client's name and version, for the table."""
    record_property("server", server)
    record_property("client", client)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the table. A test that runs a whole suite records that suite's `outcomes`."""
    cells: dict[str, dict[str, Counter[str]]] = defaultdict(lambda: defaultdict(Counter))
    observations = []
    for outcome in ("passed", "failed", "error"):
        for report in terminalreporter.getreports(outcome):
            found = dict(getattr(report, "user_properties", ()))
            if "client" not in found:
                continue
            cell = cells[found["client"]][found["server"]]
            cell.update(found.get("outcomes", {}))
            # A suite can also fail as a whole, with every single test passed.
            if "outcomes" not in found or (outcome != "passed" and not cell["failed"]):
                cell["passed" if outcome == "passed" else "failed"] += 1
            if "observed" in found:
                observations.append(f"{found['client']} on {found['server']}: {found['observed']}")
    if not cells:
        return
    columns = servers(terminalreporter.config)
    rows = [["client", *columns], ["---"] * (1 + len(columns))]
    for client, row in sorted(cells.items()):
        counts = (sorted(row[server].items()) for server in columns)
        rows.append([client, *(", ".join(f"{n} {word}" for word, n in cell) for cell in counts)])
    terminalreporter.section("etcd's clients")
    for line in [*(f"| {' | '.join(row)} |" for row in rows), "", *sorted(observations)]:
        terminalreporter.line(line)
