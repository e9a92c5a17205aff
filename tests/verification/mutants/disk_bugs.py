"""Planted bugs in storage, crash recovery and the audit log."""

from tests.verification.mutants.planting import Edit, Mutant

_WAL = "raftlock.storage.wal:Wal"
_VOTES = "raftlock.storage.metadata:VoteFile"

BUGS: tuple[Mutant, ...] = (
    Mutant(
        name="a record that is not synced",
        breaks="a WAL record counts as durable without an fsync",
        edits=(Edit(f"{_WAL}._record", "self._disk.fdatasync(segment.name)", "pass"),),
    ),
    Mutant(
        name="a vote that is not synced",
        breaks="a vote counts as durable without an fsync",
        edits=(Edit(f"{_VOTES}.write", "self._disk.fdatasync(name)", "pass"),),
    ),
    Mutant(
        name="one copy of the vote only",
        breaks="a torn write leaves no valid copy of the vote",
        edits=(
            Edit(
                f"{_VOTES}.write",
                "for name in VOTES:",
                "for name in VOTES[: 1 if self._sequence > 3 else 2]:",
            ),
        ),
        profiles=("disk",),
    ),
    Mutant(
        name="the page cache trusted for the log",
        breaks="log entries read at startup count as durable, though they may be only in the page cache",
        edits=(Edit(f"{_WAL}._rewrite_last", "    disk.fdatasync(REWRITE)", "    pass"),),
        profiles=("disk", "everything"),
    ),
    Mutant(
        name="the page cache trusted for the vote",
        breaks="a vote read at startup counts as durable, though it may be only in the page cache",
        edits=(
            Edit(
                f"{_VOTES}.recover",
                "    votes._replace(hard_state, [*(name for name in VOTES if name != newest), newest])",
                "    pass",
            ),
        ),
        directed="sim/test_directed.py::test_vote_read_at_startup_is_made_durable",
    ),
    Mutant(
        name="a torn tail kept",
        breaks="a torn write is not truncated, so the next startup reports corruption",
        edits=(
            Edit(
                f"{_WAL}._rewrite_last",
                "data = disk.pread(segment.name, 0, self._offset)",
                "data = disk.pread(segment.name, 0, segment.size)",
            ),
        ),
        directed="unit/storage/test_wal.py::test_a_cut_tail_does_not_come_back",
    ),
    Mutant(
        name="damage in the middle cut",
        breaks="one flipped bit silently discards the rest of the log",
        edits=(
            Edit(
                f"{_WAL}._check_tail",
                "if later is not None:",
                "if later is not None and later < 0:",
            ),
        ),
        directed="unit/storage/test_wal.py::test_damage_before_a_later_record_is_refused",
    ),
    Mutant(
        name="a segment whose name is not synced",
        breaks="the directory is not synced, so a WAL segment disappears in a crash",
        edits=(Edit(f"{_WAL}._next_segment", "    disk.fsync_dir()", "    pass"),),
        directed="unit/storage/test_wal_segments.py::test_a_roll_syncs_the_directory_before_the_record",
    ),
    Mutant(
        name="a failed sync tried again",
        breaks="a retried fsync reports success for data that was never written",
        edits=(
            Edit(
                f"{_WAL}._record",
                "    self._disk.fdatasync(segment.name)",
                "    try:\n        self._disk.fdatasync(segment.name)\n    except OSError:\n        self._disk.fdatasync(segment.name)",
            ),
        ),
        directed="unit/storage/test_store.py::test_power_loss_after_a_failed_sync_keeps_acknowledged_entries",
    ),
    Mutant(
        name="an installed snapshot that is not synced",
        breaks="a crash loses both a received snapshot and the log that it replaced",
        edits=(
            Edit(
                "raftlock.storage.snapshots:SnapshotFiles.install",
                "    disk.fdatasync(RECEIVING)",
                "    pass",
            ),
        ),
        directed="unit/storage/test_snapshots.py::test_received_snapshot_is_durable_before_the_rename",
    ),
    Mutant(
        name="an increment after one that failed",
        breaks="the changes in a failed incremental snapshot are never saved",
        edits=(
            Edit(
                "raftlock.replica.disk.snapshot_policy:Snapshots.ended",
                "else meta",
                "else meta or self._base",
            ),
        ),
        directed="unit/replica/disk/test_increment_policy.py::test_after_an_increment_without_room_comes_a_whole_snapshot",
    ),
    Mutant(
        name="an increment to a snapshot that was replaced",
        breaks="an increment is appended to a deleted file, and the node exits",
        edits=(Edit("raftlock.storage.snapshots:SnapshotFiles.begin", "got != base", "False"),),
        directed="unit/replica/disk/test_increment_policy.py::test_the_leaders_snapshot_ends_an_increment",
    ),
    Mutant(
        name="an unfinished increment sent to a peer",
        breaks="a peer receives more bytes than announced, and rejects the snapshot",
        edits=(
            Edit("raftlock.storage.snapshots:SnapshotFiles.read", "meta.size - offset", "size"),
        ),
        directed="unit/storage/test_snapshot_layers.py::test_unfinished_increment_is_invisible_and_leaves_nothing",
    ),
    Mutant(
        name="an emptied directory let in",
        breaks="a node that lost its votes and its log counts towards quorums",
        edits=(
            Edit(
                "raftlock_wire.membership:Membership.lists",
                "member.incarnation == incarnation",
                "incarnation != ''",
            ),
        ),
        directed="unit/replica/test_handshake.py::test_peer_hello_is_accepted_or_refused_by_membership",
    ),
    Mutant(
        name="a snapshot that does not wait for a late member",
        breaks="under load, a member receives one snapshot after another and never catches up",
        edits=(
            Edit(
                "raftlock.replica.disk.snapshot_policy:Snapshots._is_due",
                "self._waits_for_member()",
                "False",
            ),
        ),
        directed="unit/replica/test_replica_bounds.py::test_a_leader_keeps_its_log_until_a_late_member_has_it",
    ),
    Mutant(
        name="a snapshot that does not wait for the audit",
        breaks="the log is compacted before its audit records are on disk",
        edits=(
            Edit(
                "raftlock.replica.audit.recorder:AuditRecorder.awaits_checkpoint",
                "return self._checkpoint is not None",
                "return False",
            ),
        ),
    ),
    Mutant(
        name="an audit that is never synced",
        breaks="a crash loses part of the audit log",
        edits=(
            Edit(
                "raftlock.audit.segments.writer:AuditLog._sync",
                "if not self._offset:",
                "if self._offset >= 0:",
            ),
        ),
    ),
    Mutant(
        name="a hand-over without a trial",
        breaks="nodes that share a disk lose their leader whenever it is busy",
        edits=(
            Edit(
                "raftlock.replica.members.slow_disk:DiskGuard._handle_disk_lag",
                "if self._proposer.on_trial",
                "if not self._proposer.on_trial",
            ),
        ),
        directed="unit/replica/members/test_slow_disk.py::test_stall_of_all_disks_causes_no_leadership_transfer",
    ),
)
