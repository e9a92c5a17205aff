"""What is left of a log behind a snapshot, by its size in memory, and that the rest is freed without a stall (decision 17)."""

from collections import Counter

from raftlock.raft import Raft, RaftConfig
from raftlock.raft.log import FREE_SLICE
from raftlock_wire.entry import ENTRY_OVERHEAD_SIZE, SnapshotMeta
from raftlock_wire.ids import Index, NodeId, Term
from tests.unit.raft.kit import append, entry, members, node, settle


def meta(index: int) -> SnapshotMeta:
    """Name a snapshot."""
    return SnapshotMeta(Index(index), Term(1), 0, 0, members(1, 2, 3).encode(), 10, b"h" * 32)


def committed(count: int, freed: Counter[str]) -> Raft:
    """Return a follower with that many committed entries of one byte. `freed` counts those that are gone."""

    class Data(bytes):
        def __del__(self) -> None:
            freed["entries"] += 1

    config = RaftConfig(node_id=NodeId(1), compact_keep_bytes=10 * (1 + ENTRY_OVERHEAD_SIZE))
    raft = node(log=(entry(i, 1, Data(b"x")) for i in range(1, count + 1)), config=config)
    raft.step(NodeId(2), append(prev=(count, 1), commit=count), 0)
    settle(raft)
    return raft


def test_entries_with_next_to_no_data_are_dropped_too() -> None:
    """Log retention counts an entry's memory, not only its payload.

    An idle cluster with one long-lived lock writes two one-byte entries per second, which would otherwise accumulate
    for months.
    """
    raft = committed(100, Counter())

    raft.compact(meta(90))

    assert (raft.state.log.base_index, raft.last_index) == (80, 100)


def test_dropped_entries_are_freed_in_slices() -> None:
    """A snapshot covers a long log on all nodes at about the same moment: no turn frees more than a slice of it."""
    count = 3 * FREE_SLICE
    freed: Counter[str] = Counter()
    raft = committed(count, freed)
    raft.compact(meta(count))
    seen = [freed["entries"]]
    for _ in range(3):
        raft.ready()
        seen.append(freed["entries"])

    assert seen == [0, FREE_SLICE, 2 * FREE_SLICE, count - 10]


def test_a_log_that_an_installed_snapshot_replaces_is_freed_in_slices() -> None:
    """A follower's own log may be as long as any."""
    count = 2 * FREE_SLICE
    freed: Counter[str] = Counter()
    raft = committed(count, freed)
    raft.snapshot_installed(meta(count + 5))
    before = freed["entries"]
    raft.ready()

    assert (before, freed["entries"], raft.last_index) == (0, FREE_SLICE, count + 5)
