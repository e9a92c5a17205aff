"""When a watch cannot go on, it is told so; and no watch takes unbounded memory or time (P7)."""

import copy

import pytest

from raftlock.locks.store import index, name_index
from raftlock.raft.log import Log
from raftlock.replica.watches import watches as watches_module
from raftlock.replica.watches.history import History
from raftlock_wire import limits
from raftlock_wire.messages import ListBy, Op
from raftlock_wire.status import Status
from raftlock_wire.watching import Cursor
from tests.unit.census import census
from tests.unit.replica.kit import CLUSTER_ID, MS, Nodes
from tests.unit.replica.watch_kit import Locker, Observer, shared, told, watching

WATCH = int(Op.WATCH)


@pytest.fixture
def nodes() -> Nodes:
    nodes = Nodes()
    nodes.lead()
    nodes.run(60)
    return nodes


def test_too_old_cursor_resends_the_holders(nodes, monkeypatch):
    monkeypatch.setattr(limits, "WATCH_HISTORY_SIZE_MAX", 2_000)
    observer, ann = watching(nodes, "r"), Locker(nodes)
    ann.hold("r")
    ann.cycle("other", 10)
    observer.open(nodes.follower())

    assert told(observer.drain()) == ["reset too_old", "holder r", "synced"]


def test_surge_of_changes_is_delivered_but_not_retained(nodes, monkeypatch):
    monkeypatch.setattr(limits, "WATCH_HISTORY_PER_S_MAX", 10)
    monkeypatch.setattr(limits, "WATCH_HISTORY_BURST_MAX", 8)
    steady, moving, ann = watching(nodes, "r"), watching(nodes, "r"), Locker(nodes)
    ann.cycle("other", 10)
    token = ann.hold("r")
    nodes.run(60)
    moving.open(nodes.follower())
    assert told(moving.drain()) == ["reset too_old", "holder r", "synced"]
    nodes.run(1_000)
    ann.release("r", token)
    moving.open(nodes.leader())

    assert told(moving.drain()) == ["ended r released"]
    assert told(steady.drain()) == ["granted r", "ended r released"]


@pytest.mark.parametrize("cursor", [Cursor("another", 1, 0), Cursor(CLUSTER_ID, 10**9, 0)])
def test_cursor_of_another_log_resends_the_holders(nodes, cursor):
    Locker(nodes).hold("r")
    observer = Observer(nodes, "r", cursor=cursor)
    observer.open()
    nodes.run(limits.WATCH_PROGRESS_MS)

    assert told(observer.drain()) == ["reset unknown", "holder r", "synced"]


def test_an_idle_watch_keeps_a_cursor_that_other_nodes_can_serve(nodes, monkeypatch):
    monkeypatch.setattr(limits, "WATCH_HISTORY_SIZE_MAX", 2_000)
    observer, ann = watching(nodes, "r"), Locker(nodes)
    ann.cycle("other", 10)
    nodes.run(limits.WATCH_PROGRESS_MS)
    assert observer.drain() == []
    ann.hold("r")
    observer.open(nodes.follower())

    assert told(observer.drain()) == ["granted r"]


def test_a_stopping_node_sends_the_latest_cursor(nodes):
    node = nodes.follower()
    observer = watching(nodes, "r", node)
    Locker(nodes).cycle("other")
    nodes.run(60)
    nodes.replicas[node].stop()
    observer.drain()

    assert observer.reader.cursor.log_index == nodes.replicas[node].applied_index + 1


def test_snapshot_that_skips_entries_resends_the_holders(nodes):
    node = nodes.follower()
    observer = watching(nodes, "r", node)
    resumer = Observer(nodes, "r", cursor=observer.reader.cursor)
    nodes.frozen.add(node)
    Locker(nodes).hold("r")
    table, replica = nodes.table(), nodes.replicas[node]
    # Only the table is replaced here, so the node must hear no more from Raft.
    nodes.isolate(node)
    nodes._waiting[node].clear()
    replica.raft.applied = lambda _index: None
    replica.applier.installed(copy.deepcopy(table), table.applied_index)
    nodes.frozen.clear()
    resumer.open(node)

    assert told(observer.drain()) == ["reset snapshot", "holder r", "synced"]
    assert told(resumer.drain()) == ["reset too_old", "holder r", "synced"]


@pytest.mark.parametrize("bound", ["WATCH_BACKLOG_SIZE_MAX", "WATCH_BACKLOGS_SIZE_MAX"])
def test_slow_watcher_is_reset_and_delays_no_other(nodes, monkeypatch, bound):
    monkeypatch.setattr(limits, bound, 3_000)
    slow, quick, ann = watching(nodes, "r"), watching(nodes, "r"), Locker(nodes)
    watches, sizes = nodes.replicas[nodes.leader()].watches, []
    for _ in range(20):
        ann.cycle("r")
        quick.read()
        sizes.append(watches.backlog_size)
    ann.hold("r")
    nodes.run(limits.WATCH_PROGRESS_MS)

    assert told(quick.drain()) == ["granted r", "ended r released"] * 20 + ["granted r"]
    assert told(slow.drain()) == ["granted r", "reset slow", "holder r", "synced"]
    assert [len(event.changes) for event in slow.events] == [0, 1, 0, 1]
    assert (2_000 < max(sizes) <= 3_000, watches.backlog_size) == (True, 0)


@pytest.mark.parametrize("node_of", [Nodes.leader, Nodes.follower])
def test_a_node_that_is_cut_off_says_so_in_time(nodes, node_of):
    node = node_of(nodes)
    observer = watching(nodes, "r", node)
    nodes.isolate(node)
    nodes.run(limits.WATCH_CUT_OFF_MS - 200)
    observer.read()
    assert not observer.ended
    nodes.run(200 + 600)
    observer.read()

    assert observer.ended == "cut_off"
    assert observer.open(node)[1:3] == (Status.NO_QUORUM, False)


def test_a_watch_on_a_follower_outlasts_a_failover(nodes):
    old, node = nodes.leader(), nodes.follower()
    observer = watching(nodes, "r", node)
    nodes.frozen.add(old)
    nodes.run(limits.WATCH_CUT_OFF_MS + 1_000)
    Locker(nodes).hold("r")

    assert (told(observer.drain()), observer.ended) == (["granted r"], "")


def test_the_watches_of_a_connection_and_of_a_node_are_bounded(nodes, monkeypatch):
    monkeypatch.setattr(limits, "WATCHES_PER_CONNECTION_MAX", 2)
    nodes.replicas[1].watches.watches_max = 3
    one, other = nodes.connect(1), nodes.connect(1)
    tries = [(one, 1), (one, 1), (one, 2), (one, 3), (other, 1), (other, 2)]
    answers = [nodes.ask(conn, (WATCH, 5, watch, False, "r", None)) for conn, watch in tries]
    nodes.ask(one, (int(Op.WATCH_ACK), 6, 1, False))

    assert [answer[1:] for answer in answers] == [
        (Status.OK, True),
        (Status.BAD_REQUEST, False, "watch", "1 is open on this connection"),
        (Status.OK, True),
        (Status.QUOTA_EXCEEDED, False, "watches_per_connection", 2),
        (Status.OK, True),
        (Status.QUOTA_EXCEEDED, False, "watches", 3),
    ]
    assert nodes.ask(other, (WATCH, 5, 2, False, "r", None))[1] == Status.OK


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ((0, False, "r", None), "watch"),
        ((1, False, "", None), "name"),
        ((1, True, "x" * 513, None), "name"),
        ((1, True, "", ("c", 0, 0)), "after"),
        ((1, True, "", ("c", 1, -1)), "after"),
        ((1, True, "", "c:1:0"), "after"),
    ],
)
def test_a_bad_watch_is_told_its_field(nodes, fields, field):
    assert nodes.ask(nodes.connect(1), (WATCH, 5, *fields))[1:4] == (
        Status.BAD_REQUEST,
        False,
        field,
    )


def test_a_turn_serves_a_bounded_number_of_watchers(nodes):
    conn, ann = nodes.connect(nodes.leader()), Locker(nodes)
    nodes.send(conn, *[(WATCH, i, i, False, "r", None) for i in range(1, 1_001)])
    nodes.run(20)
    nodes.took(conn)
    ann.hold("r")
    counts = [len(nodes.took(conn))]
    for _ in range(10):
        nodes.step()
        counts.append(len(nodes.took(conn)))

    assert sum(counts) == 1_000
    assert max(counts) <= watches_module.TURN_WORK_MAX // watches_module.EVENT_WORK


def test_a_node_wakes_for_watchers_that_did_not_fit_into_a_turn(nodes):
    leader = nodes.leader()
    conn = nodes.connect(leader)
    nodes.send(conn, *[(WATCH, i, i, False, "r", None) for i in range(1, 1_001)])
    nodes.step(20 * MS)

    assert nodes.wakes[leader] == nodes.now_us


def test_many_holders_come_in_bounded_events_once_the_index_is_built(nodes, monkeypatch):
    monkeypatch.setattr(name_index, "LIST_MERGE_MAX", 50)
    monkeypatch.setattr(name_index, "SLICE_BUILT", 500)
    claims = [shared("p/many")] * 1_200 + [f"p/{i}" for i in range(300)]
    tokens = Locker(nodes).hold_each(claims)
    observer = Observer(nodes, "p/", prefix=True)
    observer.open()

    assert sorted(one.token for one in observer.drain()[1:-1]) == tokens
    assert [len(event.changes) for event in observer.events] == [0, 1_000, 500]


def test_watch_that_needs_the_index_starts_building_it_at_once(nodes, monkeypatch):
    """The watch asks for every turn while it waits, so the node would spin."""
    monkeypatch.setattr(name_index, "LIST_MERGE_MAX", 50)
    Locker(nodes).hold_each([f"p/{i}" for i in range(100)])
    nodes.run(100)
    nodes.step(60 * MS)
    observer = Observer(nodes, "p/", prefix=True)
    observer.open()

    for _ in range(25):
        nodes.step(1)

    assert not any(replica.table.index.wants_turn for replica in nodes.replicas.values())


def test_the_holders_continue_past_a_full_leaf_of_the_index():
    nodes = Nodes(1)
    nodes.lead()
    ann = Locker(nodes)
    ann.hold_each([f"p/{i:04}" for i in range(index.LEAF_MAX + 1)])
    watching(nodes, "p/", prefix=True)
    index_of_names = nodes.table().index.ready(ListBy.PREFIX, "p/")
    first_leaf = index_of_names.leaves[""]
    ann.hold_each([f"p/0000/{i}" for i in range(index.LEAF_MAX - len(first_leaf))])
    observer = Observer(nodes, "p/", prefix=True)
    observer.open()

    assert len(observer.drain()) == nodes.table().lock_count + 2
    assert len(index_of_names.leaves[""]) == index.LEAF_MAX


def test_closed_watches_leave_nothing_behind(nodes):
    """Closed by its client, with its connection, and before it was opened."""
    ann, replica = Locker(nodes), nodes.replicas[nodes.leader()]

    def kept():
        found = census(replica, without=(Log, History))
        return {owner: found[owner] for owner in ("Watches", "Watcher", "Feeds", "Feed")}

    before = kept()
    closed, gone = watching(nodes, "r"), watching(nodes, "r", prefix=True)
    ann.cycle("r", 3)
    assert kept() != before
    closed.acknowledge(more=False)
    nodes.send(gone.conn, (WATCH, 5, 5, False, "late", None))
    nodes.disconnect(gone.conn)
    nodes.run(10)

    assert (kept(), replica.watches.backlog_size) == (before, 0)
