"""The output of the Raft core, and the order in which its parts must be carried out."""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec import Struct, field

from raftlock.raft.messages import Message
from raftlock_wire.entry import Entry, SnapshotMeta, Write
from raftlock_wire.ids import NO_NODE, NodeId, Term


class Outgoing(NamedTuple):
    """A message to a member."""

    to: NodeId
    message: Message
    after_write: int
    """Send it only once the write with this number is durable. 0 means immediately."""


class SnapshotWanted(NamedTuple):
    """A lagging peer needs this snapshot chunk. Read it and call `send_snapshot_chunk`."""

    peer: NodeId
    meta: SnapshotMeta
    offset: int
    size_max: int


class SnapshotChunk(NamedTuple):
    """A received chunk. Store it and call `chunk_stored`, or install the snapshot after the last."""

    meta: SnapshotMeta
    offset: int
    data: bytes
    done: bool


class Ready(Struct):
    """The work since the last Ready. Each field states what must happen before it."""

    term: Term = Term(0)
    leader_id: NodeId = NO_NODE
    """The leader of that term, if it is known."""
    write: Write | None = None
    """To persist. Writes must reach the disk in order, and be reported with `durable`."""
    messages: list[Outgoing] = field(default_factory=list)
    """To send, each after the write that it names.

    Votes and acknowledgements name the write that makes them true. A leader's entries name none:
    its own write runs in parallel, and counts as one member of the quorum.
    """
    committed: Sequence[Entry] = ()
    """To apply once each, in order. They are durable on a quorum, but perhaps not yet locally."""
    round_confirmed: int = 0
    """The latest round of this term that a quorum has answered, or 0 if it has not advanced.

    Reads that arrived before that round was sent may be answered once everything in `committed` so
    far is applied (thesis 6.4, L4).
    """
    snapshot_wanted: list[SnapshotWanted] = field(default_factory=list)
    snapshot_chunks: list[SnapshotChunk] = field(default_factory=list)
    elected: bool = False
    """This node has just won an election. Read the lease clock, then call `begin_term` (L5)."""
    stepped_down: bool = False
    """Leadership has ended. Every unapplied proposal has an unknown outcome (R4)."""
