"""`raftlock history` and the forms of `raftlock audit query`, on a directory of a node."""

import csv
import errno
import gc
import io
import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner, Result

from raftlock.audit.analysis.lock_history import CHANGES_MAX, Force, Holding, LockHistory, Waiting
from raftlock.audit.query.schema import SCHEMA, rows_from_table
from raftlock.audit.segments.reader import Directory
from raftlock.cli.audit import tail as audit_tail
from raftlock.cli.audit.history import duration, in_words, to_json
from raftlock.cli.audit.output.formats import Table
from raftlock.cli.audit.sources import options as audit_sources
from raftlock.cli.audit.sources.nodes import open_nodes
from raftlock.cli.main import main
from raftlock_wire.status import Status
from tests.e2e.conftest import free_ports
from tests.unit.audit.query.test_merge import running
from tests.unit.audit.ship_kit import files_of_days, node
from tests.unit.forbidden import forbid

AT = "2026-11-25T10:00:{:06.3f}000Z"


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """A data directory with three days of segments."""
    node(tmp_path / "data" / "audit")
    return tmp_path / "data"


def run(*arguments: object) -> Result:
    """Run the command line."""
    return CliRunner().invoke(main, [*map(str, arguments)])


def query(data: Path, *more: object) -> Result:
    """Run a query on the node."""
    return run("audit", "query", "--data", data, "--operation", "acquire", *more)


def lines(data: Path) -> list[dict[str, Any]]:
    """Return what the form with the least to it says."""
    return [json.loads(line) for line in query(data, "--format", "jsonl").stdout.splitlines()]


def test_every_format_has_the_same_records(data: Path, tmp_path: Path) -> None:
    """An array, lines, CSV and Parquet of the same question say the same; so does the table, in columns."""
    expected = lines(data)
    array = json.loads(query(data, "--format", "json").stdout)
    cells = list(csv.DictReader(io.StringIO(query(data, "--format", "csv").stdout)))
    query(data, "--format", "parquet", "--out", tmp_path / "x.parquet")
    parquet = pq.read_table(tmp_path / "x.parquet")
    table = query(data).stdout.splitlines()

    assert array == expected
    assert {row["operation"] for row in array} == {"acquire"}
    assert [(int(c["index"]), int(c["position"]), c["owner"]) for c in cells] == [
        (row["index"], row["position"], row["owner"]) for row in expected
    ]
    assert parquet.schema.equals(SCHEMA)
    assert [(r["index"], r["status"], r.get("token")) for r in rows_from_table(parquet)] == [
        (row["index"], row["status"], row.get("token")) for row in expected
    ]
    assert [line.split()[:3] for line in table[1:]] == [
        [row["time"], "acquire", row["status"]] for row in expected
    ]


@pytest.mark.parametrize("since", ["600000d", "0500-01-01", "0001-01-01T12:00:00+12:00"])
def test_early_since_returns_all_records(data: Path, since: str) -> None:
    """Times are compared as texts: one of the year 500 came behind all others."""
    assert query(data, "--since", since).stdout == query(data).stdout


@pytest.mark.parametrize(
    "arguments",
    [
        ("history", "\udcff"),
        ("audit", "query", "--resource", "\udcff"),
        ("audit", "tail", "--owner", "\udcff"),
        ("audit", "report", "--prefix", "\udcff"),
        ("audit", "query", "--since", "0001-01-01T00:00:00+05:00"),
    ],
)
def test_impossible_filter_is_a_usage_error(data: Path, arguments: tuple[str, ...]) -> None:
    """A name that was no UTF-8 on the command line, and a moment before the first year."""
    result = run(*arguments, "--data", data)

    assert (
        result.exit_code,
        "\\udcff" in result.stderr or "is not a valid time" in result.stderr,
    ) == (
        2,
        True,
    )


def test_no_match_is_an_empty_json_array(data: Path) -> None:
    """A question that nothing fits is whole JSON, and no error."""
    result = query(data, "--format", "json", "--resource", "nobody")

    assert (result.exit_code, json.loads(result.stdout)) == (0, [])


def test_a_limit_closes_the_array(data: Path) -> None:
    """What is cut off by --limit is whole JSON."""
    assert json.loads(query(data, "--format", "json", "--limit", 3).stdout) == lines(data)[:3]


def test_polars_reads_the_parquet(data: Path, tmp_path: Path) -> None:
    """Another reader sees the same rows."""
    polars = pytest.importorskip("polars", reason="polars is not installed")
    query(data, "--format", "parquet", "--out", tmp_path / "x.parquet")

    frame = polars.read_parquet(tmp_path / "x.parquet")

    assert frame["owner"].to_list() == [row["owner"] for row in lines(data)]


@pytest.mark.parametrize("form", ["csv", "parquet"])
def test_a_failed_query_leaves_no_file(data: Path, tmp_path: Path, form: str) -> None:
    """A damaged segment in the middle: exit code 1, its name, and no half of a file, nor what pyarrow says of one."""
    name = sorted((data / "audit").iterdir())[3]
    name.write_bytes(name.read_bytes()[:-1] + b"?")

    result = query(data, "--format", form, "--out", tmp_path / "x")

    assert (result.exit_code, name.name in result.stderr) == (1, True)
    assert [p.name for p in tmp_path.iterdir()] == ["data"]
    # What it says then is a warning, and that an error here.
    del result
    gc.collect()


def test_a_segment_that_may_not_be_read_is_named(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And not the file that is written."""

    def closed(directory: Directory, name: str) -> bytes:
        raise PermissionError(errno.EACCES, "Permission denied", str(directory.path / name))

    monkeypatch.setattr(Directory, "read", closed)

    result = query(data, "--format", "csv", "--out", tmp_path / "x")

    first = sorted((data / "audit").iterdir())[0]
    assert (result.exit_code, result.stderr) == (1, f"raftlock: {first}: Permission denied\n")


@pytest.mark.parametrize("pattern", ["audit", "audit/*.seg"])
def test_unreadable_audit_is_not_reported_as_missing(
    pattern: str, data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node's directory is its user's: who forgets `sudo` is told that."""
    closed = min(data.glob(pattern))
    forbid(closed, monkeypatch)

    result = query(data)

    assert (result.exit_code, result.stderr) == (1, f"raftlock: {closed}: Permission denied\n")


def test_missing_records_are_reported(data: Path) -> None:
    """A segment that somebody removed makes no answer look whole."""
    name = sorted((data / "audit").iterdir())[3]
    name.unlink()

    result, report = query(data), run("audit", "report", "--data", data, "--json")

    first, last = int(name.name[6:26]), int(name.name[27:47])
    gone = f"the records {first} to {last} are missing"
    assert (result.exit_code, gone in result.stderr) == (0, True)
    assert json.loads(report.stdout)["missing"] == [{"first": first, "last": last}]


def test_history_in_text_and_json(data: Path) -> None:
    """Text has a line for each chapter of JSON; an unknown lock ends with 3."""
    text = run("history", "a", "--data", data)
    told = json.loads(run("history", "a", "--data", data, "--format", "json").stdout)
    nobody = run("history", "nobody", "--data", data, "--json")

    assert (text.exit_code, len(text.stdout.splitlines())) == (0, len(told))
    assert {one["what"] for one in told} == {"held", "waited", "offered"}
    assert (nobody.exit_code, nobody.stdout) == (3, "[]\n")


def test_without_a_node_it_says_where_records_may_be(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody listens: the address, and the three places that can be named."""
    monkeypatch.setenv("RAFTLOCK_ENDPOINTS", f"127.0.0.1:{free_ports(1)[0]}")

    told = [
        run("history", "x"),
        run("audit", "query"),
        run("audit", "report"),
        run("audit", "tail"),
    ]

    assert [result.exit_code for result in told] == [69] * 4
    assert all("127.0.0.1:" in result.stderr for result in told)
    assert all(flag in told[0].stderr for flag in ("--endpoints", "--data", "--from"))


def test_a_report_of_silent_nodes_is_one_object() -> None:
    """With --json stdout has the report alone, also where no node told anything."""
    result = run("audit", "report", "--json", "--endpoints", f"127.0.0.1:{free_ports(1)[0]}")

    assert (result.exit_code, json.loads(result.stdout)["records"]) == (69, 0)


def test_silent_nodes_do_not_give_an_empty_report(tmp_path: Path) -> None:
    """Nothing is said of records, and yesterday's page stays; what a store told is shown all the same."""
    node(tmp_path / "data" / "audit")
    url, page = (tmp_path / "store").as_uri(), tmp_path / "page.html"
    run("audit", "ship", "--data", tmp_path / "data", "--to", url, "--once", "--nice", 0)
    page.write_text("yesterday's")
    silent = ("--endpoints", f"127.0.0.1:{free_ports(1)[0]}")

    nothing = run("audit", "report", *silent, "--html", page)
    shipped = run("audit", "report", *silent, "--from", url)

    assert (nothing.exit_code, nothing.stdout, page.read_text()) == (69, "", "yesterday's")
    assert (shipped.exit_code, "hot locks" in shipped.stdout) == (69, True)


@pytest.mark.parametrize(
    ("flags", "variables", "asks_nodes"),
    [
        ((), {}, True),
        (("--data", "D"), {}, False),
        ((), {"RAFTLOCK_DATA_DIR": "D"}, False),
        (("--endpoints", "N"), {"RAFTLOCK_DATA_DIR": "D"}, True),
        (("--data", "D"), {"RAFTLOCK_ENDPOINTS": "N"}, False),
        ((), {"RAFTLOCK_DATA_DIR": "D", "RAFTLOCK_ENDPOINTS": "N"}, False),
    ],
)
def test_flags_and_variables_select_disks_or_nodes(
    data: Path,
    monkeypatch: pytest.MonkeyPatch,
    flags: tuple[str, ...],
    variables: dict[str, str],
    asks_nodes: bool,
) -> None:
    """Nodes are asked unless a directory is named; the command line counts before variables."""
    nobody = f"127.0.0.1:{free_ports(1)[0]}"
    means = {"D": str(data), "N": nobody}
    for name in ("RAFTLOCK_ENDPOINTS", "RAFTLOCK_DATA_DIR"):
        monkeypatch.delenv(name, raising=False)
    if asks_nodes and "N" not in flags:
        # The default addresses may be those of somebody's cluster.
        monkeypatch.setattr(audit_sources, "open_nodes", lambda *_: open_nodes(nobody, 1.0))
        monkeypatch.setattr(audit_tail, "open_nodes", lambda *_: open_nodes(nobody, 1.0))
    for name, value in variables.items():
        monkeypatch.setenv(name, means[value])
    named = [means.get(flag, flag) for flag in flags]

    story, last = run("history", "a", *named), run("audit", "tail", *named)

    assert [story.exit_code, last.exit_code] == ([69, 69] if asks_nodes else [0, 0])


def test_from_flag_ignores_the_data_dir_variable(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An image sets RAFTLOCK_DATA_DIR: beside --from it does not count, whatever is there."""
    url = (tmp_path / "store").as_uri()
    run("audit", "ship", "--data", data, "--to", url, "--once", "--nice", 0)
    running(tmp_path / "more" / "audit")
    monkeypatch.delenv("RAFTLOCK_ENDPOINTS", raising=False)
    told = []
    for directory in (tmp_path / "nothing", tmp_path / "more"):
        monkeypatch.setenv("RAFTLOCK_DATA_DIR", str(directory))
        told.append(run("audit", "query", "--from", url, "--format", "jsonl"))
    both = run("audit", "query", "--from", url, "--data", directory, "--format", "jsonl")

    assert [one.exit_code for one in (*told, both)] == [0, 0, 0]
    assert told[0].stdout == told[1].stdout
    assert len(told[1].stdout) < len(both.stdout)


def test_clusters_are_not_mixed(data: Path, tmp_path: Path) -> None:
    """A disk and a store of two clusters are no one audit: it says so and asks neither."""
    url = (tmp_path / "store").as_uri()
    run("audit", "ship", "--data", data, "--to", url, "--once", "--nice", 0)
    node(tmp_path / "other" / "audit", files_of_days(cluster="f" * 32))

    result = run("audit", "query", "--from", url, "--data", tmp_path / "other")
    disks = run("audit", "query", "--data", data, "--data", tmp_path / "other")

    assert [(one.exit_code, one.stdout) for one in (result, disks)] == [(2, "")] * 2
    assert f"and {url} belong to different clusters" in result.stderr
    assert (
        f"{tmp_path / 'other' / 'audit'} and {data / 'audit'} belong to different clusters"
        in disks.stderr
    )


def test_all_flag_requires_a_data_directory(data: Path) -> None:
    """Nodes do not tell what had no effect: the flag says what it needs."""
    on_disk = run("audit", "tail", "--all", "--data", data)
    asked = run("audit", "tail", "--all", "--endpoints", "127.0.0.1:9")

    assert (on_disk.exit_code, asked.exit_code, "requires --data" in asked.stderr) == (0, 2, True)


def _hold_with(*events: dict[str, Any]) -> Holding:
    rows = [{"operation": "acquire", "owner": "w", "ttl_ms": 5_000}, *events]
    [hold] = LockHistory().episodes(
        {"status": "OK", "time": AT.format(1), "token": 9, **row} for row in rows
    )
    assert isinstance(hold, Holding)
    return hold


def _force(reason: str, when: str = "at_expiry") -> dict[str, Any]:
    return {"operation": "force_release", "principal": "root", "reason": reason, "when": when}


@pytest.mark.parametrize(
    ("last", "decisive"),
    [
        ([{"operation": "expire"}], "first"),
        ([_force("third", "now"), {"operation": "end", "reason": "forced: third"}], "third"),
    ],
)
def test_every_force_release_of_a_hold_is_shown(last: list[dict[str, Any]], decisive: str) -> None:
    hold = _hold_with(_force("first"), _force("second"), *last)

    shown: Any = to_json(hold)

    assert "blocked by root: 'first'; renewals blocked by root: 'second'" in in_words(hold)
    assert in_words(hold).count(decisive) == 1
    assert {one["reason"] for one in shown["forcings"]} == {"first", "second", decisive}
    assert shown["forced"]["reason"] == decisive


def test_every_change_of_ttl_and_metadata_is_shown() -> None:
    hold = _hold_with(
        {"operation": "change_metadata", "metadata": {"step": "copy"}},
        {"operation": "change_ttl", "ttl_ms": 60_000},
        {"operation": "change_metadata"},
    )

    assert in_words(hold).split("; ")[1:-1] == [
        'metadata changed to {"step": "copy"}', "TTL changed to 60 s", "metadata changed to {}",
    ]  # fmt: skip


def test_a_hold_with_many_changes_shows_the_first_and_last_and_counts_the_rest() -> None:
    hold = _hold_with(*({"operation": "change_ttl", "ttl_ms": 1_000 + n} for n in range(100)))

    assert [one.ttl_ms for one in hold.changes] == [*range(1_000, 999 + CHANGES_MAX), 1_099]
    assert f"{100 - CHANGES_MAX} more changes" in in_words(hold)


def test_pending_force_release_is_shown() -> None:
    """A hold that was forced at its expiry goes on until then: who did it, and what for, is said at once."""
    force = Force(time=AT.format(3), by="root", address="a:1", reason="INC-1", when="at_expiry")
    held = Holding(token=9, owner="w", since=AT.format(1), forcings=[force])

    assert in_words(held) == (
        "2026-11-25T10:00:01.000Z  w still holds the lock; renewals blocked "
        "by root at a:1: 'INC-1'; token 9"
    )


@pytest.mark.parametrize(
    "command", [("history", "lock"), ("audit", "query"), ("audit", "report"), ("audit", "sql", "x")]
)
@pytest.mark.parametrize(
    ("since", "until"),
    [("1h", "2h"), ("1h", "1h"), ("2026-11-25", "2026-11-25"), ("2026-11-25", "2026-11-24")],
)
def test_until_not_later_than_since_is_refused(
    data: Path, command: tuple[str, ...], since: str, until: str
) -> None:
    """Its answer would be that nothing happened: who asks about one day must name the next as its end."""
    result = run(*command, "--data", data, "--since", since, "--until", until)

    assert (result.exit_code, "is not later than --since, 20" in result.stderr) == (2, True)


def test_nothing_recorded_names_the_time_as_it_was_understood(data: Path) -> None:
    """It may be of another zone than was meant, and somebody may have held the lock all the while."""
    since = run("history", "a", "--data", data, "--since", "2027-01-01T01:00+01:00")
    until = run("history", "a", "--data", data, "--until", "2026-01-01 12:00")
    report = run("audit", "report", "--data", data, "--since", "2027-01-01")

    assert [(since.exit_code, since.stderr), (until.exit_code, until.stderr)] == [
        (
            3,
            "raftlock: no records of 'a' since 2027-01-01T00:00:00.000Z; it may have been acquired earlier and "
            "held throughout: try without --since\n",
        ),
        (
            3,
            "raftlock: no records of 'a' until 2026-01-01T12:00:00.000Z; for a lock of an etcd client, add --etcd\n",
        ),
    ]
    assert report.stdout == "no records since 2027-01-01T00:00:00.000Z\n"


@pytest.mark.parametrize(
    ("row", "notes"),
    [
        (
            {"operation": "force_release", "reason": "stuck", "principal": "ann", "address": "a:1"},
            "stuck; principal ann; address a:1",
        ),
        ({"operation": "remove_member", "node": 4, "reason": "dead"}, "node 4; dead"),
        (
            {
                "operation": "membership",
                "members": [{"id": 1, "learner": False}, {"id": 4, "learner": True}],
            },
            "members 1, 4 (learner)",
        ),
        ({"operation": "change_ttl", "ttl_ms": 5_000}, "ttl_ms 5000"),
        ({"operation": "acquire", "ttl_ms": 5_000, "address": "a:1"}, "address a:1"),
    ],
)
def test_notes_column_shows_the_subject_of_a_record(row: dict[str, Any], notes: str) -> None:
    """By which name an administrator did it, of which node, and what was changed to what."""
    lines = io.BytesIO()
    Table(lines).write(row)

    head, line = lines.getvalue().decode().splitlines()
    assert line[head.index("notes") :] == notes


@pytest.mark.parametrize("status", Status.__members__)
def test_the_table_stays_aligned_after_any_status(status: str) -> None:
    """A long status such as SESSION_EXPIRED does not shift the later columns."""
    lines = io.BytesIO()
    Table(lines).write({"operation": "acquire", "status": status, "resource": "order:7"})

    head, line = lines.getvalue().decode().splitlines()
    assert line.index("order:7") == head.index("resource")


def test_empty_history_from_a_store_suggests_asking_the_nodes(data: Path, tmp_path: Path) -> None:
    """After an incident the records are with the nodes: a segment is shipped when its hour is over."""
    url = (tmp_path / "store").as_uri()
    run("audit", "ship", "--data", data, "--to", url, "--once", "--nice", 0)

    shipped = run("history", "nobody", "--from", url)
    both = run("history", "nobody", "--from", url, "--data", data)

    assert [(one.exit_code, "add --endpoints" in one.stderr) for one in (shipped, both)] == [
        (3, True),
        (3, False),
    ]


def test_control_characters_in_names_are_escaped() -> None:
    """A character that would move the cursor is shown as its escape, as by all commands: no two names look the same."""
    held = Holding(token=9, owner="a\x1b", since=AT.format(1))
    lines = io.BytesIO()
    Table(lines).write({"resource": "a\x07", "owner": "b\u202e", "reason": "c\n"})

    assert r"  a\x1b still holds the lock" in in_words(held)
    assert lines.getvalue().decode().splitlines()[1].split() == [r"a\x07", r"b\u202e", r"c\n"]


def test_a_release_from_elsewhere_is_told() -> None:
    """Whoever knows a token may release by it: the port says nothing, another address does."""
    held = Holding(token=9, until=AT.format(3), end="released", address="10.0.0.1:5000")
    same, other = (replace(held, ended_by=address) for address in ("10.0.0.1:5001", "[::1]:5000"))

    assert "; released; token" in in_words(same)
    assert "; released from another address, [::1]:5000; token" in in_words(other)


def test_holding_is_described_in_a_sentence() -> None:
    """Who, how long, why, who forced it and what for, how long it had waited, and how many were refused."""
    forced = Holding(
        token=9, owner="w", since=AT.format(1), until=AT.format(3.5), end="forced", waited_ms=40.0, refused=2,
        forcings=[Force(time=AT.format(3.5), by="root", address="a:1", reason="drain", when="now")],
    )  # fmt: skip
    offered = Holding(
        token=10, owner="v", offered=AT.format(4), accepted=False, until=AT.format(6), end="not_taken_up",
    )  # fmt: skip
    waited = Waiting(
        owner="u", session=1, slot=0, n=1, since=AT.format(2), until=AT.format(3), end="timed_out"
    )

    before = Holding(token=9, owner="w", until=AT.format(3), end="released")

    assert [in_words(episode) for episode in (forced, offered, waited, before)] == [
        "2026-11-25T10:00:01.000Z  w held the lock for 2.5 s, until 2026-11-25T10:00:03.500Z; force-released by root at a:1: "
        "'drain'; waited 40 ms in the queue; 2 acquires refused meanwhile; token 9",
        "2026-11-25T10:00:04.000Z  v was offered the lock for 2 s, until 2026-11-25T10:00:06.000Z; the offer was not accepted in "
        "time; it may have been in use; token 10",
        "2026-11-25T10:00:02.000Z  u waited for 1 s, until 2026-11-25T10:00:03.000Z; timed out",
        "earlier                   w held the lock until 2026-11-25T10:00:03.000Z; released; token 9",
    ]
    unfinished = (
        Waiting(owner="u", session=1, slot=0, n=1),
        Holding(token=10, owner="v", accepted=False),
    )
    assert [in_words(episode).removeprefix("earlier").lstrip() for episode in unfinished] == [
        "u is still waiting",
        "v was offered the lock and may be using it; token 10",
    ]
    assert to_json(offered)["what"] == "offered"
    assert "in use" not in in_words(Holding(token=10, accepted=False, end="cancelled"))
    assert [duration(ms) for ms in (0.5, 90_000, 600_000, 7_200_000, 864_000_000)] == [
        "0.5 ms", "90 s", "10 min", "2 h", "10 days",
    ]  # fmt: skip
