"""The order of jobs that one turn leads to, and how many are under way."""

from unittest.mock import call, patch

from msgspec.structs import replace

from raftlock.raft.ready import SnapshotWanted
from raftlock.replica import peer_messages
from raftlock.replica.jobs.disk import (
    InstallJob,
    Job,
    NoteCommitJob,
    ReadChunkJob,
    StoreChunkJob,
    WriteDone,
    WriteJob,
)
from raftlock.replica.replica import Replica
from raftlock_wire.entry import Entry, EntryKind, HardState, SnapshotMeta, Write
from raftlock_wire.ids import Index, NodeId, Term
from tests.unit.raft.kit import append, entry
from tests.unit.replica.kit import make_replica, members_of


def test_a_term_is_written_before_a_snapshot_of_it_is_installed() -> None:
    """When a write and the last snapshot chunk finish together, the pending write of the term goes first.

    In the other order, a power failure leaves a snapshot from a term that the node does not remember.
    """
    replica = make_replica(1, 3, logged_renewal_ttl_ms=60_000)
    under_way = Write(1, HardState(Term(1), NodeId(2)), ())
    waiting = Write(2, HardState(Term(7), NodeId(0)), ())
    replica.raft.state.write_number = 2
    replica.log_writer.write(under_way, 0)
    replica.turn(1_000, 1)
    replica.log_writer.write(waiting, 1_000)
    meta = SnapshotMeta(Index(5), Term(7), 0, 0, members_of(3).encode(), 10, b"h" * 32)
    replica.job_done(WriteJob((under_way,)), WriteDone(1, is_prepared=True))
    replica.job_done(StoreChunkJob(meta, 0, b"0123456789", True), True)

    jobs = replica.turn(2_000, 2).jobs

    assert [job for job in jobs if isinstance(job, WriteJob | InstallJob)] == [
        WriteJob((waiting,)),
        InstallJob(meta),
    ]


def read_of(peer: int, offset: int) -> ReadChunkJob:
    """Return the read of four bytes of a snapshot of ten."""
    meta = SnapshotMeta(Index(5), Term(1), 0, 0, members_of(3).encode(), 10, b"h" * 32)
    return ReadChunkJob(NodeId(peer), meta, offset, 4)


def reads_for(replica: Replica, *wanted: ReadChunkJob) -> list[ReadChunkJob]:
    """Return what a turn gives to the disk when consensus wants these reads."""
    replica.raft.state.snapshot_wanted += [SnapshotWanted(*job) for job in wanted]
    replica.link_lost(NodeId(3))
    return [job for job in replica.turn(1_000, 1).jobs if isinstance(job, ReadChunkJob)]


def test_a_slow_disk_has_one_read_for_each_peer_however_often_it_is_asked_for() -> None:
    """A leader has at most one snapshot read queued per peer.

    Otherwise each timeout adds a read, which delays the next one further, and log writes wait behind them all.
    """
    replica = make_replica(1, 3, logged_renewal_ttl_ms=60_000)
    given = [reads_for(replica, read_of(2, 0), read_of(3, 0)) for _ in range(2)]
    replica.job_done(read_of(2, 0), b"0123")
    with patch.object(replica.raft, "send_snapshot_chunk") as send:
        given += [reads_for(replica), reads_for(replica, read_of(2, 0))]

    assert given == [[read_of(2, 0), read_of(3, 0)], [], [], [read_of(2, 0)]]
    assert send.call_args_list == [call(*read_of(2, 0)[:3], b"0123", False)]


def test_another_read_that_was_asked_for_meanwhile_comes_next() -> None:
    """The last one alone, and at once: what was read before it is not wanted any more."""
    replica = make_replica(1, 3, logged_renewal_ttl_ms=60_000)
    given = [reads_for(replica, read_of(2, offset)) for offset in (0, 4, 8)]
    replica.job_done(read_of(2, 0), b"0123")
    with patch.object(replica.raft, "send_snapshot_chunk") as send:
        given.append(reads_for(replica))

    assert (given, send.called) == ([[read_of(2, 0)], [], [], [read_of(2, 8)]], False)


def test_notes_of_the_commit_index_do_not_pile_up_on_a_slow_disk() -> None:
    """A follower's commit index goes on rising while its disk stands still."""
    replica = make_replica(2, 3, logged_renewal_ttl_ms=60_000)

    def hear(now_us: int, commit: int, *entries: Entry) -> list[Job]:
        prev = (0, 0) if entries else (9, 1)
        message = replace(append(*entries, prev=prev, commit=commit), leader_id=1)
        replica.peer_frame(1, peer_messages.encode(message))
        return replica.turn(now_us, now_us).jobs

    (write,) = hear(0, 0, *(entry(i, 1, b"", EntryKind.NOOP) for i in range(1, 10)))
    replica.job_done(write, WriteDone(write.writes[-1].number, True))

    jobs = [job for commit in range(1, 10) for job in hear(commit * 120_000, commit)]
    replica.job_done(NoteCommitJob(1), None)
    jobs += hear(1_200_000, 9)

    assert [job.commit_index for job in jobs if isinstance(job, NoteCommitJob)] == [1, 9]
