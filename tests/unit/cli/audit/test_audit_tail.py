"""`raftlock audit tail` on a directory of a node: what it prints fits what was asked."""

import asyncio
import dataclasses
import json
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner, Result

from raftlock.audit.query.filter import RowFilter
from raftlock.audit.segments.format import HEADER_SIZE, open_name
from raftlock.audit.sources.nodes import Failover
from raftlock.cli.audit.sources import nodes as audit_nodes
from raftlock.cli.audit.sources.nodes import open_nodes
from raftlock.cli.main import main
from raftlock.client import AuditPage, NodeStatus
from raftlock.client.net.node_pages import NodePages
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.audit.kit import audit_on, records, sim_disk
from tests.unit.audit.ship_kit import node
from tests.unit.cli.fake_nodes import answering
from tests.unit.client.fake_node import FakeNode
from tests.verification.checks.audit import SimSource


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """A data directory with three days of segments."""
    node(tmp_path / "data" / "audit")
    return tmp_path / "data"


def run(*arguments: object) -> Result:
    """Run the command line."""
    return CliRunner().invoke(main, ["audit", *map(str, arguments)])


def tail(data: Path, *flags: str) -> list[dict[str, Any]]:
    """Return the rows of a tail."""
    result = run("tail", "--data", data, *flags)
    assert result.exit_code == 0, result.output
    return [json.loads(line) for line in result.stdout.splitlines()]


def without_position(row: dict[str, Any]) -> dict[str, Any]:
    """Return a row as a disk's tail prints it."""
    return {name: value for name, value in row.items() if name != "position"}


@pytest.mark.parametrize(
    "flags",
    [
        ("--operation", "release"),
        ("--operation", "genesis"),
        ("--owner", "o7"),
        ("--prefix", "c"),
        ("--since", "2026-11-26T12:00:00Z"),
        ("--since", "2026-11-26T12:00:00Z", "--operation", "acquire"),
    ],
    ids=" ".join,
)
def test_tail_matches_the_end_of_a_query(data: Path, flags: tuple[str, ...]) -> None:
    """Each flag means what it does there, and -n counts what fits."""
    output = run("query", "--data", data, "--format", "jsonl", *flags).stdout
    asked = [without_position(json.loads(line)) for line in output.splitlines()]
    all_of_it = tail(data, "-n", "0")
    fits = tail(data, "-n", "7", *flags)
    whole = tail(data, "-n", "100000")

    assert all_of_it == []
    assert fits == asked[-7:]
    assert 0 < len(asked) < len(whole)


def test_json_flag_does_not_change_tail_output(data: Path) -> None:
    """`--json` is taken, and changes nothing; a query with it is an array."""
    array = json.loads(run("query", "--data", data, "--json", "--operation", "expire").stdout)

    assert tail(data, "--json") == tail(data)
    assert [*map(without_position, array)] == tail(data, "-n", "100000", "--operation", "expire")


def test_all_flag_includes_no_op_expiries(data: Path) -> None:
    """Their records stand on the disk, and only --all has them."""
    rows = tail(data, "--all", "-n", "5", "--operation", "expire_lock")

    assert {row["operation"] for row in rows} == {"expire_lock"}


def test_silent_nodes_share_the_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """They are asked at the same time: three take one timeout, not one each, and each is named."""
    silent = ["a:1", "b:1", "c:1"]
    asked: list[str] = []
    at_the_end: list[int] = []

    async def fetch(endpoint: str, *, timeout: float, tls: None) -> object:
        asked.append(endpoint)
        await asyncio.sleep(0)
        at_the_end.append(len(asked))
        raise TimeoutError

    monkeypatch.setattr(audit_nodes, "fetch_status", fetch)
    # Whoever said nothing is not asked for records.
    monkeypatch.setattr(NodePages, "page", Mock(side_effect=AssertionError))
    result = run("tail", "--endpoints", ",".join(silent), "--timeout", "3s")

    assert (result.exit_code, at_the_end) == (69, [3, 3, 3])
    assert all(f"{address}: it did not answer within 3 s" in result.stderr for address in silent)


class Recorder(FakeNode):
    """A node with one record."""

    refuses = False
    cluster_id = ""

    def answer(self, request: tuple[Any, ...]) -> tuple[Any, ...]:
        if request[0] == Op.NODE_STATUS:
            status = {field.name: field.type() for field in dataclasses.fields(NodeStatus)}
            return (int(Status.OK), True, {**status, "cluster_id": self.cluster_id})
        if request[0] == Op.AUDIT_READ and self.refuses:
            return (int(Status.FORBIDDEN), True, "no")
        if request[0] == Op.AUDIT_READ:
            return (int(Status.OK), True, 1, ((1, 1),), 2, 0, True, ({"index": 1},))
        return super().answer(request)


@pytest.fixture
def recorders() -> Iterator[dict[str, Recorder]]:
    """Two nodes with the same record, by address."""
    found = {one.endpoint: one for one in (Recorder(), Recorder())}
    yield found
    for one in found.values():
        one.close()


def test_a_silent_node_is_not_waited_for(recorders: dict[str, Recorder]) -> None:
    """Whoever answers first tells the records, wherever it stands in --endpoints."""
    with answering(None) as silent:
        began = time.monotonic()
        result = run("tail", "--endpoints", ",".join([silent, *recorders]), "--timeout", "1m")
        took_s = time.monotonic() - began

    assert (result.exit_code, result.stdout, took_s < 30) == (0, '{"index": 1}\n', True)


def test_silent_nodes_take_one_timeout_together(
    recorders: dict[str, Recorder], monkeypatch: pytest.MonkeyPatch
) -> None:
    """All are asked how they are at the same time; those that say nothing are named, and not asked for records."""
    asked: set[str] = set()
    page = NodePages.page

    def noted(node: NodePages, *question: Any, **place: Any) -> AuditPage:
        asked.add(node.address)
        return page(node, *question, **place)

    monkeypatch.setattr(NodePages, "page", noted)
    with answering(None) as one, answering(None) as other:
        nodes = ("--endpoints", ",".join([one, other, *recorders]), "--timeout", "2s")
        result = run("query", *nodes, "--format", "jsonl")

    assert (result.exit_code, asked) == (0, {*recorders})
    assert all(
        f"{silent}: it did not answer within 2 s" in result.stderr for silent in (one, other)
    )


def test_nodes_of_different_clusters_are_refused(recorders: dict[str, Recorder]) -> None:
    """Each would fill in what the other does not have: a history of locks that never met."""
    addresses = list(recorders)
    for address, cluster in zip(addresses, ("a" * 32, "b" * 32), strict=True):
        recorders[address].cluster_id = cluster

    result = run("query", "--endpoints", ",".join(addresses), "--format", "jsonl")

    assert (result.exit_code, result.stdout) == (2, "")
    assert f"{addresses[0]} and {addresses[1]} belong to different clusters" in result.stderr


def test_another_node_takes_over(recorders: dict[str, Recorder]) -> None:
    """One that answered is asked again, until it does no more."""
    with closing(Failover(open_nodes(",".join(recorders), 10.0))) as nodes:

        def asked() -> list[str]:
            nodes.page(RowFilter(), 1, 0)
            return [address for address, node in recorders.items() if node.seen(Op.AUDIT_READ)]

        first, again = asked(), asked()
        recorders[first[0]].refuses = True
        then = asked()

    assert (len(first), again, then) == (1, first, [*recorders])


OPEN = open_name(21)
"""Of the kit's log from its 21st entry to its 37th: full blocks to 26, 29 and 34, and 20 is the end of a segment."""


@pytest.fixture
def stopped(tmp_path: Path) -> Path:
    """A data directory as a node leaves it that was stopped after 36 entries."""
    disk = sim_disk()
    log = audit_on(disk)
    log.append(records()[:36])
    log.publish_pending()
    source = SimSource(disk)
    node(tmp_path / "data" / "audit", {name: source.read(name) for name in source.list()})
    return tmp_path / "data"


def flip(file: Path, offset: int) -> None:
    """Flip a bit."""
    content = bytearray(file.read_bytes())
    content[offset] ^= 1
    file.write_bytes(content)


def test_loss_in_the_open_segment_is_reported(stopped: Path) -> None:
    """A block that cannot be read leaves a hole: it is named on stderr, where the answer reaches back to it."""
    whole = tail(stopped, "-n", "100000")
    quiet = run("tail", "--data", stopped, "-n", "100000").stderr
    flip(stopped / "audit" / OPEN, HEADER_SIZE + 30)

    found = run("tail", "--data", stopped, "-n", "100000")
    last = run("tail", "--data", stopped, "-n", "1")

    told = [json.loads(line) for line in found.stdout.splitlines()]
    assert told == [row for row in whole if not 21 <= row["index"] <= 34]
    assert (quiet, found.exit_code, last.stderr) == ("", 0, "")
    assert "the records 21 to 34 are missing" in found.stderr


def test_gap_in_the_first_segment_is_reported(stopped: Path) -> None:
    """Where no segment is finished yet, the one under way says where the records begin."""
    disk = sim_disk()
    log = audit_on(disk)
    log.append(records()[:15])
    log.publish_pending()
    source = SimSource(disk)
    for file in (stopped / "audit").iterdir():
        file.unlink()
    node(stopped / "audit", {name: source.read(name) for name in source.list()})
    flip(stopped / "audit" / open_name(1), HEADER_SIZE + 30)

    last, asked = run("tail", "--data", stopped, "-n", "99"), run("query", "--data", stopped)

    assert "the records 1 to 12 are missing" in last.stderr
    assert "the records 1 to 12 are missing" in asked.stderr


def test_lost_partial_block_is_reported_missing(stopped: Path) -> None:
    """The newest records stand in a file of their own. When it is damaged, nobody knows how many they were."""
    flip(stopped / "audit" / "audit.pending", 100)

    assert "the records from 35 on are missing" in run("tail", "--data", stopped, "-n", "1").stderr


@pytest.mark.parametrize(
    ("file", "offset", "says"),
    [
        (OPEN, HEADER_SIZE + 30, "the records 21 to 34 are"),
        ("audit.pending", 100, "the records from 35 on are"),
    ],
)
def test_query_report_and_sql_warn_of_lost_records(
    stopped: Path, file: str, offset: int, says: str
) -> None:
    """Whoever asks for anything on that disk must not take what is lost for what never was."""
    flip(stopped / "audit" / file, offset)

    asked = (("query",), ("report", "--json"), ("sql", "select 1"))
    found = [run(*command, "--data", stopped) for command in asked]

    assert [(one.exit_code, says in one.stderr) for one in found] == [(0, True)] * 3


def test_verify_fails_for_a_gap_in_the_open_segment(stopped: Path) -> None:
    """It names file and offset, and says what is missing."""
    whole = run("verify", "--data", stopped)
    flip(stopped / "audit" / OPEN, HEADER_SIZE + 30)

    found = run("verify", "--data", stopped)

    assert (whole.exit_code, found.exit_code) == (0, 1)
    assert f"{OPEN} at offset {HEADER_SIZE}: " in found.stderr
    assert "the records 21 to 34 are missing" in found.stderr
