"""A watch of keys gets every change in whole revisions, or is told that it cannot; within bounds."""

import copy

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.replica.watches.keys import idle, prompt_commits, watcher
from raftlock.replica.watches.watches import EVENT_WORK, TURN_WORK_MAX
from raftlock_wire import limits
from raftlock_wire.keys import NO_END, KeyEvent, KeyValue, Put, Txn, in_range
from raftlock_wire.requests import (
    AckKeyEvents,
    CancelKeyWatch,
    CompactKeys,
    FlushKeyWatch,
    Recover,
    WatchKeys,
    WriteKeys,
)
from raftlock_wire.status import Status
from tests.unit.replica.key_kit import Gateway, changes
from tests.unit.replica.kit import Nodes, fail_over


@pytest.fixture
def nodes():
    nodes = Nodes()
    nodes.lead()
    nodes.run(100)
    return nodes


@pytest.fixture
def writer(nodes):
    return Gateway(nodes)


@pytest.fixture(params=[Nodes.leader, Nodes.follower])
def node(nodes, request):
    return request.param(nodes)


@pytest.fixture
def reader(nodes, node):
    return Gateway(nodes, node)


def puts(*keys, value=b""):
    return Txn((), tuple(Put(key, value) for key in keys))


def compact_all(writer):
    """Forget all events so far, and return the floor."""
    floor = writer.put(b"other")
    assert writer.ask(CompactKeys, floor)[1] == Status.OK
    writer.nodes.run(100)
    return floor


def test_a_watch_starts_at_its_revision_and_ends_with_its_event(writer, reader):
    _, second, _, third = [writer.put(key) for key in (b"a", b"a", b"b", b"a")]
    writer.nodes.run(100)
    watch = reader.watch(b"a", start=second)
    event = reader.event()
    writer.put(b"a")

    assert changes(event) == [(b"a", second), (b"a", third)]
    assert (event.watch, event.revision, event.next_start) == (watch, third, third + 1)
    assert reader.events() == []


@pytest.mark.parametrize("prev_kv", [False, True])
def test_a_watch_from_now_gets_only_later_changes(writer, reader, prev_kv):
    first = writer.put(b"a/1", b"old")
    writer.nodes.run(100)
    reader.watch(b"a/", b"a0", prev_kv=prev_kv)
    writer.write(puts(b"a", b"a0"))
    assert reader.events() == []
    deleted = writer.delete(b"a/1")

    previous = KeyValue(b"a/1", b"old", first, first, 1, 0) if prev_kv else None
    assert list(reader.event().events) == [
        KeyEvent(KeyValue(b"a/1", b"", 0, deleted, 0, 0), previous)
    ]


def test_a_watch_from_a_future_revision_waits_for_it(writer, reader):
    start = writer.put(b"a") + 2
    watch = reader.watch(b"a", start=start)
    early = writer.put(b"a")
    assert reader.events() == []
    reader.ask(FlushKeyWatch, watch)
    flushed = reader.event()
    reader.watch(b"a", start=flushed.next_start)

    assert (flushed.revision, flushed.next_start) == (early, start)
    assert writer.put(b"a") == start
    assert changes(reader.event()) == [(b"a", start)]


@pytest.mark.parametrize(
    ("module", "bound", "most"), [(limits, "KEY_WATCH_BATCH_SIZE", 1), (watcher, "SLICE_EVENTS", 2)]
)
def test_a_full_batch_never_splits_a_revision(writer, monkeypatch, module, bound, most):
    monkeypatch.setattr(module, bound, most)
    revisions = [writer.write(puts(b"a", b"b", b"c")) for _ in range(3)]

    events = writer.follow(b"a", NO_END, start=revisions[0])

    assert [changes(event) for event in events] == [
        [(key, revision) for key in (b"a", b"b", b"c")] for revision in revisions
    ]
    assert [event.revision for event in events] == revisions


def test_a_range_below_the_floor_is_compacted(writer, reader):
    start = writer.put(b"a")
    floor = compact_all(writer)
    reader.watch(b"a", b"b", start=start)
    event = reader.event()
    reader.watch(b"a", NO_END, start=floor)

    assert (event.end, event.floor, changes(event)) == ("compacted", floor, [])
    assert changes(reader.event()) == [(b"other", floor)]


@pytest.mark.parametrize("opened", ["before", "after"])
def test_one_key_that_had_not_changed_is_watched_from_below_the_floor(writer, monkeypatch, opened):
    monkeypatch.setattr(watcher, "SLICE_EVENTS", 1)
    start = writer.put(b"a") + 1
    writer.put(b"other")
    compact_all(writer)
    writer.put(b"other")
    if opened == "before":
        writer.watch(b"a", start=start)
    deleted = writer.delete(b"a")
    if opened == "after":
        writer.watch(b"a", start=start)

    event = writer.event()
    assert (event.end, changes(event)) == (None, [(b"a", deleted)])


@pytest.mark.parametrize("later", [None, Gateway.put])
@pytest.mark.parametrize("forgotten", [Gateway.put, Gateway.delete])
def test_one_key_whose_change_is_forgotten_is_compacted(writer, forgotten, later):
    writer.put(b"a")
    start = forgotten(writer, b"a")
    compact_all(writer)
    if later:
        later(writer, b"a")
    writer.watch(b"a", start=start)

    assert writer.event().end == "compacted"


def test_an_idle_watch_never_falls_behind_the_floor(writer, reader):
    flushed, woken = reader.watch(b"a", b"b"), reader.watch(b"a", b"b")
    writer.put(b"other")
    floor = compact_all(writer)
    reader.ask(FlushKeyWatch, flushed)
    progress = reader.event()
    revision = writer.put(b"a")
    event = reader.event()

    assert (progress.end, progress.revision, changes(progress)) == (None, floor, [])
    assert (event.watch, changes(event)) == (woken, [(b"a", revision)])


def test_a_revision_too_large_for_the_ring_reaches_its_watches(writer, monkeypatch):
    monkeypatch.setattr(limits, "KEY_EVENTS_SIZE_MAX", 1_000)
    own, _ = writer.watch(b"a", b"b"), writer.watch(b"b", b"c")
    large = writer.put(b"a", bytes(2_000))
    event = writer.event()
    revision = writer.put(b"b")

    assert (event.watch, event.end, changes(event)) == (own, None, [(b"a", large)])
    assert changes(writer.event()) == [(b"b", revision)]


@pytest.mark.parametrize("is_compacted", [False, True])
def test_a_snapshot_loses_no_change_silently(nodes, writer, is_compacted):
    node = nodes.follower()
    reader, replica = Gateway(nodes, node), nodes.replicas[node]
    reader.watch(b"a", b"b")
    nodes.run(5)
    # Only the table is replaced here, so the node must hear no more from Raft.
    nodes.isolate(node)
    revision = writer.put(b"a")
    if is_compacted:
        compact_all(writer)
    replica.raft.applied = lambda _index: None
    replica.applier.installed(copy.deepcopy(nodes.table()), nodes.table().applied_index)

    event = reader.event()
    expected = ("compacted", []) if is_compacted else (None, [(b"a", revision)])
    assert (event.end, changes(event)) == expected


def test_a_recovery_ends_every_watch(nodes, writer, reader):
    writer.put(b"a")
    nodes.run(100)
    for key, range_end in ((b"a", b""), (b"a", b"b"), (b"absent", b"")):
        reader.watch(key, range_end)
    nodes.replicas[nodes.leader()].leadership.batcher.command(Recover(0, 0, 0))

    assert [event.end for event in reader.events(100)] == ["compacted"] * 3


def test_a_node_that_is_cut_off_says_so_and_where_to_continue(nodes, node, writer, reader):
    reader.watch(b"a", b"b")
    revision = writer.put(b"other")
    nodes.run(100)
    nodes.isolate(node)
    assert reader.events(limits.WATCH_CUT_OFF_MS - 200) == []

    event = reader.event(200 + 600)
    assert (event.end, event.next_start) == ("cut_off", revision + 1)
    assert reader.ask(WatchKeys, 1, b"a", b"", 0, False)[1] == Status.NO_QUORUM


def steps_until_event(reader, writer):
    """Return the milliseconds from the answer to a write until its event."""
    writer.put(b"a")
    return reader.nodes.until(lambda: reader.nodes.received(reader.conn))


def test_a_follower_wakes_a_watch_without_waiting_for_a_heartbeat(nodes, writer):
    reader = Gateway(nodes, nodes.follower())
    delays = []
    for pause_ms in (0, 7, 2_000):
        reader.watch(b"a")
        nodes.run(pause_ms)
        # After an entry, a follower without watches lets further ones accumulate.
        writer.ask_each(WriteKeys, *[(Put(b"other"),)] * 16)
        nodes.run(3)
        delays.append(steps_until_event(reader, writer))
        reader.event()

    assert max(delays) <= 1


@pytest.mark.parametrize("late_ms", [2, 9])
def test_a_follower_whose_write_came_after_the_commit_is_told_at_once(nodes, writer, late_ms):
    node, leader = nodes.follower(), nodes.leader()
    reader = Gateway(nodes, node)
    reader.watch(b"a")
    nodes.slow_disks.add(node)
    writer.put(b"a")
    nodes.run(late_ms)
    nodes.wanted_turn.clear()
    nodes.disk_goes_on(node)

    assert nodes.until(lambda: nodes.received(reader.conn)) <= 3
    assert next(wanted for to, _, wanted in nodes.wanted_turn if to == leader)


def test_a_watch_outlasts_a_failover_and_is_as_prompt():
    nodes = Nodes()
    old = nodes.lead()
    nodes.run(100)
    readers = {node: Gateway(nodes, node) for node in nodes.replicas if node != old}
    for reader in readers.values():
        reader.watch(b"a")
    del readers[fail_over(nodes)]
    (reader,) = readers.values()

    assert steps_until_event(reader, Gateway(nodes)) <= 1
    assert len(reader.event().events) == 1


def test_without_watches_a_write_costs_no_round_and_keeps_no_events(nodes, writer):
    reader = Gateway(nodes, nodes.follower())
    reader.ask(CancelKeyWatch, reader.watch(b"a"))
    nodes.run(prompt_commits.ASKED_FOR_US // 1_000 + 50)
    state = nodes.replicas[nodes.leader()].raft.state
    before = state.round
    writer.put(b"a")

    assert reader.events(100) == []
    assert state.round == before
    assert not any(one.key_watches in one.applier.observers for one in nodes.replicas.values())


def test_watches_are_bounded_and_close_with_their_connection(nodes, monkeypatch):
    monkeypatch.setattr(limits, "KEY_WATCHES_MAX", 3)
    first, second = Gateway(nodes), Gateway(nodes)

    def open_each(gateway, *ids):
        answers = gateway.ask_each(WatchKeys, *[(watch, b"a", b"", 0, False) for watch in ids])
        return [answer[3] if answer[1] else "ok" for answer in answers]

    assert open_each(first, 1, 1, 2) == ["ok", "watch", "ok"]
    assert open_each(second, 1, 2) == ["ok", "key_watches"]
    nodes.disconnect(first.conn)
    assert open_each(second, 2) == ["ok"]
    assert nodes.replicas[nodes.leader()].key_watches.count == 2


def test_a_connection_that_does_not_read_gets_one_window_and_delays_nobody(nodes, writer):
    slow, quick = Gateway(nodes), Gateway(nodes)
    for _ in range(7):
        slow.watch(b"a")
    quick.watch(b"a")
    writer.put(b"a", bytes(limits.KEY_WATCH_WINDOW_SIZE // 4))

    assert [event.wants_ack for event in slow.events(100)] == [False, False, False, True]
    assert len(quick.events()) == 1
    slow.ask(AckKeyEvents)
    assert [event.wants_ack for event in slow.events()] == [False] * 3


@pytest.mark.parametrize("pause_ms", [10, 11, 12])
def test_many_watches_of_one_key_are_served_in_turns_without_a_pause(nodes, writer, pause_ms):
    """The pauses differ so that the write is applied in a turn that is no tick at least once."""
    count, leader = 1_000, nodes.leader()
    crowd, other = Gateway(nodes), Gateway(nodes)
    crowd.ask_each(WatchKeys, *[(watch + 1, b"a", b"", 0, False) for watch in range(count)])
    other.watch(b"a")
    nodes.run(pause_ms)
    writer.put(b"a")

    assert 0 < len(nodes.received(crowd.conn)) <= TURN_WORK_MAX // EVENT_WORK
    assert len(nodes.received(other.conn)) == 1
    for _ in range(4):
        assert nodes.wakes[leader] == nodes.now_us
        nodes.step()
    assert len(crowd.events(20)) == count


keys = st.lists(st.sampled_from(b"\0ab\xff"), max_size=3).map(bytes)
ranges = st.tuples(keys, keys)


@given(st.lists(st.tuples(st.lists(ranges, max_size=12), st.lists(keys, max_size=20)), max_size=5))
def test_changes_wake_exactly_the_watches_of_their_keys(rounds):
    index, waiting = idle.IdleWatchers(), []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(idle, "BLOCK_WATCHES", 2)
        for opened, changed in rounds:
            for key, range_end in opened:
                waiting.append(watcher.KeyWatcher(1, WatchKeys(1, 1, key, range_end, 0, False), 1))
                index.add(waiting[-1])
            if waiting:
                assert index.remove(waiting.pop(len(waiting) // 2))
            events = [
                KeyEvent(KeyValue(key, b"", 0, at, 0, 0), None) for at, key in enumerate(changed)
            ]
            first_changes = {
                one: at
                for one in waiting
                for at, key in reversed(list(enumerate(changed)))
                if in_range(key, one.request.key, one.request.range_end)
            }

            woken = dict(index.take_changed(events))

            assert woken == first_changes
            waiting = [one for one in waiting if one not in woken]
    assert index.take_all() == waiting
