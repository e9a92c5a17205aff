"""The part of a node's configuration that its replica needs."""

from dataclasses import dataclass

from raftlock.locks import Placement
from raftlock_wire import limits
from raftlock_wire.ids import NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaConfig:
    """A replica's identity and settings."""

    node_id: NodeId
    cluster_id: str
    logged_renewal_ttl_ms: int
    election_min_us: int
    """The minimum election timeout.

    The thresholds for stalls and for a slow disk derive from it.
    """
    incarnation: str = ""
    """The data directory's random id, by which the node recognises itself in a membership."""
    snapshot_log_size: int = 128 << 20
    audit: bool = False
    audit_ships: bool = False
    """Whether finished audit segments are shipped to an object store."""
    audit_full: str = limits.AUDIT_FULL_UNSTATED
    """The policy, chosen at bootstrap, for when unshipped audit segments reach their limit."""
    first_version: int = 1
    """The cluster's initial state machine version, chosen at bootstrap."""
    placement: Placement | None = None
    """The shard that this node is configured to be part of."""
    is_only_peer: bool = False
    """Whether `peers` lists this node alone, so that it would form a new cluster on an empty disk."""
    memory_size: int = 0
    """Bytes of memory that this process may use, or 0 if unknown."""
    watches_max: int = limits.WATCHES_MAX
    pid: int = 0
    leader_preference: str = "neutral"
    trace: bool = False
    """Whether to log every request frame at debug level."""
    check_every_us: int = 20_000
    """How often a busy leader looks for new deadlines. With 0, it does in every turn."""
