"""Nodes that install snapshots lose no audit record between them, and know which members they still need."""

import random

import pytest

from raftlock.audit import AuditLog, CutRule, RetentionPolicy
from raftlock.audit.segments.backfill import read_block, read_part
from raftlock.audit.segments.format import encode_block
from raftlock.audit.segments.fragments import FRAGMENTS_MAX, fragments
from raftlock.audit.segments.reader import Directory, Follower
from raftlock.audit.segments.verify import verify
from raftlock.replica.jobs.audit import AuditRunner
from raftlock.server.audit import backfill
from raftlock.server.audit.backfill import Backfiller, BackfillView
from raftlock.storage import OsDisk
from tests.properties import examples
from tests.unit.audit.kit import CLUSTER, records

ONE_SEGMENT = CutRule(block_size=700)
SEGMENTS = CutRule(block_size=700, segment_size=12_000)


class Node:
    """An audit log and its backfill, among the `nodes` that are its fellow members."""

    def __init__(self, nodes, folder, rule, keep=None):
        self.id = max(nodes, default=0) + 1
        nodes[self.id] = self
        self.nodes, self.rule, self.keep = nodes, rule, keep or RetentionPolicy()
        self.files = Directory(folder / str(self.id))
        self.files.path.mkdir()
        self.snapshot, self.is_up, self.forges = (0, None), True, False
        self.start()

    def start(self):
        self.log = AuditLog(
            OsDisk(self.files.path), cluster_id=CLUSTER, rule=self.rule, keep=self.keep
        )
        self.log.recover(snapshot_index=self.snapshot[0], state=self.snapshot[1])
        self.filler = Backfiller(
            self.files.path,
            cluster_id=CLUSTER,
            keep=self.keep,
            ask=lambda peer, *place: self.nodes[peer].answer(read_part, place),
            ask_block=lambda peer, *place: self.nodes[peer].answer(read_block, place),
            fill=AuditRunner(self.log).run,
            throttle=lambda _: None,
        )

    def answer(self, read, place):
        if not self.is_up:
            raise ConnectionRefusedError
        part = read(self.files, *place)
        forged = encode_block(b"a valid block of other records")
        return part._replace(size=len(forged), data=forged) if self.forges else part

    def apply(self, index):
        self.log.append(records()[:index])
        self.log.publish_pending()
        return self

    def install(self, leader):
        self.snapshot = leader.snapshot = (leader.log.last_index, leader.log.checkpoint())
        self.log.install(snapshot_index=self.snapshot[0], state=self.snapshot[1])
        return self

    def step(self, **view):
        log, others = self.log, {peer: "" for peer in self.nodes if peer != self.id}
        return self.filler.step(
            BackfillView(
                log.kept, others, missing_from=log.missing_from, lacking=log.lacking, **view
            )
        )

    def fetch(self, **view):
        """Fetch what can be had, and return the members that are still needed."""
        while self.step(**view) or self.step(**view):
            pass
        return set(self.filler.needs.peers)

    def readable(self):
        self.log.publish_pending()
        assert verify(self.files).damages == []
        return [record.entry for record in Follower(self.files).poll()]


@pytest.fixture
def new(tmp_path):
    nodes = {}
    yield lambda rule=ONE_SEGMENT, keep=None: Node(nodes, tmp_path, rule, keep)
    for node in nodes.values():
        node.log.close()


def entries(count):
    return [recorded.entry for recorded in records()[:count]]


@pytest.mark.parametrize("rule", [ONE_SEGMENT, SEGMENTS])
def test_a_new_member_fetches_everything_before_the_open_segment_ends(new, rule):
    old = new(rule).apply(150)
    joined = new(rule).install(old).apply(160)
    assert joined.log.lacking is not None

    assert joined.fetch() == set()

    assert (joined.readable(), fragments(joined.files)) == (entries(160), [])
    joined.log.close()
    joined.start()
    assert joined.apply(300).readable() == entries(300)


@pytest.mark.parametrize(("rule", "index"), [(ONE_SEGMENT, 60), (SEGMENTS, 300)])
def test_a_segment_survives_when_all_nodes_install_a_snapshot_within_it(new, rule, index):
    first = new(rule).apply(10)
    second = new(rule).install(first).apply(20)
    third = new(rule).install(second).apply(30)
    first.install(third)
    assert {node.log.missing_from for node in (first, second, third)} == {1}

    for node in (first, second, third):
        node.apply(index)
    for node in (first, second, third):
        assert (node.fetch(), node.readable()) == (set(), entries(index))


@pytest.mark.parametrize("seed", range(examples(10)))
def test_no_order_of_snapshots_and_restarts_loses_a_record(new, seed):
    rng, nodes = random.Random(seed), [new(SEGMENTS) for _ in range(3)]
    for _ in range(12):
        node, leader = rng.choice(nodes), max(nodes, key=lambda one: one.log.last_index)
        if node is not leader and rng.random() < 0.7:
            node.install(leader)
        node.apply(node.log.last_index + rng.randrange(1, 20))
        if rng.random() < 0.3:
            node.log.close()
            node.start()
        if rng.random() < 0.1:
            node.step()

    for node in 2 * nodes:
        node.apply(300).fetch()

    assert [node.readable() for node in nodes] == 3 * [entries(300)]


def test_forged_blocks_are_not_installed(new):
    liar = new().apply(150)
    joined = new().install(liar)
    liar.forges = True

    assert joined.fetch() == {liar.id}
    assert (joined.filler.refused > 0, joined.log.missing_from) == (True, 1)


def test_blocks_fetched_for_an_earlier_snapshot_are_not_installed(new):
    old = new().apply(100)
    joined = new().install(old)
    lacked = joined.log.lacking
    joined.install(old.apply(150))

    assert not joined.filler.step(
        BackfillView(joined.log.kept, {old.id: ""}, missing_from=1, lacking=lacked)
    )
    assert (joined.fetch(), joined.readable()) == (set(), entries(150))


def test_fragments_are_bounded_and_give_way_to_the_log(new):
    old, lagging = new(), new()
    for index in range(20, 300, 20):
        lagging.install(old.apply(index)).apply(index + 10)
    assert len(fragments(lagging.files)) == FRAGMENTS_MAX + 1

    lagging.log.fit(-1)

    assert len(fragments(lagging.files)) == 1


def test_all_members_are_needed_while_records_are_being_fetched(new):
    old, other = new(SEGMENTS).apply(300), new(SEGMENTS)
    joined = new(SEGMENTS).install(old)

    assert joined.step()
    assert joined.filler.needs.peers == {old.id, other.id}


def test_an_older_release_is_needed_until_it_finishes_the_open_segment(new):
    old = new(SEGMENTS).apply(150)
    joined = new(SEGMENTS).install(old)

    assert joined.fetch(older=frozenset({old.id})) == {old.id}
    assert joined.log.kept.segments == old.log.kept.segments > 0
    old.apply(300)
    assert joined.apply(300).fetch(older=frozenset({old.id})) == set()
    assert joined.readable() == entries(300)


def test_the_holders_of_all_fragments_are_needed_while_one_is_down(new):
    first = new().apply(50)
    second = new().install(first).apply(100)
    joined = new().install(second)
    second.is_up = False

    assert joined.fetch() == {first.id, second.id}


def test_a_member_is_needed_while_its_records_do_not_fit_on_the_disk(new, monkeypatch):
    old = new(SEGMENTS).apply(150)
    joined = new(SEGMENTS).install(old)
    monkeypatch.setattr(backfill, "DISK_FREE_MIN", 1 << 60)

    assert joined.fetch() == {old.id}


def test_a_member_is_needed_for_records_that_precede_a_lost_segment(new):
    old = new(SEGMENTS).apply(300)
    (old.files.path / old.files.segments()[1][2]).unlink()

    assert new(SEGMENTS).install(old).fetch() == {old.id}


@pytest.mark.parametrize("dropped_by", ["old", "joined"])
def test_records_that_retention_drops_are_not_needed(new, dropped_by):
    keep = {dropped_by: RetentionPolicy(size=10_000)}
    joined = new(SEGMENTS, keep.get("joined")).install(new(SEGMENTS, keep.get("old")).apply(300))

    assert joined.fetch() == set()
    assert joined.readable()[0].index > 1


def test_shipped_records_are_not_needed(new):
    old = new(SEGMENTS).apply(300)
    joined = new(SEGMENTS).install(old)
    shipped = [(1, old.files.segments()[-1][1])]
    assert joined.step(shipped=shipped)
    old.is_up = False

    assert (joined.fetch(shipped=shipped), joined.fetch()) == (set(), {old.id})
