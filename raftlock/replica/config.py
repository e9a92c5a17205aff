"""The part of a node's configuration that its replica needs."""

from dataclasses import dataclass

from raftlock_wire import limits
from raftlock_wire.ids import NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaConfig:
    """What a replica must know of its node."""

    node_id: NodeId
    cluster_id: str
    logged_renewal_ttl_ms: int
    election_min_us: int
    """The shortest election timeout. Stalls and a slow disk are measured by it (decision 17)."""
    incarnation: str = ""
    """Of this node's directory, to know itself in a membership."""
    snapshot_log_size: int = 128 << 20
    audit: bool = False
    audit_ships: bool = False
    """Whether finished segments of the audit go to a store."""
    audit_full: str = limits.AUDIT_FULL_UNSTATED
    """What happens when the store lacks too much, as it was chosen at the bootstrap."""
    first_version: int = 1
    """The state machine version that the cluster begins with, as it was chosen at the bootstrap."""
    memory_size: int = 0
    """Bytes of memory that this process may use; 0: not known."""
    pid: int = 0
    trace: bool = False
    """Whether every frame of requests is noted, for a log at debug level."""
    tick_us: int = 5_000
    """Turns within so long of a tick do no chores, and look at no deadline that it did not find. 0: every turn is a tick."""
