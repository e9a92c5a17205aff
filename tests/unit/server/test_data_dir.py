"""From a data directory to a replica: identity, cluster, and what a restart goes on from (decisions 12 and 13)."""

import gc
import random
from dataclasses import replace
from pathlib import Path

import pytest

from raftlock.audit import AuditLog, RetentionPolicy, RetentionResult
from raftlock.replica.handshake import BootstrapSet
from raftlock.replica.jobs.audit import AtLimitJob, AuditRunner, ShippedJob
from raftlock.replica.jobs.disk import JobRunner, SealJob, WriteJob
from raftlock.replica.leader.batcher import alone
from raftlock.server.config.load import ServerConfig
from raftlock.server.data_dir import DataDir, open_store
from raftlock.storage import StorageError
from raftlock_wire.entry import Entry, EntryKind, HardState, Write
from raftlock_wire.ids import Index, NodeId, Term
from raftlock_wire.limits import LOGGED_RENEWAL_TTL_MS_DEFAULT
from raftlock_wire.membership import Member, Membership, cluster_id_of, membership
from raftlock_wire.messages import Op
from tests.unit.audit.kit import RULE, records
from tests.verification.disks.simulated import SimDisk

INCARNATION = "1" * 32
CONFIG = ServerConfig(node_id=1, data_dir=Path("/simulated"), segment_size=1 << 20)


def opened(disk: SimDisk, *, node_id: int = 1) -> DataDir:
    """Open the directory on a simulated disk."""
    return open_store(disk, node_id=NodeId(node_id), segment_size=1 << 20, incarnation=INCARNATION)


def first() -> Membership:
    """Return the membership of a cluster of one."""
    return membership([Member(NodeId(1), INCARNATION, "p:1", "c:1")])


def bootstrapped(disk: SimDisk, *, ttl_ms: int = 30_000) -> DataDir:
    """Open a directory and give it its cluster."""
    store = opened(disk)
    store.set_cluster(BootstrapSet(cluster_id_of(first()), first().encode(), ttl_ms))
    return store


def test_an_empty_directory_is_formatted_and_waits_for_a_cluster() -> None:
    """It has an identity and no members: it calls nobody and lets nobody in (decision 13)."""
    store = opened(SimDisk(rng=random.Random(1)))

    assert (store.node_id, store.incarnation, store.cluster_id, store.first_membership) == (
        1,
        INCARNATION,
        None,
        Membership(),
    )
    assert store.logged_renewal_ttl_ms == LOGGED_RENEWAL_TTL_MS_DEFAULT


def test_an_incarnation_is_made_once() -> None:
    """Opened again, a node is who it was; two formatted directories are two nodes (decision 13)."""
    disk = SimDisk(rng=random.Random(1))
    made = open_store(disk, node_id=NodeId(1), segment_size=1 << 20)
    made.close()
    again = opened(disk)
    other = open_store(SimDisk(rng=random.Random(2)), node_id=NodeId(1), segment_size=1 << 20)

    assert (again.incarnation, len(made.incarnation), other.incarnation != made.incarnation) == (
        made.incarnation,
        32,
        True,
    )


def test_the_directory_of_another_node_is_refused() -> None:
    """A disk in the wrong machine would vote twice."""
    disk = SimDisk(rng=random.Random(1))
    opened(disk).close()

    with pytest.raises(StorageError):
        opened(disk, node_id=2)


def test_a_cluster_is_set_durably() -> None:
    """After a power cut too a node knows its cluster, its first membership and the ttl chosen at bootstrap."""
    disk = SimDisk(rng=random.Random(1))
    bootstrapped(disk)
    disk.crash()

    store = opened(disk)

    assert (store.cluster_id, store.first_membership, store.logged_renewal_ttl_ms) == (
        cluster_id_of(first()),
        first(),
        30_000,
    )


@pytest.mark.parametrize("audit_full", ["drop_oldest", "refuse_acquires"])
def test_audit_full_policy_survives_a_restart(audit_full: str) -> None:
    """It is told to newcomers with the hello, as the ttl is."""
    disk = SimDisk(rng=random.Random(1))
    store = opened(disk)
    command = BootstrapSet(cluster_id_of(first()), first().encode(), 60_000, audit_full)
    store.set_cluster(command)
    store.close()

    again = opened(disk)

    assert again.audit_full == audit_full
    assert again.hello(NodeId(2), first(), 1).audit_full == audit_full


@pytest.mark.parametrize("ttl_ms", [0, 5_000])
def test_the_ttl_of_logged_renewals_outlives_a_restart(ttl_ms: int) -> None:
    """Also 0, by which every renewal is logged (L6)."""
    disk = SimDisk(rng=random.Random(1))
    bootstrapped(disk, ttl_ms=ttl_ms).close()

    assert opened(disk).logged_renewal_ttl_ms == ttl_ms


def test_replica_resumes_from_the_disk_state() -> None:
    """Term, vote and entries are those that were synced; nothing is applied before it is committed again."""
    disk = SimDisk(rng=random.Random(1))
    store = bootstrapped(disk)
    runner = JobRunner(store.store)
    replica = store.make_replica(CONFIG, now_us=0, rng=random.Random(1))
    entries = tuple(Entry(Index(i), Term(4), EntryKind.NOOP, i, i, b"") for i in (1, 2))
    done = runner.run(WriteJob((Write(1, HardState(Term(4), NodeId(1)), entries),)))
    runner.run(SealJob())
    disk.crash()

    again = opened(disk).make_replica(CONFIG, now_us=0, rng=random.Random(1))

    assert (replica.raft.term, done.number) == (0, 1)
    assert (
        again.raft.term,
        again.raft.last_index,
        again.raft.last_stamp_us,
        again.applied_index,
    ) == (
        4,
        2,
        2,
        0,
    )
    assert again.config.logged_renewal_ttl_ms == 30_000


def test_entries_read_at_startup_are_not_retained() -> None:
    """Only the core has the log from then on: what it compacts is free."""
    disk = SimDisk(rng=random.Random(1))
    store = bootstrapped(disk).store
    entries = (Entry(Index(1), Term(4), EntryKind.BATCH, 1, 1, b"read at a start"),)
    JobRunner(store).run(WriteJob((Write(1, HardState(Term(4), NodeId(1)), entries),)))
    disk.crash()
    del store, entries
    again = opened(disk)
    replica = again.make_replica(CONFIG, now_us=0, rng=random.Random(1))

    replica.raft.state.log.truncate(1)

    gc.collect()
    kept = [o for o in gc.get_objects() if type(o) is Entry and o.data == b"read at a start"]
    assert (again.node_id, kept) == (1, [])


def test_a_start_deletes_nothing_of_the_audit_before_it_knows_the_settings() -> None:
    """That unshipped segments stay was chosen after the last snapshot: the log says so, and is not applied yet."""
    disk, audit_disk = SimDisk(rng=random.Random(1)), SimDisk(rng=random.Random(2))
    store = bootstrapped(disk)
    commands = (
        (int(Op.GENESIS), 0, 1_000, 60_000),
        (int(Op.SET_VERSION), 0, 6),
        (int(Op.CHANGE_SETTING), 7, "audit_full", "refuse_acquires", "we are audited"),
    )
    entries = tuple(
        Entry(Index(i), Term(4), EntryKind.BATCH, i, i, alone(command))
        for i, command in enumerate(commands, 1)
    )
    JobRunner(store.store).run(WriteJob((Write(1, HardState(Term(4), NodeId(1)), entries),)))
    store.close()
    before = AuditLog(
        audit_disk,
        cluster_id=cluster_id_of(first()),
        rule=RULE,
        keep=RetentionPolicy(ships=True, refuse=True),
    )
    before.recover(snapshot_index=0, state=None)
    before.append(records())
    again = open_store(
        disk,
        node_id=NodeId(1),
        segment_size=1 << 20,
        open_audit=lambda: audit_disk,
        audit_rule=RULE,
    )
    config = replace(CONFIG, audit_tier="file:///store")
    # Less than a file may say: these segments are small.
    object.__setattr__(config, "audit_size", before.kept.size // 2)
    replica = again.make_replica(config, now_us=0, rng=random.Random(1))
    assert again.audit is not None
    log, audit = JobRunner(again.store), AuditRunner(again.audit)

    looks: list[RetentionResult] = []
    for now_us in range(0, 1_000_000, 10_000):
        effects = replica.turn(now_us, now_us)
        for job in effects.jobs:
            replica.job_done(job, log.run(job))
        for audit_job in effects.audit_jobs:
            result = audit.run(audit_job)
            replica.audit_job_done(audit_job, result)
            if isinstance(audit_job, ShippedJob | AtLimitJob):
                looks.append(result)

    assert (replica.table.settings.audit_full, bool(looks)) == ("refuse_acquires", True)
    assert [held.dropped for held in looks] == [[]] * len(looks)
    assert again.audit.kept[:3] == before.kept[:3]
