"""Files with audit or lock data are as private as segments, whatever the umask allows."""

import os
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftlock.cli.main import main
from tests.e2e.node import server_command
from tests.e2e.test_audit import wait_for
from tests.unit.admin.test_replay import data as history
from tests.unit.audit.ship_kit import FEW, node

__all__ = ["history"]


@pytest.fixture(autouse=True)
def usual_umask() -> Iterator[None]:
    """One that lets everybody read."""
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """A data directory with three days of segments."""
    return node(tmp_path / "data" / "audit", FEW).path.parent


def audit(*arguments: object) -> None:
    """Run `raftlock audit …`, which must succeed."""
    done = CliRunner().invoke(main, ["audit", *map(str, arguments)])
    assert done.exit_code == 0, done.output


def ship(data: Path, store: Path, *flags: object) -> None:
    """Ship everything to a directory."""
    audit("ship", "--data", data, "--to", store.as_uri(), "--once", "--nice", 0, *flags)


def modes(*paths: Path) -> set[str]:
    """Return the modes as `ls -l` shows them."""
    return {stat.filemode(path.stat().st_mode) for path in paths}


def test_a_file_store_is_private(data: Path, tmp_path: Path) -> None:
    """So are the directories above it that the shipper had to create."""
    top = tmp_path / "new"

    ship(data, top / "store")

    assert modes(top, *top.rglob("*")) == {"drwx------", "-rw-------"}


@pytest.mark.parametrize(
    ("root", "below"),
    [(0o755, {"drwx------", "-rw-------"}), (0o2755, {"drwxr-s---", "-rw-r-----"})],
)
def test_only_a_setgid_store_is_shared_with_its_group(
    data: Path, tmp_path: Path, root: int, below: set[str]
) -> None:
    """That is how analysts under other accounts get to read it."""
    store = tmp_path / "store"
    store.mkdir()
    store.chmod(root)

    ship(data, store)

    assert modes(*store.rglob("*")) == below


@pytest.mark.parametrize("command", [("query", "--format", "csv", "--out"), ("report", "--html")])
def test_an_export_is_private_until_its_owner_shares_it(
    data: Path, tmp_path: Path, command: tuple[str, ...]
) -> None:
    """The next export keeps the mode, so a nightly report stays readable for its web server."""
    out = tmp_path / "out"
    (tmp_path / ".out.tmp").write_text("left by a killed export")
    audit(*command, out, "--data", data)
    first = modes(out)
    out.chmod(0o640)

    audit(*command, out, "--data", data)

    assert (first, modes(out)) == ({"-rw-------"}, {"-rw-r-----"})


def test_a_restored_table_is_private(history: Path, tmp_path: Path) -> None:
    """It lists every lock with its token."""
    out = tmp_path / "then"

    audit("restore", "--at", 200, "--data", history, "--out", out)

    assert modes(out, *out.iterdir()) == {"drwx------", "-rw-------"}


def test_the_metrics_file_stays_readable_for_node_exporter(data: Path, tmp_path: Path) -> None:
    """It holds only counts."""
    ship(data, tmp_path / "store", "--metrics", tmp_path / "ship.prom")

    assert modes(tmp_path / "ship.prom") == {"-rw-r--r--"}


@pytest.mark.e2e
def test_a_new_data_directory_is_private(tmp_path: Path) -> None:
    """With everything that a node creates in it."""
    folder = tmp_path / "node"
    with subprocess.Popen(server_command(folder), umask=0o022) as server:
        try:
            wait_for((folder / "audit").exists, "the node creates no audit directory")
        finally:
            server.kill()

    assert modes(folder, *folder.rglob("*")) == {"drwx------", "-rw-------"}
