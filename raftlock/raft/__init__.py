"""Raft without I/O: `step`, `tick` and `propose` go in, and a `Ready` comes out.

The fields of Ready state the order in which its work must be done. In comments, "Raft 5.2" cites
the extended Raft paper, and "thesis 9.6" cites Ongaro's dissertation. A round is a ReadIndex round:
a numbered heartbeat that confirms leadership once a quorum has answered it.
"""

from raftlock.raft.core import MembershipBusy, NotLeader, Raft
from raftlock.raft.messages import (
    AppendEntries,
    AppendEntriesResult,
    InstallSnapshot,
    InstallSnapshotResult,
    LogLost,
    Message,
    RequestVote,
    RequestVoteResult,
    TimeoutNow,
)
from raftlock.raft.peer_view import PeerView
from raftlock.raft.quorum import quorum_value
from raftlock.raft.ready import Outgoing, Ready, SnapshotChunk, SnapshotWanted
from raftlock.raft.rollback import Diverged, RolledBack
from raftlock.raft.state import RaftConfig, Role

__all__ = [
    "AppendEntries",
    "AppendEntriesResult",
    "Diverged",
    "InstallSnapshot",
    "InstallSnapshotResult",
    "LogLost",
    "MembershipBusy",
    "Message",
    "NotLeader",
    "Outgoing",
    "PeerView",
    "Raft",
    "RaftConfig",
    "Ready",
    "RequestVote",
    "RequestVoteResult",
    "Role",
    "RolledBack",
    "SnapshotChunk",
    "SnapshotWanted",
    "TimeoutNow",
    "quorum_value",
]
