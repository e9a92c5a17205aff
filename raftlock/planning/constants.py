"""What each tier's work costs, as the benchmark or `raftlock plan --calibrate` measured it."""

from dataclasses import dataclass, replace
from math import sumprod
from typing import Self


@dataclass(frozen=True, kw_only=True)
class Amounts:
    """A number for each kind of work: how often it happens in a second, or what it costs each time."""

    second: float = 0
    """Time itself: heartbeats and timers."""

    def times(self, other: Self) -> float:
        """Return the sum of the products, such as the total of these costs at those rates."""
        return float(sumprod(vars(self).values(), vars(other).values()))

    def scaled(self, factor: float) -> Self:
        """Return every number times a factor."""
        return replace(self, **{name: value * factor for name, value in vars(self).items()})


@dataclass(frozen=True, kw_only=True)
class Work(Amounts):
    """The work of a node."""

    entry: float = 0
    """A log entry, with its fsync and replication, whatever it holds."""
    frame: float = 0
    """A client's or gateway's frame of acquires and releases, with its answer."""
    operation: float = 0
    """A native client's acquire or release."""
    keep_alive: float = 0
    """A frame that needs no log entry: a session's keep-alive, or a request to renew leases."""
    renewal: float = 0
    """One lease in a request to renew."""
    http_operation: float = 0
    """An HTTP caller's acquire or release, which carries its principal and address."""
    http_renew: float = 0
    """What its request to renew leases adds to the frame and the leases."""


@dataclass(frozen=True, kw_only=True)
class HttpWork(Amounts):
    """The work of a gateway or balancer."""

    request: float = 0
    link_request: float = 0
    """What is sent to one shard for a request. A renewal of several leases may need several."""
    renewal: float = 0
    """One lease in a request to renew."""
    credential: float = 0
    """A gateway's verification of a JWT, or a balancer's TLS handshake."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Memory:
    """Resident memory in bytes. Up to `tls`, it is a leader's."""

    base: float
    """The interpreter, buffers and the recent log."""
    lock: float
    lease: float
    """What a lock adds if its lease is being renewed, or if it is an HTTP caller's."""
    session: float
    connection: float
    tls: float
    """What TLS adds to a connection."""
    node_gateway: float
    """The idle gateway process of each node."""
    gateway: float
    token: float
    """A JWT in a gateway's cache."""
    balancer: float
    caller: float
    """An idle TLS connection in a balancer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Assumed:
    """What no calibration measures, in seconds."""

    round_trip_s: float
    """Between two zones."""
    fsync_s: float
    token_s: float
    """How long an HTTP caller uses one JWT."""
    connection_s: float
    """How long it uses one connection."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Constants:
    """The measurements that a plan is computed from."""

    source: str
    """Where they were measured."""
    yardstick_ms: float
    """The benchmarks' fixed piece of Python, on a core for which the CPU times hold."""
    rate_max: float
    """The highest rate of the calibration, in operations per second."""
    locks_max: float
    """Its largest table."""
    connections_max: float
    slowdown: float
    """The share by which an operation's CPU time grows with each tenfold growth of the table."""
    failover_s: float
    """The longest gap in service after a leader froze or was cut off."""
    leader_cpu_us: Work
    follower_cpu_us: Work
    gateway_cpu_us: HttpWork
    balancer_cpu_us: HttpWork
    client_bytes: Work
    """Between the leader and its clients or gateways, in both directions, without packet headers."""
    peer_bytes: Work
    """Between the leader and one follower, likewise."""
    peer_frames: Work
    memory: Memory
    assumed: Assumed

    def slower(self, factor: float) -> Constants:
        """Return the constants of cores that need `factor` times as long for everything."""
        return replace(
            self,
            yardstick_ms=self.yardstick_ms * factor,
            leader_cpu_us=self.leader_cpu_us.scaled(factor),
            follower_cpu_us=self.follower_cpu_us.scaled(factor),
            gateway_cpu_us=self.gateway_cpu_us.scaled(factor),
            balancer_cpu_us=self.balancer_cpu_us.scaled(factor),
        )
