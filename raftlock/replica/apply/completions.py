"""Dispatches the results of disk jobs to Raft, the log writer, the applier and the snapshot policy."""

from typing import Any

from raftlock.raft import Raft
from raftlock.replica.apply.applier import Applier
from raftlock.replica.apply.maintenance import Maintenance
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.disk.snapshot_policy import Snapshots
from raftlock.replica.effects import Effects
from raftlock.replica.jobs.audit import AuditJob
from raftlock.replica.jobs.disk import (
    CompactJob,
    InstallJob,
    Job,
    Loaded,
    PrepareJob,
    ReadChunkJob,
    SaveSnapshotJob,
    StoreChunkJob,
    WriteJob,
)
from raftlock.replica.members.audit_copies import AuditCopies
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.ids import NodeId


class Completions:
    """Buffers completed disk and audit jobs, in order, until the next turn."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        raft: Raft,
        log_writer: LogWriter,
        applier: Applier,
        maintenance: Maintenance,
        recorder: AuditRecorder,
        audit_copies: AuditCopies,
        snapshots: Snapshots,
        effects: Effects,
    ) -> None:
        self._raft = raft
        self._log_writer = log_writer
        self._applier = applier
        self._maintenance = maintenance
        self._recorder = recorder
        self._audit_copies = audit_copies
        self._snapshots = snapshots
        self._effects = effects
        self._pending: list[tuple[Job, Any]] = []
        self._pending_audit: list[tuple[AuditJob, Any]] = []
        self._audit_task = scheduler.task(self._run_audit, Stage.DISK)
        self._task = scheduler.task(self._run, Stage.DISK)
        self._wanted: dict[NodeId, ReadChunkJob] = {}
        """The most recently requested chunk of each peer that has a read in flight."""

    def read(self, job: ReadChunkJob) -> None:
        """Read a snapshot chunk for a peer, with at most one read in flight per peer.

        Raft repeats its request after a timeout, so reads would otherwise pile up on a slow disk.
        """
        if job.peer not in self._wanted:
            self._effects.jobs.append(job)
        self._wanted[job.peer] = job

    def add(self, job: Job, result: Any) -> None:
        """Queue a completed job."""
        self._pending.append((job, result))
        self._task.wake()

    def add_audit(self, job: AuditJob, result: Any) -> None:
        """Queue a completed audit job."""
        self._pending_audit.append((job, result))
        self._audit_task.wake()

    def _run_audit(self, _now_us: int) -> None:
        pending, self._pending_audit = self._pending_audit, []
        for job, result in pending:
            self._effects.notices += self._recorder.handle_completion(job, result)
        self._maintenance.wake()

    def _run(self, now_us: int) -> None:
        pending, self._pending = self._pending, []
        for job, result in pending:
            match job:
                case WriteJob():
                    self._raft.durable(result.number)
                    self._log_writer.written(result, now_us)
                case PrepareJob():
                    had_room = self._log_writer.room
                    self._log_writer.prepared(result, now_us)
                    if self._log_writer.room != had_room:
                        self._snapshots.room_changed()
                case StoreChunkJob(meta, _, _, done):
                    if not result:
                        self._raft.chunk_not_stored()
                        if self._snapshots.no_room(meta):
                            self._effects.notice(
                                "snapshot_no_room", index=meta.index, size=meta.size
                            )
                    elif done:
                        self._effects.jobs.append(InstallJob(meta))
                    else:
                        self._raft.chunk_stored()
                case ReadChunkJob():
                    self._chunk_read(job, result)
                case InstallJob(meta):
                    self._installed(meta, result)
                case CompactJob():
                    self._log_writer.prepare()
                case SaveSnapshotJob():
                    self._part_saved(job, result)
            if type(job) is not WriteJob:
                self._maintenance.wake()

    def _chunk_read(self, job: ReadChunkJob, data: bytes | None) -> None:
        peer, meta, offset, _ = job
        wanted = self._wanted.pop(peer)
        if wanted != job:
            self.read(wanted)
        elif data is None:
            self._raft.snapshot_unavailable(peer)
        else:
            done = offset + len(data) >= meta.size
            self._raft.send_snapshot_chunk(peer, meta, offset, data, done)

    def _installed(self, meta: SnapshotMeta, loaded: Loaded | None) -> None:
        if loaded is None:
            self._raft.snapshot_rejected(meta)
            self._effects.notice("snapshot_refused", index=meta.index)
            return
        self._applier.installed(loaded.table, meta.index)
        self._recorder.installed(meta.index, loaded.audit_state)
        self._audit_copies.wake()
        self._snapshots.installed(meta)
        self._raft.snapshot_installed(meta)
        self._raft.applied(meta.index)
        self._effects.notice("snapshot_installed", index=meta.index)

    def _part_saved(self, job: SaveSnapshotJob, meta: SnapshotMeta | None) -> None:
        self._snapshots.part_saved()
        if job.last:
            self._snapshots.ended(meta)
        if meta is not None:
            self._raft.compact(meta)
            self._effects.jobs.append(CompactJob(meta))
            written = meta.size - (job.base.size if job.base is not None else 0)
            self._effects.notice(
                "snapshot_saved", index=meta.index, size=meta.size, written=written
            )
