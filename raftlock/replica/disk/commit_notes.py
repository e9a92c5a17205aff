"""Persists the commit index, so that a restarted node still rejects a leader that lacks those entries."""

from raftlock.raft import Raft
from raftlock.replica.effects import Effects
from raftlock.replica.jobs.disk import NoteCommitJob
from raftlock.replica.scheduler import Scheduler, Stage

NOTE_EVERY_US = 100_000


class CommitNotes:
    """Decides when the commit index is written."""

    def __init__(self, scheduler: Scheduler, *, raft: Raft, effects: Effects) -> None:
        self._raft = raft
        self._effects = effects
        self._noted = 0
        self._in_flight = False
        scheduler.task(self._run, Stage.BACKGROUND, every_us=NOTE_EVERY_US)

    def _run(self, _now_us: int) -> None:
        # One write at a time, or on a slow disk they would pile up ahead of log writes.
        if not self._in_flight:
            self.write()

    def write(self) -> None:
        """Write the commit index now, if it has advanced."""
        index = self._raft.durable_commit_index
        if index > self._noted:
            self._noted, self._in_flight = index, True
            self._effects.jobs.append(NoteCommitJob(index))

    def written(self) -> None:
        """Handle the completion of the write in flight."""
        self._in_flight = False
