"""An answer that reaches back beyond the oldest record says where the records begin."""

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from raftlock.audit.segments.format import decode_header
from raftlock.cli.main import main
from tests.unit.audit.ship_kit import files_of_days, node

FILES = sorted(files_of_days().items())
FIRST = decode_header(FILES[-4][1], file="first")
TIME = datetime.fromtimestamp(FIRST.first_wall_us // 1_000_000, UTC)
BEGINS = f"the oldest available record is from {TIME:%Y-%m-%dT%H:%M:%S}.000Z (index {FIRST.first})"
COMMANDS = [
    ("history", "unknown"),
    ("audit", "query", "--limit", "1"),
    ("audit", "query", "--resource", "unknown", "--format", "csv"),
    ("audit", "tail", "--resource", "unknown"),
    ("audit", "report"),
    ("audit", "sql", "select count(*) from records"),
]


@pytest.fixture
def late(tmp_path: Path) -> Path:
    """A data directory whose older segments were deleted."""
    return node(tmp_path / "late" / "audit", dict(FILES[-4:])).path.parent


def run(*arguments: object) -> Result:
    """Run the command line."""
    if "sql" in arguments:
        pytest.importorskip("duckdb", reason="duckdb is not installed")
    return CliRunner().invoke(main, [*map(str, arguments)])


def shipped(folder: Path, files: list[tuple[str, bytes]]) -> str:
    """Return a store that has these segments."""
    node(folder / "shipper" / "audit", dict(files))
    url = (folder / "store").as_uri()
    done = run("audit", "ship", "--data", folder / "shipper", "--to", url, "--once", "--nice", 0)
    assert done.exit_code == 0, done.output
    return url


@pytest.mark.parametrize("command", COMMANDS, ids=" ".join)
def test_query_before_the_oldest_record_reports_the_start(
    late: Path, tmp_path: Path, command: tuple[str, ...]
) -> None:
    """Not when --since lies within the records, and not when they begin with the cluster."""
    whole = node(tmp_path / "whole" / "audit", dict(FILES[:2])).path.parent
    before, after = ((TIME + timedelta(seconds=s)).isoformat() for s in (-1, 1))

    said = [
        run(*command, "--data", *more).stderr
        for more in ((late,), (late, "--since", before), (late, "--since", after), (whole,))
    ]

    assert [BEGINS in text for text in said[:2]] == [True, True]
    assert ["the oldest available record" in text for text in said[2:]] == [False, False]


def test_history_does_not_claim_that_nothing_was_recorded(late: Path) -> None:
    """The lock may have been used before the oldest record."""
    result = run("history", "unknown", "--data", late)

    assert (result.exit_code, "no records of" in result.stderr) == (3, False)
    assert "add --from" in result.stderr


def test_the_report_says_it_in_json_and_on_the_page(late: Path, tmp_path: Path) -> None:
    """Both are read without stderr."""
    result = run("audit", "report", "--data", late, "--json", "--html", tmp_path / "page.html")

    assert json.loads(result.stdout)["begins"]["index"] == FIRST.first
    assert BEGINS[1:] in (tmp_path / "page.html").read_text()


def test_the_oldest_of_all_sources_counts(late: Path, tmp_path: Path) -> None:
    """A store that reaches further back than the node, and one that has everything."""
    older = decode_header(FILES[-6][1], file="older")
    hour = datetime.fromtimestamp(older.first_wall_us // 1_000_000, UTC)
    stores = (shipped(tmp_path / "a", FILES[-6:-4]), shipped(tmp_path / "b", FILES[:1]))

    some, everything = (
        run("audit", "query", "--data", late, "--from", url, "--since", "2020-01-01").stderr
        for url in stores
    )

    assert f"from the hour after {hour:%Y-%m-%dT%H}:00:00.000Z (index {older.first})" in some
    assert "the oldest available record" not in everything
