"""What one turn of the replica wants done, as data: the wiring and the simulator carry it out."""

from dataclasses import dataclass, field
from typing import NamedTuple

from raftlock.replica.audit.jobs import AuditJob
from raftlock.replica.audit.query_jobs import RecordsJob
from raftlock.replica.disk.jobs import Job
from raftlock_wire.ids import NodeId

type ClientFrame = tuple[int, bytes]
"""(id of a client connection of this node, a payload for it): one for each connection that is answered in a turn."""


class CloseClient(NamedTuple):
    """End a client connection, after what was sent to it."""

    conn_id: int


class PeerFrame(NamedTuple):
    """A payload for a peer, over this node's link to it. Lost if the link is down."""

    peer: NodeId
    payload: bytes


class Notice(NamedTuple):
    """Something that an operator wants to know, for the log."""

    event: str
    fields: dict[str, int | str]


@dataclass(slots=True)
class Effects:
    """Everything that a turn decided. The order between the lists does not matter; within each it does."""

    client_frames: list[ClientFrame] = field(default_factory=list)
    client_closes: list[CloseClient] = field(default_factory=list)
    client_resumes: list[int] = field(default_factory=list)
    """Connections of which more is welcome again, after `Driver.client_frame` said that it was not."""
    peer_frames: list[PeerFrame] = field(default_factory=list)
    jobs: list[Job] = field(default_factory=list)
    audit_jobs: list[AuditJob] = field(default_factory=list)
    record_jobs: list[RecordsJob] = field(default_factory=list)
    notices: list[Notice] = field(default_factory=list)
    wake_us: int = 0
    """Monotonic time of the next turn, if nothing happens before."""

    def notice(self, event: str, **fields: int | str) -> None:
        """Add something that an operator wants to know."""
        self.notices.append(Notice(event, fields))

    def take(self, wake_us: int) -> Effects:
        """Return everything so far, and begin anew: who adds to these effects goes on with the same object."""
        taken = Effects(
            self.client_frames,
            self.client_closes,
            self.client_resumes,
            self.peer_frames,
            self.jobs,
            self.audit_jobs,
            self.record_jobs,
            self.notices,
            wake_us,
        )
        self.client_frames, self.client_closes, self.client_resumes = [], [], []
        self.peer_frames = []
        self.jobs, self.audit_jobs, self.record_jobs, self.notices = [], [], [], []
        return taken
