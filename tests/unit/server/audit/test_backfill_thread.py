"""A node fills its gaps from whoever has the segments, believes nobody, and gives up for a while when nobody has them."""

import socket
import threading
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from raftlock.audit import RetentionPolicy
from raftlock.audit.segments.backfill import Part, read_block, read_part
from raftlock.audit.segments.reader import Directory
from raftlock.audit.segments.retention import FETCHED, AuditUsage
from raftlock.audit.segments.verify import verify
from raftlock.replica.handshake import AuditAsk, AuditBlockAsk, Callee, judge_ask
from raftlock.replica.jobs.audit import AuditRunner
from raftlock.replica.jobs.queries import PartJob, RecordsRunner
from raftlock.server.audit import backfill as gaps
from raftlock.server.audit import backfill_thread
from raftlock.server.audit.backfill import Backfiller, BackfillView
from raftlock.storage import OsDisk
from raftlock_wire.ids import NodeId
from tests.unit.audit.kit import CLUSTER, audit_on, records, sim_disk, twin_files
from tests.unit.replica.kit import members_of

PEERS = {NodeId(2): "h:2", NodeId(3): "h:3"}


class Lacking:
    """A node with a gap, and two others, of which each may have what is missing."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr("raftlock.audit.segments.backfill.AUDIT_PART_SIZE_MAX", 400)
        self.folder = folder
        other = audit_on(sim_disk())
        other.append(records()[:150])
        self.log = audit_on(OsDisk(folder))  # type: ignore[arg-type]
        self.log.append(records()[:40])
        self.log.install(snapshot_index=150, state=other.checkpoint())
        self.log.append(records()[150:])
        self.has = {2: sim_disk(), 3: sim_disk()}
        self.asked = 0
        self.rested = 0
        self.wrong: dict[int, int] = {}
        """Node to the number of the part that it gives with another byte."""
        self.lost: set[int] = set()
        self.filler = Backfiller(
            folder,
            cluster_id=CLUSTER,
            keep=RetentionPolicy(),
            ask=self.ask,
            ask_block=lambda *asked: self.ask(*asked, read=read_block),
            fill=AuditRunner(self.log).run,
            throttle=self.rest,
        )

    def rest(self, size: int) -> None:
        """Count what sets the pace."""
        self.rested += size

    def ask(self, peer: int, first: int, last: int, offset: int, read: Any = read_part) -> Part:
        """Answer as a member does."""
        self.asked += 1
        if peer in self.lost:
            raise ConnectionError
        part = read(self.has[peer], first, last, offset)
        if (offset or read is read_block) and part.data and self.wrong.get(peer):
            data = bytearray(part.data)
            data[len(data) // 2] ^= self.wrong[peer]
            return part._replace(data=bytes(data))
        return part

    def fill_up(self) -> int:
        """Fetch until nothing comes any more. Return how many segments came."""
        steps = 0
        while self.filler.step(BackfillView(self.log.kept, PEERS)):
            steps += 1
        return steps


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Lacking:
    """Return a node with a gap."""
    return Lacking(tmp_path, monkeypatch)


def _files(folder: Path) -> dict[str, bytes]:
    directory = Directory(folder)
    return {
        name: directory.read(name) for name in directory.list() if ".seg" in name or ".gap" in name
    }


def test_gap_is_filled_in_parts_from_a_peer_with_the_segments(node: Lacking) -> None:
    """The very bytes, no gap, and the pace is told of every byte: once as it comes, once as it is checked."""
    audit_on(node.has[3]).append(records())

    steps = node.fill_up()

    assert _files(node.folder) == twin_files()
    assert (verify(Directory(node.folder)).gaps, node.filler.filled) == ([], steps)
    assert node.filler.fetched_size < node.rested < 2 * node.filler.fetched_size
    assert node.asked > 2 * steps


def test_forged_segment_is_discarded_and_another_peer_asked(node: Lacking) -> None:
    """One gives bytes that no hash vouches for, and is counted; the other one has the right ones."""
    for disk in node.has.values():
        audit_on(disk).append(records())
    node.wrong[2] = 1

    node.fill_up()

    assert _files(node.folder) == twin_files()
    assert node.filler.refused > 0


@pytest.mark.parametrize("how", ["forges", "lost", "lacks"])
def test_unfillable_gap_keeps_its_marker(node: Lacking, how: str) -> None:
    """Members that forge, do not answer, or have deleted theirs: the directory is what it was."""
    before = _files(node.folder)
    for peer, disk in node.has.items():
        if how != "lacks":
            audit_on(disk).append(records())
        if how == "forges":
            node.wrong[peer] = 4
        if how == "lost":
            node.lost.add(peer)

    assert node.fill_up() == 0
    assert (_files(node.folder), (node.folder / FETCHED).exists()) == (before, False)
    assert (node.filler.refused > 0) == (how == "forges")


def test_segments_that_peers_still_have_are_fetched(node: Lacking) -> None:
    """They have deleted their oldest: the gap ends where theirs begins."""
    keep = RetentionPolicy(size=sum(map(len, twin_files().values())) * 2 // 3)
    audit_on(node.has[2], keep=keep).append(records())

    steps = node.fill_up()

    report = verify(Directory(node.folder))
    assert steps > 0
    assert (report.damages, len(report.gaps)) == ([], 1)


def test_gap_at_a_chain_restart_is_not_filled(node: Lacking) -> None:
    """No hash on this node says what would belong there."""
    audit_on(node.has[2]).append(records())
    for path in node.folder.iterdir():
        path.unlink()
    node.log = audit_on(OsDisk(node.folder), snapshot_index=150)  # type: ignore[arg-type]

    assert (node.log.kept.gaps, node.fill_up(), node.filler.refused) == (1, 0, 0)


def test_nothing_is_fetched_on_a_nearly_full_disk(
    node: Lacking, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What is fetched must never be what fills the disk."""
    audit_on(node.has[2]).append(records())
    monkeypatch.setattr(gaps, "DISK_FREE_MIN", 1 << 60)

    assert node.fill_up() == 0


def test_segment_that_would_not_be_kept_is_not_fetched(node: Lacking) -> None:
    """What this node keeps for its store fills the limit: the header is asked for, and no segment moves in vain."""
    audit_on(node.has[2]).append(records())
    kept = node.log.kept._replace(held=RetentionPolicy().size)

    moved = node.filler.step(BackfillView(kept, PEERS))

    assert (moved, node.asked > 0, node.filler.fetched_size) == (False, True, 0)


def test_nothing_is_asked_without_a_gap_or_without_others(node: Lacking) -> None:
    """A node that is whole, and one that is alone, cost nothing."""
    audit_on(node.has[2]).append(records())

    alone = node.filler.step(BackfillView(node.log.kept, {}))
    whole = node.filler.step(BackfillView(node.log.kept._replace(gaps=0), PEERS))

    assert (alone, whole, node.asked) == (False, False, 0)


# who may ask


FIRST = members_of(3)
ASK = AuditAsk(NodeId(2), f"{2:032x}", NodeId(1), "c", 0, 7, 0)
CALLEE = Callee(NodeId(1), f"{1:032x}", "c", FIRST, FIRST)


@pytest.mark.parametrize(
    ("ask", "reason"),
    [
        (ASK, None),
        (ASK._replace(to_id=NodeId(3)), "node"),
        (ASK._replace(cluster_id="d"), "cluster_id"),
        (ASK._replace(from_incarnation=f"{3:032x}"), "not_member"),
        (ASK._replace(from_id=NodeId(9)), "not_member"),
        (ASK._replace(last=0), "bad_frame"),
        (ASK._replace(first=8), "bad_frame"),
        (ASK._replace(first=-1), "bad_frame"),
        (ASK._replace(last=10**20), "bad_frame"),
        (ASK._replace(offset=-1), "bad_frame"),
        (AuditBlockAsk(*ASK[:4], 7, 1, 0), None),
        (AuditBlockAsk(*ASK[:4], 7, 1, 0)._replace(from_id=NodeId(9)), "not_member"),
        (AuditBlockAsk(*ASK[:4], 7, -1, 0), "bad_frame"),
        (AuditBlockAsk(*ASK[:4], 10**20, 1, 0), "bad_frame"),
        (ASK._replace(offset=1 << 62), "bad_frame"),
    ],
)
def test_only_a_member_gets_a_part(ask: AuditAsk, reason: str | None) -> None:
    """The raw records hold what clients keep to themselves: they go to members only, and for what a segment can have."""
    refusal = judge_ask(ask, CALLEE)

    assert (refusal.reason if refusal is not None else None) == reason


def test_segment_part_is_read_by_the_query_thread(node: Lacking) -> None:
    """By the same thread; a node without an audit has none."""
    audit_on(node.has[2]).append(records())
    last = next(int(name[27:47]) for name in twin_files())

    read = RecordsRunner(node.has[2]).run(PartJob(0, last, 0))  # type: ignore[arg-type]

    assert isinstance(read, Part)
    assert (len(read.data), read.first) == (400, 1)
    assert RecordsRunner(None).run(PartJob(0, last, 0)) == Part()


def test_a_node_ends_while_a_name_is_looked_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A name server that does not answer holds the thread for longer than a node may take to stop."""
    asked, answer = threading.Event(), threading.Event()

    def look_up(*_: Any, **__: Any) -> Any:
        asked.set()
        answer.wait(60)
        raise OSError("no answer")

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(backfill_thread, "POLL_EVERY_S", 0.01)
    monkeypatch.setattr(backfill_thread, "ASK_TIMEOUT_S", 0.1)
    filling = backfill_thread.BackfillThread(
        tmp_path,
        node_id=NodeId(1),
        incarnation="1",
        cluster_id="c",
        keep=RetentionPolicy(),
        view=lambda: BackfillView(AuditUsage(gaps=1), {NodeId(2): "n2:7411"}),
        submit=Mock(),
        tls=lambda: None,
    )
    monkeypatch.setattr(
        filling.filler, "step", lambda _: filling._ask(AuditAsk, 2, 0, 1, 0).size > 0
    )
    monkeypatch.setattr(threading, "excepthook", lambda _: None)
    filling.start()
    asked.wait(60)
    threading.Timer(5, answer.set).start()
    filling.stop()

    assert not answer.is_set()
    answer.set()
    filling._thread.join()
