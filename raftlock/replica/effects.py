"""The output of a turn, as data that the server or the simulator carries out."""

from typing import NamedTuple

from msgspec import Struct, field

from raftlock.replica.jobs.audit import AuditJob
from raftlock.replica.jobs.disk import Job
from raftlock.replica.jobs.queries import RecordsJob
from raftlock_wire.ids import NodeId

type ClientFrame = tuple[int, bytes]
"""(local connection id, payload). A turn emits one for each connection that it answers."""


class CloseClient(NamedTuple):
    """Close a client connection after flushing what was sent to it."""

    conn_id: int


class PeerFrame(NamedTuple):
    """A payload to send to a peer. It is dropped if the link is down."""

    peer: NodeId
    payload: bytes


class IdentifyJob(NamedTuple):
    """Ask the node at a peer address who it is, and tell `Identifications.done`."""

    number: int
    peer_address: str


class Notice(NamedTuple):
    """An event for the operator's log."""

    event: str
    fields: dict[str, int | str]


class Effects(Struct):
    """Everything that a turn produced. Order matters within each list, but not between lists."""

    client_frames: list[ClientFrame] = field(default_factory=list)
    client_closes: list[CloseClient] = field(default_factory=list)
    client_resumes: list[int] = field(default_factory=list)
    """Connections to resume reading, after `Replica.client_frame` paused them."""
    peer_frames: list[PeerFrame] = field(default_factory=list)
    jobs: list[Job] = field(default_factory=list)
    audit_jobs: list[AuditJob] = field(default_factory=list)
    record_jobs: list[RecordsJob] = field(default_factory=list)
    notices: list[Notice] = field(default_factory=list)
    wake_us: int = 0
    """The monotonic time of the next turn, unless input arrives first."""
    identify_jobs: list[IdentifyJob] = field(default_factory=list)

    def notice(self, event: str, **fields: int | str) -> None:
        """Add an event for the operator's log."""
        self.notices.append(Notice(event, fields))

    def take(self, wake_us: int) -> Effects:
        """Return the accumulated effects and reset this object, which all components share."""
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
            identify_jobs=self.identify_jobs,
        )
        self.client_frames, self.client_closes, self.client_resumes = [], [], []
        self.peer_frames, self.identify_jobs = [], []
        self.jobs, self.audit_jobs, self.record_jobs, self.notices = [], [], [], []
        return taken
