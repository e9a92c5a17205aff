"""The table that an installed snapshot replaces goes away, and without a stall."""

import gc
import weakref
from collections import Counter
from itertools import pairwise

from raftlock.locks import LockTable
from raftlock.replica.apply.deferred_free import FREE_SLICE
from raftlock.replica.jobs.disk import InstallJob, Loaded
from raftlock.replica.replica import Replica
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.ids import Index, Term
from tests.unit.replica.kit import make_replica, members_of

META = SnapshotMeta(Index(9), Term(3), 0, 0, members_of(3).encode(), 8, b"h" * 32)


def install(replica: Replica) -> None:
    """Let a replica take up an empty table that the leader sent."""
    replica.job_done(InstallJob(META), Loaded(LockTable(), None))
    replica.turn(1_000, 1_000)


def test_a_replaced_table_is_freed_in_slices() -> None:
    """A follower that frees ten million locks at once does not hear its leader for over a second."""
    freed: Counter[str] = Counter()

    class Lock(bytes):
        def __del__(self) -> None:
            freed["locks"] += 1

    replica = make_replica(1, 3, logged_renewal_ttl_ms=60_000)
    count = 3 * FREE_SLICE
    for number in range(count):
        # One bucket much larger than the others: a part that takes several turns.
        replica.table.grants.buckets[number % 64 if number % 2 else 7][f"{number}"] = Lock()
    install(replica)
    seen = [0, freed["locks"]]
    turns = 0
    while replica.applier.deferred_free and turns < 50:
        turns += 1
        replica.turn(1_000 + turns, 1_000 + turns)
        seen.append(freed["locks"])

    assert max(after - before for before, after in pairwise(seen)) <= FREE_SLICE
    assert (seen[-1], len(replica.applier.deferred_free)) == (count, 0)


def test_a_table_is_freed_that_was_being_saved() -> None:
    """The collector never looks at what is old: nothing may refer to itself."""
    replica = make_replica(1, 3, logged_renewal_ttl_ms=60_000)
    replica.snapshots._begin(replica.table, Index(0))
    stream = replica.table.stream
    assert stream is not None
    stream.next_chunk()
    gone = weakref.ref(replica.table), weakref.ref(stream)
    del stream
    gc.disable()
    try:
        install(replica)
        left = [thing() for thing in gone]
    finally:
        gc.enable()

    assert left == [None, None]
