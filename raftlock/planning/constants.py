"""What a node's work costs, as the benchmark or `raftlock plan --calibrate` measured it."""

from dataclasses import astuple, dataclass
from math import sumprod


@dataclass(frozen=True, slots=True, kw_only=True)
class Work:
    """A number for each kind of work: how often it happens in a second, or what it costs each time."""

    second: float = 0
    """Time itself: heartbeats and timers."""
    entry: float = 0
    """A log entry, with its fsync and replication, whatever it holds."""
    frame: float = 0
    """A client's frame of acquires and releases, with its answer."""
    operation: float = 0
    """An acquire or a release."""
    keep_alive: float = 0
    """A frame that needs no log entry: a session's keep-alive, or a request to renew leases."""
    renewal: float = 0
    """One lease in such a request."""

    def times(self, other: Work) -> float:
        """Return the sum of the products, such as the total of these costs at those rates."""
        return sumprod(astuple(self), astuple(other))


@dataclass(frozen=True, slots=True, kw_only=True)
class Memory:
    """A leader's resident memory, in bytes."""

    base: float
    """The interpreter, buffers and the recent log."""
    lock: float
    lease: float
    """What a lock adds if it has a lease of its own that is being renewed."""
    session: float
    connection: float
    tls: float
    """What TLS adds to a connection."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Constants:
    """The measurements that a plan is computed from."""

    source: str
    """Where they were measured."""
    rate_max: float
    """The highest rate of the calibration, in operations per second."""
    locks_max: float
    """Its largest table."""
    connections_max: float
    commit_s: float
    """The shortest time from one log entry to the next."""
    crowding: float
    """How much requests delay entries: 1 if the leader has a core to itself, and more on shared cores."""
    slowdown: float
    """The share by which an operation's CPU time grows with each tenfold growth of the table."""
    failover_s: float
    """The longest gap in service after a leader froze or was cut off."""
    leader_cpu_us: Work
    follower_cpu_us: Work
    client_bytes: Work
    """Between the leader and its clients, in both directions, without packet headers."""
    peer_bytes: Work
    """Between the leader and one follower, likewise."""
    peer_frames: Work
    wal_bytes: Work
    memory: Memory
