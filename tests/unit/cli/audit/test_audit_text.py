"""Names and owners that look like formulas, escape codes or markup stay text in every output of the audit's commands."""

import csv
import io
import json
from html import escape
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftlock.audit import AuditLog, Recorded, encode_results
from raftlock.cli.main import main
from raftlock.storage import OsDisk
from raftlock_wire.codec import pack
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.ids import Index, Term
from raftlock_wire.messages import Op
from tests.unit.audit.kit import CLUSTER
from tests.unit.locks.kit import ADDRESS, Log

CONTROLS = "<b>\x1b[2J\x9b31m\x7f\r\n\u202e\U000e0001"
CELLS = {
    "=1+1": "'=1+1",
    "+1": "'+1",
    "-1": "'-1",
    "@SUM(A1)": "'@SUM(A1)",
    " =1+1": "' =1+1",
    "\uff1d1+1": "'\uff1d1+1",
    "'quoted": "''quoted",
    "\t=1+1": r"\t=1+1",
    'zürich, "東京"=1': 'zürich, "東京"=1',
    CONTROLS: r"<b>\x1b[2J\x9b31m\x7f\r\n\u202e\U000e0001",
}
"""What users wrote, and its CSV cell."""
ACQUIRES = ("--operation", "acquire")
SELECT = (
    f"select resource, -1 as \"={CONTROLS}\" from records where operation = 'acquire' order by time"
)


@pytest.fixture(scope="module")
def data(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A node's directory in which each of the texts is a name, its owner and its metadata."""
    folder = tmp_path_factory.mktemp("data")
    (folder / "audit").mkdir()
    audit = AuditLog(OsDisk(folder / "audit"), cluster_id=CLUSTER, keep=None)
    audit.recover(snapshot_index=0, state=None)
    log = Log()
    session = log.open()
    for index, text in enumerate(CELLS, 1):
        request = (int(Op.ACQUIRE), 7, session, index, 1, text, text, 5_000, 0, {"note": text})
        groups = (("", ADDRESS, request),)
        log.entry(*groups)
        entry = Entry(Index(index), Term(1), EntryKind.BATCH, 0, index, pack(groups))
        audit.append([Recorded(entry, encode_results(log.last), 1, log.table.version)])
    audit.publish_pending()
    audit.close()
    return folder


def output(data: Path, *arguments: str) -> str:
    """Return what a command prints to a terminal."""
    if "sql" in arguments:
        pytest.importorskip("duckdb", reason="duckdb is not installed")
    result = CliRunner().invoke(main, [*arguments, "--data", str(data)], color=True)
    assert result.exit_code == 0, result.output
    return result.stdout


@pytest.mark.parametrize(
    "command",
    [
        ("history", CONTROLS),
        ("history", CONTROLS, "--json"),
        ("audit", "tail"),
        ("audit", "report"),
        ("audit", "report", "--json"),
        *(("audit", "query", "--format", form) for form in ("table", "json", "jsonl", "csv")),
        *(("audit", "sql", SELECT, "--format", form) for form in ("table", "json", "jsonl", "csv")),
    ],
    ids=lambda command: " ".join(word for word in command if word.isprintable()),
)
def test_no_output_has_a_control_character(data: Path, command: tuple[str, ...]) -> None:
    """The text is there, escaped."""
    text = output(data, *command)

    assert "[2J" in text
    assert text.replace("\n", "").isprintable()


def test_json_keeps_the_exact_text(data: Path) -> None:
    """Escapes are JSON's own, and letters of other scripts are not escaped."""
    text = output(data, "audit", "tail", *ACQUIRES)

    assert [json.loads(line)["resource"] for line in text.splitlines()] == list(CELLS)
    assert "東京" in text


def test_no_cell_of_a_query_is_a_formula(data: Path) -> None:
    """Columns that hold JSON still parse to the exact text."""
    text = output(data, "audit", "query", *ACQUIRES, "--format", "csv")

    rows = list(csv.DictReader(io.StringIO(text)))
    assert [(row["resource"], row["owner"]) for row in rows] == [(c, c) for c in CELLS.values()]
    assert [json.loads(row["metadata"])["note"] for row in rows] == list(CELLS)


def test_no_cell_of_an_sql_result_is_a_formula(data: Path) -> None:
    """Nor is a column's name, which a PIVOT takes from the data. A negative number stays a number."""
    text = output(data, "audit", "sql", SELECT, "--format", "csv")

    head, *rows = csv.reader(io.StringIO(text))
    assert head == ["resource", f"'={CELLS[CONTROLS]}"]
    assert rows == [[cell, "-1"] for cell in CELLS.values()]


def test_the_report_page_shows_markup_and_controls_as_text(data: Path, tmp_path: Path) -> None:
    """In its tables, and in the prefix that it names."""
    output(data, "audit", "report", "--prefix", CONTROLS, "--html", str(tmp_path / "page.html"))

    page = (tmp_path / "page.html").read_bytes().decode()
    text = escape(CELLS[CONTROLS])
    assert (f"with the prefix {text}" in page, f">{text}</td>" in page) == (True, True)
    assert page.replace("\n", "").isprintable()
