"""The table as it was is the table as it was: the digest at each index is that of the live table then."""

import random
import shutil
from functools import cache
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.admin.replay import CannotRestore, Moment, Replay, changes, locks_of, snapshots
from raftlock.audit import AuditLog
from raftlock.audit.segments.writer import PENDING
from raftlock.locks import LockTable
from raftlock.replica.jobs.disk import AUDIT_CHUNK
from raftlock.storage.disk_os import OsDisk
from raftlock.storage.snapshots import SnapshotWriter
from raftlock_wire.codec import pack
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.ids import Index, Term
from tests.model.logs import random_log
from tests.unit.audit.kit import CLUSTER, RULE, records
from tests.unit.locks.kit import get

LENGTH = 300
SNAPSHOT = 170


def digests() -> list[bytes]:
    """Return the digest of the live table after each entry, starting with index 0."""
    return _digests(len(LockTable().grants.buckets))


@cache
def _digests(_bucket_count: int) -> list[bytes]:
    """Cache by bucket count: digests depend on it, and property tests run with fewer buckets."""
    table = LockTable()
    found = [table.digest()]
    for entry in random_log(1, LENGTH, sizes=False):
        table.apply(*entry)
        found.append(table.digest())
    return found


@pytest.fixture(scope="module")
def data(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The data directory of a node that is at work: finished segments, one under way, a block not full yet."""
    folder = tmp_path_factory.mktemp("node")
    (folder / "audit").mkdir()
    log = AuditLog(OsDisk(folder / "audit"), cluster_id=CLUSTER, rule=RULE, keep=None)
    log.recover(snapshot_index=0, state=None)
    log.append(records(1, LENGTH))
    log.publish_pending()
    return folder


@pytest.fixture(scope="module")
def cut(data: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The same node, whose older segments were deleted, with the snapshot that it saved."""
    folder = tmp_path_factory.mktemp("cut")
    (folder / "audit").mkdir()
    for file in (data / "audit").iterdir():
        if not file.name.endswith(".seg") or int(file.name[27:47]) > SNAPSHOT:
            (folder / "audit" / file.name).write_bytes(file.read_bytes())
    table = LockTable()
    for entry in random_log(1, LENGTH, sizes=False)[:SNAPSHOT]:
        table.apply(*entry)
    meta = SnapshotMeta(Index(SNAPSHOT), Term(1), table.stamp_us, table.wall_us, b"", 0, b"")
    writer = SnapshotWriter(OsDisk(folder), meta)
    stream = table.begin_snapshot()
    while (chunk := stream.next_chunk()) is not None:
        writer.append(chunk)
    writer.append(pack((AUDIT_CHUNK, b"not looked at")))
    writer.finish()
    return folder


def restored(data: Path, moment: Moment) -> LockTable:
    """Return the table of a moment."""
    past = Replay(data)
    past.begin(moment)
    past.go_to(moment)
    return past.table


@given(index=st.integers(1, LENGTH))
def test_replayed_digest_matches_the_live_table_at_each_index(data: Path, index: int) -> None:
    """From nothing, by the records alone, at every index."""
    assert restored(data, Moment(index=index)).digest() == digests()[index]


@given(index=st.integers(SNAPSHOT, LENGTH))
def test_replay_from_a_snapshot_gives_the_same_table(cut: Path, index: int) -> None:
    """Where older records are gone, the snapshot stands for them."""
    assert restored(cut, Moment(index=index)).digest() == digests()[index]


def test_a_snapshot_is_read_while_its_node_adds_an_increment(cut: Path, tmp_path: Path) -> None:
    """The file grows, and gets another name."""
    folder = shutil.copytree(cut, tmp_path / "node")
    with snapshots(folder) as (base,):
        _, meta = base.load()
        SnapshotWriter(OsDisk(folder), meta._replace(index=Index(LENGTH)), meta).finish()

        assert base.load()[0].digest() == digests()[SNAPSHOT]


@given(wall_us=st.integers(0, 2_000 * LENGTH))
def test_time_selects_the_last_entry_at_or_before_it(data: Path, wall_us: int) -> None:
    """Entries are 2,000 µs apart, the first but one at 2,000."""
    last = max(e[0] for e in random_log(1, LENGTH, sizes=False) if e[2] <= wall_us)

    assert restored(data, Moment(wall_us=wall_us)).digest() == digests()[last]


@given(indexes=st.lists(st.integers(1, LENGTH), min_size=2, max_size=4).map(sorted))
def test_replay_advances_incrementally(data: Path, indexes: list[int]) -> None:
    """One table taken from moment to moment is at each the live one."""
    past = Replay(data)
    past.begin(Moment(index=indexes[0]))
    found = []
    for index in indexes:
        past.go_to(Moment(index=index))
        found.append(past.table.digest())

    assert found == [digests()[index] for index in indexes]


def test_saved_table_is_a_snapshot(data: Path, tmp_path: Path) -> None:
    """What --out gets loads again, to the same digest."""
    past = Replay(data)
    past.begin(Moment(index=200))
    past.go_to(Moment(index=200))
    past.save(OsDisk(tmp_path))
    (tmp_path / "audit").mkdir()

    assert restored(tmp_path, Moment(index=200)).digest() == digests()[200]


@pytest.mark.parametrize(
    ("moment", "says"),
    [
        (Moment(index=SNAPSHOT - 1), f"its snapshot indexes are: {SNAPSHOT}"),
        (Moment(index=LENGTH + 1), f"the records end at index {LENGTH}"),
        (Moment(wall_us=2_000), "1970-01-01T00:00:00.002000Z cannot be rebuilt"),
    ],
    ids=str,
)
def test_unavailable_moment_is_reported(cut: Path, moment: Moment, says: str) -> None:
    """Before the oldest state, and behind the last record."""
    with pytest.raises(CannotRestore, match=says):
        restored(cut, moment)


def test_gap_in_the_records_is_reported(data: Path, tmp_path: Path) -> None:
    """A missing segment ends it: a state over a hole would be made up."""
    (tmp_path / "audit").mkdir()
    files = sorted((data / "audit").iterdir())
    gone = random.Random(1).choice([f for f in files if f.name.endswith(".seg")][2:-2])
    for file in files:
        if file != gone:
            (tmp_path / "audit" / file.name).write_bytes(file.read_bytes())
    first, last = int(gone.name[6:26]), int(gone.name[27:47])

    with pytest.raises(CannotRestore, match=f"the records {first} to {last} are not"):
        restored(tmp_path, Moment(index=LENGTH))


def test_moment_after_damaged_records_is_unavailable(data: Path, tmp_path: Path) -> None:
    """The newest ones stand in a file of their own. Without them an older table would pass for that of now."""
    shutil.copytree(data, tmp_path, dirs_exist_ok=True)
    (tmp_path / "audit" / PENDING).write_bytes(b"torn")
    last = max(int(file.name[27:47]) for file in (tmp_path / "audit").glob("*.seg"))

    before = restored(tmp_path, Moment(index=last)).digest()
    with pytest.raises(CannotRestore, match="on are damaged"):
        restored(tmp_path, Moment(wall_us=1 << 50))

    assert before == digests()[last]


def test_diff_matches_the_two_tables(data: Path) -> None:
    """Between any two moments: a lock is named exactly if its token, state, lease or waiters differ."""
    for first, last in ((1, 60), (60, 61), (100, 299), (200, 200)):
        tables = [restored(data, Moment(index=i)) for i in (first, last)]
        before, after = map(locks_of, tables)

        found = {change.resource for change in changes(before, after)}

        views = [
            {
                name: (info[2], info[1], info[8], info[13])
                for name in ("a", "b", "c")
                if (info := get(table, name)) is not None
            }
            for table in tables
        ]
        assert found == {n for n in "abc" if views[0].get(n) != views[1].get(n)}
