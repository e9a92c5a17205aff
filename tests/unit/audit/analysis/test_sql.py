"""SQL over what was shipped and what a node has says what a reader of all rows would count."""

import json
import os
import signal
import subprocess
import sys
import threading
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from raftlock.audit.analysis.dataset import Readers, dataset_of
from raftlock.audit.query.parquet_scan import Cost, RowFilter, ShippedRecords
from raftlock.audit.sources.logs import Sources
from raftlock.audit.stores.directory import FileStore
from raftlock.audit.stores.manifest import RECORDS, shipped
from raftlock.audit.stores.store import StoreRefused, StoreUnavailable
from raftlock.cli.main import main
from tests.unit.audit.ship_kit import files_of_days, node

FILES = sorted(files_of_days().items())
HALF = len(FILES) // 2


@pytest.fixture
def places(tmp_path: Path) -> tuple[str, Path]:
    """A store that has the first half, and a node that has the last two thirds."""
    node(tmp_path / "early" / "audit", dict(FILES[:HALF]))
    node(tmp_path / "late" / "audit", dict(FILES[HALF - 4 :]))
    url = (tmp_path / "store").as_uri()
    done = run("ship", "--data", tmp_path / "early", "--to", url, "--once", "--nice", 0)
    assert done.exit_code == 0
    return url, tmp_path / "late"


def run(*arguments: object) -> Result:
    """Run `raftlock audit …`."""
    return CliRunner().invoke(main, ["audit", *map(str, arguments)])


def everything(places: tuple[str, Path]) -> list[dict[str, Any]]:
    """Return all rows, by the way that other tests hold."""
    url, data = places
    return list(json.loads(run("query", "--from", url, "--data", data, "--format", "json").stdout))


def test_counts_are_those_of_all_rows(places: tuple[str, Path]) -> None:
    """Rows at the seam, which the store and the node both have, count once."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")
    url, data = places
    statement = "select resource, operation, count(*) as n from records group by 1, 2"

    found = json.loads(run("sql", statement, "--from", url, "--data", data, "--json").stdout)

    expected = Counter((row.get("resource"), row["operation"]) for row in everything(places))
    assert {(row["resource"], row["operation"]): row["n"] for row in found} == expected


def test_times_are_written_as_a_query_writes_them(places: tuple[str, Path]) -> None:
    """Who joins the answers of both has the same texts."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")
    url, data = places

    found = json.loads(
        run(
            "sql", 'select time from records order by "index", position', "--from", url, "--data", data, "--json",
        ).stdout
    )  # fmt: skip

    assert [row["time"] for row in found] == [row["time"] for row in everything(places)]


def test_times_within_an_hour_are_exact(places: tuple[str, Path]) -> None:
    """Objects and segments are of whole hours: what is counted is what a query with the same times prints."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")
    url, data = places
    times = [row["time"] for row in everything(places)]
    # One in each source, none at the beginning of an hour.
    asked = ("--since", times[len(times) // 5], "--until", times[-len(times) // 5])
    sources = [("--from", url), ("--data", data), ("--from", url, "--data", data)]

    counted = [
        json.loads(run("sql", "select count(*) as n from records", *asked, *of, "--json").stdout)
        for of in sources
    ]

    rows = [run("query", "--format", "jsonl", *asked, *of).stdout.splitlines() for of in sources]
    assert [found[0]["n"] for found in counted] == list(map(len, rows))


def test_records_shipped_during_a_query_are_not_missed(
    places: tuple[str, Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The store is listed once: what comes after that is still told by the node."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")
    url, data = places
    statement = (
        "sql",
        "select count(*) as n from records",
        "--from",
        url,
        "--data",
        data,
        "--json",
    )
    before = json.loads(run(*statement).stdout)
    node(tmp_path / "more" / "audit", dict(FILES[HALF : HALF + 3]))
    beside = Sources.rows_with

    def ships_first(*arguments: Any) -> Any:
        run("ship", "--data", tmp_path / "more", "--to", url, "--once", "--nice", 0)
        return beside(*arguments)

    monkeypatch.setattr(Sources, "rows_with", ships_first)

    assert json.loads(run(*statement).stdout) == before


def test_each_source_alone(places: tuple[str, Path]) -> None:
    """Only the store, and only the node."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")
    url, data = places

    counts = [
        json.loads(run("sql", "select count(*) c from records", *where, "--json").stdout)[0]["c"]
        for where in (("--from", url), ("--data", data))
    ]

    alone = [
        len(json.loads(run("query", *where, "--format", "json").stdout))
        for where in (("--from", url), ("--data", data))
    ]
    assert counts == alone


@pytest.mark.parametrize(
    ("form", "says"), [("csv", "a,b\n1,\n"), ("table", "a  b\n1\n"), ("jsonl", '{"a": 1, "b": null}\n')]
)  # fmt: skip
def test_output_formats(places: tuple[str, Path], form: str, says: str) -> None:
    """What a row looks like."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")

    result = run("sql", "select 1 as a, null as b", "--data", places[1], "--format", form)

    assert (result.exit_code, result.stdout) == (0, says)


def test_json_has_every_column_and_no_infinity(places: tuple[str, Path]) -> None:
    """Columns of one name, numbers with a point, and a ratio to nothing, as another program reads them."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")
    statement = "select 1 as n, 2 as n, 3 as n_1, 0.5 as half, 1 / 0 as ratio"

    text = run("sql", statement, "--data", places[1], "--json").stdout

    [row] = json.loads(text, parse_constant=pytest.fail)
    assert row == {"n": 1, "n_1": 2, "n_1_1": 3, "half": 0.5, "ratio": "inf"}


def test_empty_statement_is_a_usage_error(places: tuple[str, Path]) -> None:
    """An empty one, or a comment alone."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")

    results = [run("sql", statement, "--data", places[1]) for statement in ("", "/* all */")]

    assert [(one.exit_code, "contains no SQL statement" in one.stderr) for one in results] == [
        (2, True)
    ] * 2


def test_invalid_statement_is_reported(places: tuple[str, Path]) -> None:
    """DuckDB's own words, and exit code 1."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")

    result = run("sql", "select nope from records", "--data", places[1])

    assert (result.exit_code, '"nope" not found' in result.stderr) == (1, True)


def test_invalid_object_is_reported(places: tuple[str, Path], tmp_path: Path) -> None:
    """A damaged object ends the statement with its name."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")
    broken = sorted((tmp_path / "store" / "records").rglob("*.parquet"))[2]
    broken.write_bytes(b"PAR1 and nothing else")

    result = run("sql", "select sum(token) from records", "--from", places[0])

    assert (result.exit_code, broken.name in result.stderr) == (1, True)
    assert len(result.stderr.splitlines()) == 1


@pytest.mark.parametrize(
    ("kind", "code"), [(StoreUnavailable, 69), (StoreRefused, 1), (FileNotFoundError, 1)]
)
def test_store_failure_during_a_statement_is_reported(
    places: tuple[str, Path], monkeypatch: pytest.MonkeyPatch, kind: type[Exception], code: int
) -> None:
    """In its own words and with its own exit code, though the engine passes on only a text. No read is left over."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")
    read, leave, left = FileStore.read, Readers.drain, []

    def failing(tier: FileStore, key: str, **part: Any) -> bytes:
        if key.endswith(".parquet"):
            raise kind("it is away")
        return read(tier, key, **part)

    monkeypatch.setattr(FileStore, "read", failing)
    monkeypatch.setattr(Readers, "drain", lambda *arguments: left.append(leave(*arguments)))

    result = run("sql", "select sum(token) from records", "--from", places[0])

    assert (result.exit_code, result.stderr, left) == (code, "raftlock: it is away\n", [True])


def test_without_duckdb_it_says_what_to_install(
    places: tuple[str, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The extra is optional."""
    monkeypatch.setattr("raftlock.cli.audit.sql.find_spec", lambda _: None)
    monkeypatch.setitem(sys.modules, "duckdb", None)

    result = run("sql", "select 1", "--data", places[1])

    assert (result.exit_code, "pip install 'raftlock[sql]'" in result.stderr) == (2, True)


def test_a_dataset_reads_columns_and_not_objects(places: tuple[str, Path], tmp_path: Path) -> None:
    """One column of one operation: less is read than the objects hold, and every row that fits is there."""
    tier, cost = FileStore(tmp_path / "store"), Cost()
    dataset = dataset_of(tier, ShippedRecords(tier, RowFilter(), cost), cost, Readers())

    rows = dataset.to_table(columns=["owner", "operation"]).to_pylist()

    assert len(rows) == len(
        json.loads(run("query", "--from", places[0], "--format", "json").stdout)
    )
    assert cost.objects_opened == len(shipped(tier.list(RECORDS))) == HALF
    assert cost.read_size > 0


def test_an_object_that_is_there_twice_counts_once(
    places: tuple[str, Path], tmp_path: Path
) -> None:
    """Two names of one range, which `verify` reports, do not double what is counted."""
    tier, question = FileStore(tmp_path / "store"), RowFilter()
    archive = ShippedRecords(tier, question, Cost())
    before = dataset_of(tier, archive, Cost(), Readers()).count_rows()
    key = shipped(tier.list(RECORDS))[3].key
    tier.put_new(key.replace(key[-72:-8], "0" * 64), tier.read(key))

    assert dataset_of(tier, archive, Cost(), Readers()).count_rows() == before > 0


SLOW = """
import atexit, os, sys, time
from raftlock.audit.stores.directory import FileStore
from raftlock.audit.stores.store import StoreUnavailable
from raftlock.cli.main import main
# What a thread of the engine's does now and then when the interpreter is taken down.
atexit.register(os.abort)
read = FileStore.read
def slowly(self, key, *, start=0, size=None):
    if key.endswith(".parquet"):
        # As a store far away does: other reads are under way when the answer is complete.
        time.sleep(0.05)
    return read(self, key, start=start, size=size)
FileStore.read = slowly
main(sys.argv[1:])
"""


@pytest.mark.parametrize(
    ("statement", "code"),
    [("select * from records limit 1", 0), ("select nothing from records", 1)],
)
@pytest.mark.slow
def test_process_exits_cleanly_with_reads_in_flight(
    places: tuple[str, Path], statement: str, code: int
) -> None:
    """An engine with enough rows leaves reads behind, in threads that must not meet the end of the interpreter."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")
    command = [sys.executable, "-c", SLOW, "audit", "sql", statement, "--from", places[0]]

    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)

    assert (done.returncode, len(done.stdout.splitlines())) == (code, 0 if code else 2), done.stderr


SILENT = """
import os, signal, sys, threading
from raftlock.audit.stores.directory import FileStore
from raftlock.cli.main import main
read = FileStore.read
def silently(self, key, *, start=0, size=None):
    if key.endswith(".parquet"):
        os.write(2, b"asked\\n")
        if os.read(0, 1):
            signal.pthread_kill(threading.get_ident(), signal.SIGINT)
        threading.Event().wait()
    return read(self, key, start=start, size=size)
FileStore.read = silently
main(sys.argv[1:])
"""


@pytest.mark.parametrize("to", ["the process", "a reading thread"])
@pytest.mark.slow
def test_ctrl_c_interrupts_sql_on_a_hung_store(places: tuple[str, Path], to: str) -> None:
    """Whichever thread the system gives the signal to. What was written beside the engine is removed."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")
    url, data = places
    folder = data / "tmp"
    folder.mkdir()
    command = [sys.executable, "-c", SILENT, "audit", "sql", "select sum(token) from records"]
    with subprocess.Popen(
        [*command, "--from", url, "--data", str(data)],
        stdin=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env={**os.environ, "TMPDIR": str(folder)},
    ) as asked:
        assert asked.stdin is not None
        assert asked.stderr is not None
        first = asked.stderr.readline()
        written = len(list(folder.iterdir()))
        if to == "the process":
            asked.send_signal(signal.SIGINT)
        else:
            os.write(asked.stdin.fileno(), b"!")
        try:
            code = asked.wait(30)
        finally:
            asked.kill()

    assert (first, written, code, list(folder.iterdir())) == (b"asked\n", 1, 130, [])


PIPE = """
import contextlib, os, pathlib, sys, threading, time
import duckdb
from raftlock.audit.analysis.dataset import Readers, dataset_of_file
pipe = pathlib.Path(sys.argv[1])
pipe.touch()
connection = duckdb.connect()
connection.register("records", dataset_of_file(pipe, Readers()))
pipe.unlink()
os.mkfifo(pipe)
threading.Thread(target=connection.execute, args=["select count(*) from records"]).start()
while True:
    # Fails until the scan waits at the other end.
    with contextlib.suppress(OSError):
        os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)
        os._exit(0)
    time.sleep(0.001)
"""


def test_other_threads_run_while_a_scan_begins(tmp_path: Path) -> None:
    """See `Scan`. The wait for a mutex cannot be arranged; that for a named pipe, at the same step, can."""
    pytest.importorskip("duckdb", reason="duckdb is not installed")
    command = [sys.executable, "-c", PIPE, str(tmp_path / "pipe")]

    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)

    assert done.returncode == 0, done.stderr


def test_leave_waits_for_reads_in_flight(places: tuple[str, Path], tmp_path: Path) -> None:
    """`leave` comes back when the last read has; what begins after it fails at once."""
    began, goes_on = threading.Event(), threading.Event()

    class Waiting(FileStore):
        def read(self, key: str, *, start: int = 0, size: int | None = None) -> bytes:
            began.set()
            goes_on.wait(30)
            return super().read(key, start=start, size=size)

    tier, readers = Waiting(tmp_path / "store"), Readers()
    archive = ShippedRecords(tier, RowFilter(), Cost())
    batches = dataset_of(tier, archive, Cost(), readers).scanner(use_threads=True).to_reader()
    assert began.wait(30)
    del batches

    early = readers.drain(limit_s=0)
    goes_on.set()

    assert (early, readers.drain()) == (False, True)


def test_a_store_that_fails_is_not_waited_for(places: tuple[str, Path], tmp_path: Path) -> None:
    """The failed read is in the traceback of the error that is told, and is over all the same."""

    class Failing(FileStore):
        def read(self, key: str, *, start: int = 0, size: int | None = None) -> bytes:
            raise StoreUnavailable("it is away")

    tier, readers = Failing(tmp_path / "store"), Readers()
    archive = ShippedRecords(tier, RowFilter(), Cost())

    with pytest.raises(Exception, match="it is away") as raised:
        dataset_of(tier, archive, Cost(), readers).to_table()

    assert readers.drain(raised.value, limit_s=30)


def test_other_parquet_readers_can_read_the_objects(
    places: tuple[str, Path], tmp_path: Path
) -> None:
    """polars and DuckDB read the shipped files themselves, with day and hour as columns, and agree."""
    polars = pytest.importorskip("polars", reason="polars is not installed")
    duckdb = pytest.importorskip("duckdb", reason="duckdb is not installed")
    glob = f"{tmp_path}/store/records/*/*/*.parquet"

    frame = (
        polars.scan_parquet(glob, hive_partitioning=True)
        .group_by("day", "operation")
        .len()
        .collect()
    )
    found = duckdb.sql(
        f"select day, operation, count(*) from read_parquet('{glob}', hive_partitioning = true) group by all"
    ).fetchall()

    assert {(str(d), o): n for d, o, n in frame.rows()} == {(str(d), o): n for d, o, n in found}
