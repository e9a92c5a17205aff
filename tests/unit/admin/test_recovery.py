"""`raftlock recover`'s core: whatever a node's directory had, a cluster begins with it in which nothing old is held."""

import errno
import random
import re
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.admin.recover import CannotRecover, Old, begin, read_old, refuse_for_us
from raftlock.locks import LockTable
from raftlock.replica.jobs.disk import load_snapshot
from raftlock.server.data_dir import open_store
from raftlock.storage import Recovered, StorageError, Store, StoreConfig
from raftlock_wire.codec import pack
from raftlock_wire.entry import Entry, EntryKind, HardState, Write
from raftlock_wire.ids import Index, NodeId, Term
from raftlock_wire.membership import Member, cluster_id_of, membership
from raftlock_wire.messages import Op
from raftlock_wire.own import pack_own
from raftlock_wire.status import Status
from tests.model.logs import random_log
from tests.unit.locks.kit import typed
from tests.verification.disks.simulated import CrashPoint, SimDisk

ID = NodeId(2)
MEMBERS = membership(Member(NodeId(i), f"{i:032x}", f"n{i}:1", f"n{i}:2") for i in (1, 2, 3))
NOW_US = 1_800_000_000_000_000
REFUSE_US = 60_000_000
LENGTH = 60


def entries(seed: int, length: int = LENGTH) -> list[Entry]:
    """Return a log of random commands as a node has it."""
    return [
        Entry(Index(index), Term(1 + index // 20), EntryKind.BATCH, stamp, wall, pack_own(groups))
        for index, stamp, wall, groups in random_log(seed, length)
    ]


def applied(log: list[Entry]) -> LockTable:
    """Return the table behind a log."""
    table = LockTable()
    for entry in log:
        table.apply(entry.index, entry.stamp_us, entry.wall_us, table.decode(entry.data))
    return table


def old_disk(log: list[Entry], snapshot: int = 0) -> SimDisk:
    """Return the disk of node 2 of three, that has a log, up to `snapshot` as one."""
    disk = SimDisk(rng=random.Random(1))
    Store.format(disk, node_id=ID, incarnation=f"{2:032x}")
    store, _ = Store.open(disk, node_id=ID, config=StoreConfig(segment_size=1 << 20))
    store.set_cluster(
        cluster_id=cluster_id_of(MEMBERS), membership=MEMBERS, logged_renewal_ttl_ms=5_000
    )
    while not store.is_prepared:
        store.prepare()
    if log:
        store.write([Write(1, HardState(Term(9), ID), tuple(log))])
    if snapshot:
        table, last = applied(log[:snapshot]), log[snapshot - 1]
        writer = store.begin_snapshot(
            index=last.index, term=last.term, stamp_us=last.stamp_us, wall_us=last.wall_us, membership=MEMBERS.encode(),
        )  # fmt: skip
        stream = table.begin_snapshot()
        while (chunk := stream.next_chunk()) is not None:
            writer.append(chunk)
        store.compact(writer.finish())
    store.close()
    return disk


def begun(old: Old, disk: SimDisk) -> None:
    """Write the new life."""
    begin(
        old,
        disk,
        peer_address="here:1",
        client_address="here:2",
        token_floor=0,
        refuse_us=0,
        wall_us=NOW_US,
    )


def recovered(
    old: SimDisk, *, token_floor: int = 0, refuse_us: int | None = REFUSE_US, wall_us: int = NOW_US
) -> SimDisk:
    """Return the disk of the new life."""
    disk = SimDisk(rng=random.Random(2))
    begin(
        read_old(old),
        disk,
        peer_address="here:1",
        client_address="here:2",
        token_floor=token_floor,
        refuse_us=refuse_us,
        wall_us=wall_us,
    )
    return disk


def opened(disk: SimDisk) -> tuple[Recovered, LockTable]:
    """Open a directory as its node would, and apply its log."""
    store, found = Store.open(disk, node_id=ID, config=StoreConfig(segment_size=1 << 20))
    assert found.snapshot is not None
    table = load_snapshot(store, found.snapshot).table
    for entry in found.entries:
        table.apply(entry.index, entry.stamp_us, entry.wall_us, table.decode(entry.data))
    store.close()
    return found, table


@given(seed=st.integers(0, 50), snapshot=st.sampled_from([0, 1, 30, LENGTH]))
def test_recover_drops_old_locks_and_issues_larger_tokens(seed: int, snapshot: int) -> None:
    """From a log, a snapshot or both: the state goes on, and the first entry ends all that was held in it (T2)."""
    log = entries(seed)
    before = applied(log)
    found, table = opened(recovered(old_disk(log, snapshot)))
    (first,) = found.entries

    assert (first.index, first.term > log[-1].term) == (LENGTH + 1, True)
    assert found.hard_state.term >= first.term
    assert (table.lock_count, table.waiter_count, table.session_count) == (0, 0, 0)
    assert table.token >= max(NOW_US, before.token + 1)
    assert table.session_counter >= max(NOW_US, before.session_counter)
    assert table.refuse_until_us == before.stamp_us + REFUSE_US
    assert table.settings == before.settings


def test_recover_creates_a_new_single_node_cluster() -> None:
    """The old members take no part, also this node's own old directory; what was chosen at the bootstrap stays."""
    found, _ = opened(recovered(old_disk(entries(1))))
    assert found.first_membership is not None
    (alone,) = found.first_membership.members

    assert (alone.node_id, alone.peer_address, alone.client_address) == (ID, "here:1", "here:2")
    assert alone.incarnation != f"{2:032x}"
    assert found.cluster_id == cluster_id_of(found.first_membership) != cluster_id_of(MEMBERS)
    assert found.logged_renewal_ttl_ms == 5_000
    assert found.snapshot is not None
    assert found.snapshot.membership == found.first_membership.encode()


def test_acquires_are_refused_for_the_requested_wait() -> None:
    """On the lease clock, which goes on from the old one."""
    _, table = opened(recovered(old_disk(entries(1))))
    at_us, answers = table.stamp_us, []
    for after_us in (0, REFUSE_US - 1, REFUSE_US):
        number = table.applied_index + 1
        open_session = (int(Op.OPEN_SESSION), 1, number.to_bytes(16, "big"), 300_000)
        acquire = (int(Op.ACQUIRE), 2, table.session_counter + 1, 0, 1, "a", "me", 0, 0, None)
        done = table.apply(
            number, at_us + after_us, table.wall_us, typed([("", "", open_session, acquire)])
        )
        answers.append(done.answers[0][1].status)

    assert answers == [Status.OVERLOADED, Status.OVERLOADED, Status.OK]


def holding(ttl_ms: int) -> SimDisk:
    """Return the disk of a node whose last entry, of the time NOW_US, grants a lock of this ttl in a session of 10 s."""
    genesis = (int(Op.GENESIS), 0, NOW_US, 5_000)
    session = (int(Op.OPEN_SESSION), 1, bytes(16), 10_000)
    acquire = (int(Op.ACQUIRE), 2, 1, 0, 1, "a", "me", ttl_ms, 0, None)
    data = pack([("", "", genesis, session, acquire)])
    return old_disk([Entry(Index(1), Term(1), EntryKind.BATCH, 1, NOW_US, data)])


def test_wait_covers_the_stated_lifetime_of_old_grants() -> None:
    """From the moment when the old nodes stopped, or from now."""
    old, minute_us = read_old(holding(60_000)), 60_000_000
    now_us = NOW_US + 50_000_000
    waits = [
        refuse_for_us(old, longest_us=minute_us, stopped_us=stopped_us, now_us=now_us)
        for stopped_us in (None, now_us, NOW_US)
    ]
    late = refuse_for_us(
        old, longest_us=minute_us, stopped_us=NOW_US, now_us=NOW_US + 2 * minute_us
    )

    assert (waits, late) == ([minute_us, minute_us, 10_000_000], 0)


def test_wait_of_an_earlier_recovery_carries_over() -> None:
    """Whose leases it waits for is not in its own state any more."""
    old = read_old(recovered(old_disk(entries(1)), refuse_us=REFUSE_US))
    now_us = NOW_US + 20_000_000
    waits = [
        refuse_for_us(old, longest_us=1_000_000, stopped_us=stopped_us, now_us=now_us)
        for stopped_us in (None, NOW_US)
    ]

    assert waits == [REFUSE_US, REFUSE_US - 20_000_000]


@pytest.mark.parametrize(("refuse_us", "accepted"), [(0, False), (None, True)])
def test_audit_distinguishes_accepted_overlap_from_expired_grants(
    refuse_us: int | None, *, accepted: bool
) -> None:
    """Both grant at once, and only one of them lets two hold a lock."""
    _, table = opened(recovered(old_disk(entries(1)), refuse_us=refuse_us))

    assert table.stamp_us >= table.refuse_until_us
    assert (table.refuse_until_us == 0) == accepted


@pytest.mark.parametrize(("ttl_ms", "longest_s", "known"), [(60_000, 59, 60), (0, 9, 10)])
def test_a_longest_ttl_that_the_old_state_contradicts_is_refused(
    ttl_ms: int, longest_s: int, known: int
) -> None:
    """Of a lock or of a session: its holder would believe in it beside a new one (T2)."""
    old = read_old(holding(ttl_ms))

    with pytest.raises(CannotRecover, match=f"with a TTL of {known} s"):
        refuse_for_us(old, longest_us=longest_s * 1_000_000, stopped_us=None, now_us=NOW_US)


def test_stop_time_that_the_old_log_contradicts_is_refused() -> None:
    """Mostly it is a time of another zone: hours would be missing from the wait."""
    old = read_old(holding(60_000))

    with pytest.raises(CannotRecover, match="still running at 2027-01-15T08:00:00"):
        refuse_for_us(old, longest_us=60_000_000, stopped_us=NOW_US - 1, now_us=NOW_US + 1)


def test_tokens_start_above_the_token_floor() -> None:
    """For resources that have seen tokens which this node never did."""
    _, table = opened(recovered(old_disk(entries(1)), token_floor=NOW_US + 5))

    assert table.token == NOW_US + 5


def test_tokens_are_larger_even_if_the_node_was_behind() -> None:
    """A floor had put them above the wall clock, and the others gave some after this node's last entry (T1)."""
    log = entries(1)
    floor = pack([("", "", (int(Op.NEW_LIFE), 0, 2 * NOW_US, 0))])
    log.append(Entry(Index(LENGTH + 1), Term(9), EntryKind.BATCH, log[-1].stamp_us, NOW_US, floor))
    _, table = opened(recovered(old_disk(log), wall_us=NOW_US + 5_000))

    assert table.token > 2 * NOW_US + 5_000


def test_a_clock_that_is_behind_is_refused() -> None:
    """Tokens begin with it: they could be given twice."""
    log = entries(1)

    with pytest.raises(CannotRecover, match="clock is 1 s behind the last log entry"):
        recovered(old_disk(log), wall_us=log[-1].wall_us - 1_000_000)


def test_recover_succeeds_after_clock_was_ahead() -> None:
    """A leader that began with a clock of next year leaves its time in the log: what is refused names the way out."""
    log = entries(1)
    now_us = log[-1].wall_us - 365 * 86_400_000_000
    before = applied(log)
    with pytest.raises(CannotRecover) as refused:
        recovered(old_disk(log), wall_us=now_us)
    named = re.search(r"--token-floor (\d+)", str(refused.value))
    assert named is not None
    with pytest.raises(CannotRecover):
        recovered(old_disk(log), wall_us=now_us, token_floor=before.token)

    _, table = opened(recovered(old_disk(log), wall_us=now_us, token_floor=int(named[1])))

    assert table.token >= before.token + 30 * 86_400_000_000
    assert table.session_counter >= before.session_counter + 30 * 86_400_000_000
    assert table.lock_count == 0


def test_recover_refuses_a_node_that_never_served() -> None:
    """It says what to do instead."""
    with pytest.raises(CannotRecover, match="use `raftlock bootstrap` to create a new one"):
        read_old(old_disk([]))


def test_a_full_disk_is_an_error() -> None:
    """And no command that never ends, wherever the room ends."""
    disk = recovered(old_disk(entries(1)))
    needed = sum(map(disk.size, disk.list()))
    for capacity in range(0, needed, 512):
        with pytest.raises(StorageError):
            begun(
                read_old(old_disk(entries(1))),
                SimDisk(rng=random.Random(2), capacity=capacity),
            )


def test_a_crash_leaves_no_node_with_old_locks() -> None:
    """Whenever it comes: a node that is started then has the whole new life or nothing, or does not start."""
    old = old_disk(entries(1))
    for calls in range(100):
        disk = SimDisk(rng=random.Random(calls))
        disk.crash_after(calls)
        with suppress(CrashPoint):
            begun(read_old(old), disk)
        disk.crash()
        old.end_process()
        with suppress(StorageError):
            node = open_store(disk, node_id=ID, segment_size=1 << 20)
            held = any(name.startswith(("snapshot", "wal")) for name in disk.list())

            assert held == (node.cluster_id is not None)
    assert node.cluster_id is not None


def test_state_of_a_newer_build_is_refused_with_a_message() -> None:
    """The one who types this is told which build reads it (decision 7)."""
    log = entries(1)
    later = pack([("", "", (int(Op.SET_VERSION), 0, 99))])
    log.append(Entry(Index(LENGTH + 1), Term(9), EntryKind.BATCH, log[-1].stamp_us, NOW_US, later))

    with pytest.raises(CannotRecover, match="state machine version 99"):
        read_old(old_disk(log))


def test_unreadable_identity_is_a_disk_error() -> None:
    """The files are the node's user's."""
    disk = old_disk(entries(1))
    disk.fail_once("pread", errno.EACCES)

    with pytest.raises(StorageError, match="reading the data directory"):
        read_old(disk)
