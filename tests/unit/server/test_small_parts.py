"""The server's small parts: rounds that answers wait for, the outbox, connections, and when a snapshot is saved."""

import itertools
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.locks import LockTable
from raftlock.locks.snapshot import STEP_WORK
from raftlock.raft import PeerView
from raftlock.server.auditing import Auditing
from raftlock.server.clients import Clients
from raftlock.server.door import nothing
from raftlock.server.effects import Effects
from raftlock.server.jobs import SaveSnapshotJob
from raftlock.server.origin import Origin
from raftlock.server.outbox import Outbox
from raftlock.server.peer_codec import FORWARD_RESULT, decode
from raftlock.server.reads import Read, Reads, Renewal, RenewItem
from raftlock.server.snapshots import AWAY_US, PART_SIZE, PAUSE_US, Snapshots, log_size_due
from raftlock_wire.codec import pack, unpack
from raftlock_wire.entry import ENTRY_OVERHEAD_SIZE, Entry, EntryKind, SnapshotMeta
from raftlock_wire.ids import NO_NODE, Index, NodeId, Term
from raftlock_wire.limits import FRAME_MESSAGES_MAX, NUMBER_MAX
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.unit.locks.kit import Log
from tests.unit.server.kit import members_of


def origin(conn_id: int = 1, *, node: int = 0) -> Origin:
    """Return a connection, of this node or behind another."""
    return Origin(node=NodeId(node), conn_id=conn_id, principal="", address="host:1")


def read(number: int) -> Read:
    """Return a request that waits."""
    return Read(origin(), (int(Op.CHECK), number, "r", 1), 0)


# reads (L4)


def test_what_comes_after_a_round_began_waits_for_the_next() -> None:
    """Its confirmation says nothing of who led when this came: the answer needs a round sent after it (L4)."""
    reads = Reads()
    reads.add(read(1))
    reads.round_begins(7)
    reads.add(read(2))

    confirmed = [[r.request[1] for r in reads.confirmed(7) if isinstance(r, Read)]]
    reads.round_begins(8)
    confirmed += [[r.request[1] for r in reads.confirmed(n) if isinstance(r, Read)] for n in (7, 9)]

    assert confirmed == [[1], [], [2]]


def test_one_round_is_under_way_at_a_time() -> None:
    """The next begins when it is confirmed, for all that came meanwhile."""
    reads = Reads()
    wants = [reads.wants_round]
    reads.add(read(1))
    wants.append(reads.wants_round)
    reads.round_begins(1)
    reads.add(read(2))
    wants.append(reads.wants_round)
    reads.confirmed(1)
    wants.append(reads.wants_round)

    assert wants == [False, True, False, True]


def test_a_round_confirms_those_before_it_too() -> None:
    """Rounds are numbered: a majority that answered the third answered for the second (thesis 6.4)."""
    reads = Reads()
    for number in (1, 2, 3):
        reads.add(read(number))
        reads.round_begins(number)

    assert [r.request[1] for r in reads.confirmed(2) if isinstance(r, Read)] == [1, 2]


def test_drain_gives_back_what_was_asked_and_what_was_not() -> None:
    """When leadership is lost each gets an answer (R4)."""
    reads = Reads()
    reads.add(read(1))
    reads.round_begins(1)
    reads.add(read(2))

    drained = reads.drain()

    assert ([r.request[1] for r in drained if isinstance(r, Read)], reads.drain()) == ([1, 2], [])


@pytest.mark.parametrize(
    ("second", "final"),
    [
        ((Status.OK, None, 1, 1, 1), True),
        ((Status.NOT_HELD, 0), True),
        ((Status.UNKNOWN,), False),
        ((Status.NO_QUORUM,), False),
    ],
)
def test_a_renewal_of_several_leases_is_final_when_each_is(
    second: tuple[Any, ...], final: bool
) -> None:
    """It is answered when the last is, in the order of the request (guarantee 9)."""
    renewal = Renewal(origin(), (int(Op.RENEW), 5, (("r", 1), ("s", 2))))
    first = (Status.OK, None, 1, 1, 1)

    last = [renewal.answer(1, second), renewal.answer(0, first)]

    assert (last, renewal.result()) == (
        [False, True],
        (5, Status.OK, final, [first, second]),
    )


def test_an_item_remembers_the_rev_at_its_receipt() -> None:
    """So that a change between receipt and answer is seen (L3)."""
    item = RenewItem(Renewal(origin(), (8, 5, (("r", 1),))), 0, "r", 1, 99, 0)

    assert item._replace(rev=7).rev == 7


# the outbox (decision 1)


def test_a_connection_gets_one_frame_a_turn() -> None:
    """Answers and events in their order, behind the id of who leads."""
    outbox, effects, of = Outbox(), Effects(), origin(3)
    outbox.answers(of, [(1, 0, True)])
    outbox.event(of, (0, int(Event.ROUTES_LOST)))
    outbox.answers(of, [(2, 0, True)])
    outbox.flush(NodeId(9), effects)
    outbox.flush(NodeId(9), effects)

    assert [(conn_id, unpack(payload)) for conn_id, payload in effects.client_frames] == [
        (3, (9, (1, 0, True), (0, Event.ROUTES_LOST), (2, 0, True)))
    ]


def test_connections_behind_a_follower_share_one_frame() -> None:
    """It goes to the follower, which hands each its own."""
    outbox, effects = Outbox(), Effects()
    for conn_id in (4, 5):
        outbox.answers(origin(conn_id, node=2), [(1, 0, True)])
    outbox.answers(origin(4, node=3), [(1, 0, True)])
    outbox.flush(NodeId(1), effects)

    messages = ((1, 0, True),)
    assert [(f.peer, decode(f.payload)) for f in effects.peer_frames] == [
        (2, (FORWARD_RESULT, ((4, messages), (5, messages)))),
        (3, (FORWARD_RESULT, ((4, messages),))),
    ]


@pytest.mark.parametrize("count", [FRAME_MESSAGES_MAX, FRAME_MESSAGES_MAX + 1])
def test_frames_to_a_client_are_bounded(count: int) -> None:
    """More messages than a frame may hold go in several, in order (decision 16)."""
    outbox, effects = Outbox(), Effects()
    outbox.answers(origin(), [(i, 0, True) for i in range(count)])
    outbox.flush(NO_NODE, effects)

    frames = [unpack(f, array_count_max=1 << 20)[1:] for _, f in effects.client_frames]
    assert [m[0] for frame in frames for m in frame] == list(range(count))
    assert max(map(len, frames)) <= FRAME_MESSAGES_MAX


@given(lengths=st.lists(st.integers(0, FRAME_MESSAGES_MAX + 1), max_size=5))
def test_what_is_gathered_is_cut_into_frames_in_its_order(lengths: list[int]) -> None:
    """However the answers came together: all of them, in order, in bounded frames."""
    outbox, effects, of = Outbox(), Effects(), origin()
    first = 0
    for length in lengths:
        outbox.answers(of, [(i, 0, True) for i in range(first, first + length)])
        first += length
    outbox.flush(NodeId(3), effects)

    frames = [unpack(f, array_count_max=1 << 20) for _, f in effects.client_frames]
    assert [leader for leader, *_ in frames] == [3] * len(frames)
    assert [m[0] for _, *messages in frames for m in messages] == list(range(first))
    assert all(1 <= len(frame) - 1 <= FRAME_MESSAGES_MAX for frame in frames)


def test_a_page_goes_in_a_frame_of_its_own() -> None:
    """It is encoded by the thread that read it, and ends its request like any answer."""
    outbox, effects, of = Outbox(), Effects(), origin(3)
    of.in_flight = 1

    outbox.page(of, pack([(5, 0, True, ["row"])]))
    outbox.flush(NodeId(9), effects)

    assert [(c, unpack(f)) for c, f in effects.client_frames] == [(3, (9, (5, 0, True, ("row",))))]
    assert of.in_flight == 0


# connections


def test_a_result_for_a_connection_that_is_gone_is_dropped() -> None:
    """The client went away while the leader answered."""
    outbox, effects = Outbox(), Effects()
    clients = Clients(node_id=NodeId(1), cluster_id="c", outbox=outbox)

    clients.result(7, ((1, 0, True),))
    outbox.flush(NO_NODE, effects)

    assert effects.client_frames == []


def test_an_id_is_answered_once_however_often_the_leader_does() -> None:
    """What is not outstanding any more was answered: UNKNOWN, or by the first result (R7)."""
    outbox, effects = Outbox(), Effects()
    clients = Clients(node_id=NodeId(1), cluster_id="c", outbox=outbox)
    clients.opened(7, "host:1", "")
    clients.local[7].outstanding[5] = None

    for _ in range(2):
        clients.result(7, ((5, 0, True), (6, 0, True)))
    outbox.flush(NO_NODE, effects)

    assert [unpack(f) for _, f in effects.client_frames] == [(0, (5, 0, True))]


def test_a_process_uses_no_number_of_the_one_before_it() -> None:
    """What its leader answers late goes to the node that was started again, whose connections have other ids."""
    numbers = []
    for first in (7, 1 << 49):
        clients = Clients(node_id=NodeId(1), cluster_id="c", outbox=Outbox())
        clients.opened(first, "host:1", "")
        clients.forwarded(clients.local[first], nothing([]))
        clients.leader_lost()
        numbers.append(clients.local[first].number)

    assert len({7, 1 << 49, *numbers}) == 4
    assert max(numbers) <= NUMBER_MAX


# snapshots (decision 14)

_NOW_US = itertools.count(PAUSE_US, PAUSE_US)


def entry(index: int, *, size: int = 100, kind: EntryKind = EntryKind.BATCH) -> Entry:
    """Return an entry of this size."""
    return Entry(Index(index), Term(3), kind, index * 10, index * 20, b"x" * size)


def of_size(size: int) -> SnapshotMeta:
    """Return what names a snapshot of so many bytes."""
    return SnapshotMeta(Index(0), Term(3), 0, 0, b"", size, b"h")


def saved(snapshots: Snapshots, table: LockTable, index: int) -> list[SaveSnapshotJob]:
    """Take all parts of a snapshot, the changes between them included."""
    jobs = []
    while True:
        job = snapshots.next_part(table, Index(index), next(_NOW_US))
        if job is None and snapshots.wake_us is None:
            return jobs
        jobs += [job] if job is not None else []
        snapshots.part_saved()


def test_a_snapshot_is_begun_when_the_log_has_grown_enough() -> None:
    """By bytes since the last one, an overhead for each entry counted; then anew."""
    table = Log().table
    snapshots = Snapshots(
        log_size_max=2 * (100 + ENTRY_OVERHEAD_SIZE),
        newest=of_size(100),
        membership=members_of(1),
        auditing=Auditing(on=False),
        effects=Effects(),
    )
    seen = []
    for index in range(1, 6):
        snapshots.applied(entry(index))
        seen.append(len(saved(snapshots, table, index)))

    assert seen == [0, 1, 0, 1, 0]


@pytest.mark.parametrize(
    ("last_mib", "due_mib"), [(0, 16), (1, 16), (4, 64), (8, 128), (512, 128), (1_000, 250)]
)
def test_a_small_table_is_saved_early(last_mib: int, due_mib: int) -> None:
    """What a start has to apply grows with the table, as the cost of a snapshot does."""
    assert log_size_due(128 << 20, last_mib << 20) == due_mib << 20


@pytest.mark.parametrize(
    ("behind", "heard_us", "disk_was_full", "saved_at"),
    [
        (65, 0, False, [8, 16]),
        (65, AWAY_US - 1, False, [8, 16]),
        (65, 0, True, [2, 10]),
        (64, 0, False, [2, 4]),
        (65, AWAY_US, False, [2, 4]),
        (65, None, False, [2, 4]),
    ],
)
def test_a_snapshot_waits_for_a_member_that_catches_up(
    behind: int, heard_us: int | None, *, disk_was_full: bool, saved_at: list[int]
) -> None:
    """Not for ever, not for one that is gone, and not when it is what would make room."""
    late = PeerView(NodeId(3), Index(0), behind, heard_us, keeps_up=False)
    effects = Effects()
    snapshots = Snapshots(
        log_size_max=2 * (100 + ENTRY_OVERHEAD_SIZE),
        membership=members_of(1),
        auditing=Auditing(on=False),
        effects=effects,
        newest=of_size(100),
        peers=lambda: [late._replace(behind=0), late],
    )
    if disk_was_full:
        snapshots.room_changed()
    table, seen = Log().table, []
    for index in range(1, 17):
        snapshots.applied(entry(index))
        if saved(snapshots, table, index):
            seen.append(index)

    assert seen[:2] == saved_at
    # Said once for each snapshot that waits; the last may still do so at the end.
    waits = {(8, 16): 2, (2, 10): 2, (2, 4): 0}[saved_at[0], saved_at[1]]
    said = [(notice.event, notice.fields) for notice in effects.notices]
    assert said == [("snapshot_waits", {"member": 3, "behind": behind})] * waits


@pytest.mark.parametrize("came", ["at the start", "from the leader"])
def test_the_log_grows_to_a_quarter_of_a_large_snapshot(came: str) -> None:
    """Whether the node began with that one or got it: else each restart would save a large table at once."""
    table, size = Log().table, 12 * (100 + ENTRY_OVERHEAD_SIZE)
    snapshots = Snapshots(
        log_size_max=1,
        membership=members_of(1),
        auditing=Auditing(on=False),
        effects=Effects(),
        newest=of_size(size) if came == "at the start" else None,
    )
    if came == "from the leader":
        snapshots.installed(of_size(size))
    seen = []
    for index in range(1, 5):
        snapshots.applied(entry(index))
        seen.append(len(saved(snapshots, table, index)))

    assert seen == [0, 0, 1, 1]


def test_a_snapshot_is_named_by_the_entry_before_it() -> None:
    """Index, term, stamps and the membership in force there."""
    table = Log().table
    snapshots = Snapshots(
        log_size_max=1, membership=members_of(1), auditing=Auditing(on=False), effects=Effects()
    )
    change = entry(1, kind=EntryKind.MEMBERSHIP)._replace(data=members_of(3).encode())
    snapshots.applied(change)
    snapshots.applied(entry(2))

    (job,) = saved(snapshots, table, 2)

    assert (job.first, job.last) == (
        SnapshotMeta(Index(2), Term(3), 20, 40, members_of(3).encode(), 0, b""),
        True,
    )


def test_a_large_snapshot_goes_in_parts_one_at_a_time() -> None:
    """Each is what a turn may spend; the next is made when the one before is on the disk; together they load."""
    log = Log()
    session = log.open()
    for slot in range(1_500):
        log.acquire(session, f"r{slot}", slot=slot, metadata={"k": "v" * 300})
    snapshots = Snapshots(
        log_size_max=1, membership=members_of(1), auditing=Auditing(on=False), effects=Effects()
    )
    snapshots.applied(entry(log.index))
    first = snapshots.next_part(log.table, Index(log.index), 0)
    meanwhile = (snapshots.next_part(log.table, Index(log.index), PAUSE_US), snapshots.wake_us)
    snapshots.part_saved()
    wants = snapshots.wake_us is not None
    expected = log.table.digest()
    jobs = [first, *saved(snapshots, log.table, log.index)]
    loader = LockTable.loader()
    for job in jobs:
        assert job is not None
        assert sum(map(len, job.chunks[:-1])) < PART_SIZE
        for chunk in job.chunks:
            loader.feed(chunk)

    assert (meanwhile, wants, len(jobs) > 2) == ((None, None), True, True)
    assert [job.last for job in jobs if job] == [False] * (len(jobs) - 1) + [True]
    assert loader.finish().digest() == expected


@pytest.mark.parametrize(("grown", "pause_us"), [(0, PAUSE_US), (4, PAUSE_US // 2), (8, 0)])
def test_parts_have_a_pause_until_the_log_presses(grown: int, pause_us: int) -> None:
    """Clients have the node in between; but the log must not grow without end behind a large snapshot."""
    log = Log()
    for _ in range(3 * STEP_WORK):
        log.open()
    size = 1 << 20
    snapshots = Snapshots(
        log_size_max=32 * size,
        membership=members_of(1),
        auditing=Auditing(on=False),
        effects=Effects(),
    )
    snapshots.applied(entry(1, size=4 * size))
    snapshots.next_part(log.table, Index(1), 0)
    snapshots.part_saved()
    early = snapshots.next_part(log.table, Index(1), PAUSE_US - 1)
    snapshots.applied(entry(2, size=max(0, grown * size - ENTRY_OVERHEAD_SIZE)))
    snapshots.next_part(log.table, Index(2), PAUSE_US)
    snapshots.part_saved()

    assert (early, snapshots.wake_us) == (None, pytest.approx(PAUSE_US + pause_us, abs=2))


def test_nodes_do_not_save_at_the_same_index() -> None:
    """The others go on at full speed meanwhile, and they are a majority."""
    firsts = set()
    for node_id in (1, 2, 3):
        table = Log().table
        snapshots = Snapshots(
            log_size_max=1 << 17,
            membership=members_of(3),
            auditing=Auditing(on=False),
            effects=Effects(),
            node_id=node_id,
        )
        for index in itertools.count(1):
            snapshots.applied(entry(index))
            if saved(snapshots, table, index):
                firsts.add(index)
                break

    assert len(firsts) == 3


@pytest.mark.parametrize("what", ["sessions", "buckets"])
def test_a_part_of_small_things_is_bounded_by_its_work(what: str) -> None:
    """By bytes alone one turn would encode thousands of them."""
    log = Log()
    session = log.open()
    for slot in range(3 * STEP_WORK):
        if what == "sessions":
            log.open()
        else:
            log.acquire(session, f"r{slot}", slot=slot)
    snapshots = Snapshots(
        log_size_max=1, membership=members_of(1), auditing=Auditing(on=False), effects=Effects()
    )
    snapshots.applied(entry(log.index))
    jobs = saved(snapshots, log.table, log.index)

    assert max(len(job.chunks) for job in jobs) <= STEP_WORK + 1


def test_an_installed_snapshot_ends_the_one_under_way() -> None:
    """Its table is gone; the log counts from the installed one on."""
    log = Log()
    session = log.open()
    for slot in range(1_500):
        log.acquire(session, f"r{slot}", slot=slot, metadata={"k": "v" * 300})
    snapshots = Snapshots(
        log_size_max=1, membership=members_of(1), auditing=Auditing(on=False), effects=Effects()
    )
    snapshots.applied(entry(1))
    first = snapshots.next_part(log.table, Index(1), 0)
    assert first is not None
    snapshots.installed(SnapshotMeta(Index(9), Term(4), 5, 6, members_of(2).encode(), 1, b"h"))
    snapshots.part_saved()
    other = Log().table

    nothing = saved(snapshots, other, 9)
    snapshots.applied(entry(10))
    (job,) = saved(snapshots, other, 10)

    assert (first.last, nothing, job.first and job.first.membership, job.last) == (
        False,
        [],
        members_of(2).encode(),
        True,
    )
