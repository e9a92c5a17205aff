"""The log beside a plain list: nobody can tell which entries are compressed, but by the memory."""

import random
import tracemalloc
from itertools import accumulate
from unittest.mock import patch

import lz4.block
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.raft import log as raft_log
from raftlock.raft.block import entry_size
from raftlock.raft.log import BLOCK_SIZE, COMPRESS_SLICE, Log
from raftlock_wire.entry import ENTRY_OVERHEAD_SIZE, Entry, EntryKind, SnapshotMeta
from raftlock_wire.ids import Index, NodeId, Term
from raftlock_wire.invariant import InvariantViolation
from tests.unit.raft.kit import append, entry, node, settle

DATA = bytes(BLOCK_SIZE // 10)
"""Ten entries of it fill a block."""


class Twins:
    """A log, and a list of every entry from index 0 on."""

    def __init__(self, rng: random.Random) -> None:
        self.rng, self.log = rng, Log(None, [])
        self.plain = [Entry(Index(0), Term(0), EntryKind.NOOP, 0, 0, b"")]
        self.base = self.applied = 0

    def _grow(self) -> Entry:
        rng, index = self.rng, Index(len(self.plain))
        term = Term(self.plain[-1].term + (rng.random() < 0.2))
        kind, data = rng.choice(list(EntryKind)), rng.randbytes(rng.choice((0, 5, 700)))
        self.plain.append(Entry(index, term, kind, 2 * index, 3 * index, data))
        return self.plain[-1]

    def _snapshot(self) -> SnapshotMeta:
        at = self.plain[self.applied]
        return SnapshotMeta(at.index, at.term, at.stamp_us, at.wall_us, b"", 0, b"")

    def move(self) -> None:
        """Do to both one of the things that consensus does."""
        rng, log, choice = self.rng, self.log, self.rng.random()
        if choice < 0.4:
            for _ in range(rng.randrange(12)):
                log.append(self._grow())
        elif choice < 0.75:
            self.applied = rng.randrange(self.applied, len(self.plain))
            log.compress_before(self.applied)
        elif choice < 0.85:
            del self.plain[rng.randint(self.applied + 1, len(self.plain)) :]
            log.truncate(len(self.plain))
        elif choice < 0.97:
            self.base = rng.randint(self.base, self.applied)
            log.compact(self._snapshot(), self.base + 1)
        else:
            self.base = self.applied = self._grow().index
            log.reset(self._snapshot())

    def compare_whole(self) -> None:
        """Check what is said of the whole log."""
        log, held, end = self.log, self.plain[self.base :], self.plain[-1]
        # By their text: a kind that came back as a number would be equal.
        assert repr(log.all_entries()) == repr(held[1:])
        assert (log.last_index, log.last_term) == (end.index, end.term)
        assert (log.last_stamp_us, log.last_wall_us) == (end.stamp_us, end.wall_us)
        terms = [log.term_at(index) for index in range(self.base - 1, end.index + 2)]
        assert terms == [None, *(e.term for e in held), None]

    def compare_part(self, first: int, last: int) -> None:
        """Check what is said of a range that the log holds."""
        log, part = self.log, self.plain[first : last + 1]
        assert log.between(first, last) == part
        assert not any(log.between(first, before) for before in (0, first // 2, first - 1))
        fit = sum(size <= 1_400 for size in accumulate(len(e.data) for e in part))
        assert log.slice(first, len(part), 1_400) == tuple(part[:fit])
        size = sum(map(entry_size, part))
        assert log.tail_from(last, size) == first
        assert log.tail_from(last, size + 1) == max(first - 1, self.base + 1)
        term = part[0].term
        of_term = [e.index for e in self.plain[self.base + 1 : last + 1] if e.term == term]
        assert log.first_index_of_term(term, first) == of_term[0]
        assert log.last_index_of_term(term, last) == of_term[-1]


@given(st.integers(), st.sampled_from((1, 1_000, 3_000, BLOCK_SIZE)))
def test_log_behaves_like_a_list(seed: int, block_size: int) -> None:
    """Whatever was appended, applied, cut off, compacted and replaced."""
    twins = Twins(random.Random(seed))
    with patch.object(raft_log, "BLOCK_SIZE", block_size):
        for _ in range(40):
            twins.move()
            twins.compare_whole()
            if held := range(twins.base + 1, len(twins.plain)):
                twins.compare_part(*sorted(twins.rng.choices(held, k=2)))


def compressed(count: int) -> Log:
    """Return a log of so many applied entries."""
    log = Log(None, [entry(index, 1, DATA) for index in range(1, count + 1)])
    for index in range(count + 1):
        log.compress_before(index)
    return log


def test_applied_entries_take_little_memory() -> None:
    """Small ones most of all: their objects are larger than their data."""
    count = 10_000
    tracemalloc.start()
    try:
        raft = node(log=(entry(i, 1, b"acquire job/%d" % i) for i in range(1, count + 1)))
        raft.step(NodeId(2), append(prev=(count, 1), commit=count), 0)
        settle(raft)
        before, _ = tracemalloc.get_traced_memory()
        for index in range(0, count + 1, 100):
            raft.applied(Index(index))
        after, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert after < before / 4


def test_a_long_log_is_compressed_in_slices() -> None:
    """An installed snapshot may make all of it applied at once (decision 17)."""
    log = Log(None, [entry(index, 1, DATA) for index in range(1, 1_000)])
    with patch("lz4.block.compress", wraps=lz4.block.compress) as made:
        log.compress_before(999)

    assert made.call_count == COMPRESS_SLICE


def test_only_the_blocks_at_the_ends_of_a_tail_are_read() -> None:
    """However many lie between them."""
    log = compressed(1_000)
    with patch("lz4.block.decompress", wraps=lz4.block.decompress) as read:
        first = log.tail_from(955, 900 * (len(DATA) + ENTRY_OVERHEAD_SIZE))

    assert (first, read.call_count) == (56, 2)


def test_a_message_to_a_late_member_reads_only_the_blocks_that_it_sends() -> None:
    """And a heartbeat none."""
    log = compressed(1_000)
    with patch("lz4.block.decompress", wraps=lz4.block.decompress) as read:
        term, entries = log.term_at(500), log.slice(501, 400, 15 * len(DATA))

    assert (term, len(entries), read.call_count) == (1, 15, 2)


@pytest.mark.parametrize("index", [5, 11])
def test_applied_entries_cannot_be_truncated(index: int) -> None:
    """Neither within a block, nor the entry that says where the log ends."""
    with pytest.raises(InvariantViolation, match="not cut off"):
        compressed(11).truncate(index)
