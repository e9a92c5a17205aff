"""Records the commit index on the disk, so that after a restart this node still refuses a leader that lacks those entries."""

from raftlock.raft import Raft
from raftlock.replica.disk.jobs import NoteCommitJob
from raftlock.replica.effects import Effects

NOTE_EVERY_US = 100_000


class CommitNotes:
    """Decides when the commit index is written."""

    def __init__(self, *, raft: Raft, effects: Effects) -> None:
        self._raft = raft
        self._effects = effects
        self._noted = 0
        self._next_us = 0
        self._under_way = False

    def tick(self, now_us: int) -> None:
        """Write it if that is due, one note at a time: on a slow disk they would pile up in front of the log's writes."""
        if now_us >= self._next_us and not self._under_way:
            self._next_us = now_us + NOTE_EVERY_US
            self.write()

    def write(self) -> None:
        """Write it now, if it has grown."""
        index = self._raft.durable_commit_index
        if index > self._noted:
            self._noted, self._under_way = index, True
            self._effects.jobs.append(NoteCommitJob(index))

    def written(self) -> None:
        """Learn that the note under way is written."""
        self._under_way = False
