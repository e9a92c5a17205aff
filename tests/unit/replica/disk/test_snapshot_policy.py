"""When a node saves a snapshot, and in which parts."""

import itertools

import pytest

from raftlock.locks import LockTable
from raftlock.locks.snapshot.chunks import STEP_WORK
from raftlock.raft import PeerView
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.disk.snapshot_policy import (
    AWAY_US,
    CALM_US,
    PART_SIZE,
    PAUSE_US,
    Snapshots,
    log_size_due,
)
from raftlock.replica.effects import Effects
from raftlock.replica.jobs.disk import SaveSnapshotJob
from raftlock_wire.entry import ENTRY_OVERHEAD_SIZE, Entry, EntryKind, SnapshotMeta
from raftlock_wire.ids import Index, NodeId, Term
from tests.unit.locks.kit import Log
from tests.unit.replica.kit import members_of

_NOW_US = itertools.count(PAUSE_US, PAUSE_US)


def entry(index: int, *, size: int = 100, kind: EntryKind = EntryKind.BATCH) -> Entry:
    """Return an entry of this size."""
    return Entry(Index(index), Term(3), kind, index * 10, index * 20, b"x" * size)


def of_size(size: int) -> SnapshotMeta:
    """Return what names a snapshot of so many bytes."""
    return SnapshotMeta(Index(0), Term(3), 0, 0, b"", size, b"h")


def of_several_parts() -> Log:
    """Return a table whose snapshot is more than two parts."""
    log = Log()
    session = log.open()
    for slot in range(1_500):
        log.acquire(session, f"r{slot}", slot=slot, metadata={"k": "v" * 300})
    return log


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
        newest=of_size(400),
        membership=members_of(1),
        recorder=AuditRecorder(on=False),
        effects=Effects(),
    )
    seen = []
    for index in range(1, 6):
        snapshots.applied(entry(index))
        seen.append(len(saved(snapshots, table, index)))

    assert seen == [0, 1, 0, 1, 0]


@pytest.mark.parametrize(
    ("last_mib", "due_mib"), [(0, 16), (4, 16), (8, 32), (32, 128), (512, 128), (1_000, 250)]
)
def test_a_small_table_is_saved_early(last_mib: int, due_mib: int) -> None:
    """What a start has to apply grows with the table, as the cost of a snapshot does."""
    assert log_size_due(128 << 20, last_mib << 20, increment=False, calm=False) == due_mib << 20


@pytest.mark.parametrize(
    ("last_mib", "increment", "due_mib"),
    [(0, False, 16), (8, False, 16), (100, False, 25), (1_000, False, 250), (1_000, True, 16)],
)
def test_idle_node_saves_a_large_table_early(
    last_mib: int, due_mib: int, *, increment: bool
) -> None:
    """But a whole one not so early that it writes more than four times its log."""
    assert log_size_due(128 << 20, last_mib << 20, increment=increment, calm=True) == due_mib << 20


class Growing:
    """A node whose last snapshot had 4 MiB, and whose log may have 32: it saves at 16, or when calm at 4. Each times `scale`."""

    def __init__(self, scale: int = 1) -> None:
        self.table = Log().table
        self.index = self.now_us = 0
        self.snapshots = Snapshots(
            log_size_max=scale * 32 << 20,
            newest=of_size(scale * 4 << 20),
            membership=members_of(1),
            recorder=AuditRecorder(on=False),
            effects=Effects(),
        )

    def saves(self, *, mib: int, after_us: int) -> bool:
        """Let so much time pass, and apply so much. Return whether a part of a snapshot is made then."""
        self.now_us += after_us
        for _ in range(mib):
            self.index += 1
            self.snapshots.applied(entry(self.index, size=(1 << 20) - ENTRY_OVERHEAD_SIZE))
        return self.snapshots.next_part(self.table, Index(self.index), self.now_us) is not None


@pytest.mark.parametrize(("mib", "saves"), [(3, False), (4, True)])
def test_snapshot_is_saved_after_a_burst_ends(mib: int, *, saves: bool) -> None:
    """Without another entry; unless a start has little to apply anyway."""
    node = Growing()
    seen = [node.saves(mib=mib, after_us=10 * CALM_US)]
    seen += [node.saves(mib=0, after_us=CALM_US - 1), node.saves(mib=0, after_us=1)]

    assert seen == [False, False, saves]


def test_node_with_a_growing_log_is_not_idle() -> None:
    """Under load snapshots stay as rare as their cost asks for."""
    node = Growing()
    seen = [node.saves(mib=1, after_us=CALM_US - 1) for _ in range(16)]

    assert seen == [False] * 15 + [True]


def test_longer_log_does_not_make_load_look_idle() -> None:
    """A limit of 1 GiB means fewer snapshots under load. 4 MiB a second is about 67,000 operations a second."""
    node = Growing(scale=32)
    seen = [node.saves(mib=4, after_us=1_000_000) for _ in range(128)]

    assert seen == [False] * 127 + [True]


def test_long_snapshot_does_not_look_like_idle_time() -> None:
    """The log may have the same size at its end as at its beginning."""
    node = Growing()
    node.saves(mib=16, after_us=0)
    for _ in range(16):
        node.saves(mib=1, after_us=CALM_US - 1)
    node.snapshots.installed(of_size(8 << 20))
    node.snapshots.part_saved()

    assert not node.saves(mib=16, after_us=1)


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
        recorder=AuditRecorder(on=False),
        effects=effects,
        newest=of_size(400),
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


@pytest.mark.parametrize("origin", ["at the start", "from the leader"])
def test_the_log_grows_to_a_quarter_of_a_large_snapshot(origin: str) -> None:
    """Whether the node began with that one or got it: else each restart would save a large table at once."""
    table, size = Log().table, 12 * (100 + ENTRY_OVERHEAD_SIZE)
    snapshots = Snapshots(
        log_size_max=1,
        membership=members_of(1),
        recorder=AuditRecorder(on=False),
        effects=Effects(),
        newest=of_size(size) if origin == "at the start" else None,
    )
    if origin == "from the leader":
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
        log_size_max=1,
        membership=members_of(1),
        recorder=AuditRecorder(on=False),
        effects=Effects(),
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
    log = of_several_parts()
    snapshots = Snapshots(
        log_size_max=1,
        membership=members_of(1),
        recorder=AuditRecorder(on=False),
        effects=Effects(),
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
def test_snapshot_parts_are_paced_until_the_log_grows_too_large(grown: int, pause_us: int) -> None:
    """Clients have the node in between; but the log must not grow without end behind a large snapshot."""
    log = Log()
    for _ in range(3 * STEP_WORK):
        log.open()
    size = 1 << 20
    snapshots = Snapshots(
        log_size_max=32 * size,
        membership=members_of(1),
        recorder=AuditRecorder(on=False),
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
            recorder=AuditRecorder(on=False),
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
def test_part_with_small_items_is_bounded_by_work(what: str) -> None:
    """By bytes alone one turn would encode thousands of them."""
    log = Log()
    session = log.open()
    for slot in range(3 * STEP_WORK):
        if what == "sessions":
            log.open()
        else:
            log.acquire(session, f"r{slot}", slot=slot)
    snapshots = Snapshots(
        log_size_max=1,
        membership=members_of(1),
        recorder=AuditRecorder(on=False),
        effects=Effects(),
    )
    snapshots.applied(entry(log.index))
    jobs = saved(snapshots, log.table, log.index)

    assert max(len(job.chunks) for job in jobs) <= STEP_WORK + 1


def test_an_installed_snapshot_ends_the_one_under_way() -> None:
    """Its table is gone; the log counts from the installed one on."""
    log = of_several_parts()
    snapshots = Snapshots(
        log_size_max=1,
        membership=members_of(1),
        recorder=AuditRecorder(on=False),
        effects=Effects(),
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
