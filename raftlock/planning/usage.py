"""What one shard uses under a given load: CPU time, memory and bytes."""

import math
from dataclasses import dataclass, replace

from raftlock.planning.constants import Constants, Work
from raftlock_wire.limits import LOGGED_RENEWAL_TTL_MS_DEFAULT, SESSION_TTL_MS_DEFAULT

FRAMES_PER_CLIENT_S = 1_000
"""A client sends what accumulates within about a millisecond as one frame."""
RENEWALS_PER_TTL = 3
"""Clients renew a lease or a session after a third of its TTL."""
HANDSHAKE_S = 0.0023
"""A node's CPU time for a TLS handshake with ECDSA keys."""
CACHED_LOCKS = 10_000
"""A table up to this size stays in the CPU's cache."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ShardLoad:
    """The load on one shard."""

    rate: float
    """Acquires plus releases per second."""
    locks: float
    clients: float
    """Each has one session, and one connection to the leader."""
    session_ttl_s: float = SESSION_TTL_MS_DEFAULT / 1_000
    renewed_ttl_s: float | None = None
    """The TTL of each lock's own lease, if locks are held long enough to need renewals."""
    nodes: int = 3
    tls: bool = True

    @property
    def keep_alives(self) -> float:
        """Return the keep-alives per second."""
        return self.clients * RENEWALS_PER_TTL / self.session_ttl_s

    @property
    def reconnect_s(self) -> float:
        """Return how long a new leader takes to accept all clients."""
        return self.clients * HANDSHAKE_S

    @property
    def reconnect_s_max(self) -> float:
        """Return what may be left of a session or lease at a failover. A later client loses its locks."""
        ttl_s = min(self.session_ttl_s, self.renewed_ttl_s or math.inf)
        return ttl_s * (1 - 1 / RENEWALS_PER_TTL)

    @property
    def renewals(self) -> float:
        """Return the leases renewed per second."""
        return self.locks * RENEWALS_PER_TTL / self.renewed_ttl_s if self.renewed_ttl_s else 0.0

    @property
    def logged_renewals(self) -> float:
        """Return those that go through the log, and so cost as much as an operation."""
        is_logged = (self.renewed_ttl_s or 0) * 1_000 >= LOGGED_RENEWAL_TTL_MS_DEFAULT
        return self.renewals if is_logged else 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """One shard's use of resources. Traffic is per second."""

    loop_share: float
    """The share of the leader's event loop that requests need however large the batches grow."""
    leader_cores: float
    """That, plus the cost of log entries, which falls as the load leaves less time for them."""
    follower_cores: float
    entries: float
    """Log entries."""
    memory_bytes: float
    """Of the leader."""
    client_bytes: float
    client_frames: float
    peer_bytes: float
    """With each follower."""
    peer_frames: float
    wal_bytes: float
    """On each node."""


def usage(load: ShardLoad, constants: Constants) -> Usage:
    """Return what a shard uses under a load."""
    requests = _requests(load)
    loop_share = share_of_loop(requests, load.locks, constants)
    entries = entry_rate(requests.frame, loop_share, constants.commit_s, constants.crowding)
    work = replace(requests, entry=entries)
    cpu_work = with_cache_misses(work, load.locks, constants.slowdown)
    each = constants.memory
    return Usage(
        loop_share=loop_share,
        leader_cores=constants.leader_cpu_us.times(as_leader(cpu_work, load.nodes)) / 1e6,
        follower_cores=constants.follower_cpu_us.times(cpu_work) / 1e6,
        entries=entries,
        memory_bytes=each.base
        + load.locks * (each.lock + (each.lease if load.renewed_ttl_s else 0))
        + load.clients * (each.session + each.connection + (each.tls if load.tls else 0)),
        client_bytes=constants.client_bytes.times(work),
        client_frames=2 * (work.frame + work.keep_alive),
        peer_bytes=constants.peer_bytes.times(work),
        peer_frames=constants.peer_frames.times(work),
        wal_bytes=constants.wal_bytes.times(work),
    )


def _requests(load: ShardLoad) -> Work:
    """Return what clients send in a second."""
    frames = min(load.rate, load.clients * FRAMES_PER_CLIENT_S)
    renew_requests = min(load.renewals, load.clients * FRAMES_PER_CLIENT_S)
    logged_requests = renew_requests if load.logged_renewals else 0.0
    return Work(
        second=1,
        frame=frames + logged_requests,
        operation=load.rate + load.logged_renewals,
        keep_alive=load.keep_alives + renew_requests - logged_requests,
        renewal=load.renewals - load.logged_renewals,
    )


def entry_rate(frames: float, loop_share: float, commit_s: float, crowding: float) -> float:
    """Return the log entries per second. A leader starts one as soon as it can and a frame has arrived."""
    spare = 1 - crowding * loop_share
    if spare <= 0:
        return 0.0
    cycle_s = commit_s / spare
    # Frames arrive at random. If none came during a cycle, the leader waits for the next.
    return 1 / (cycle_s + math.exp(-frames * cycle_s) / frames)


def share_of_loop(work: Work, locks: float, constants: Constants) -> float:
    """Return the share of a core that a leader needs for everything but log entries."""
    requests = with_cache_misses(replace(work, entry=0), locks, constants.slowdown)
    return constants.leader_cpu_us.times(requests) / 1e6


def with_cache_misses(work: Work, locks: float, slowdown: float) -> Work:
    """Count each operation on a large table as more than one on a small table."""
    factor = 1 + slowdown * math.log10(max(1, locks / CACHED_LOCKS))
    return replace(work, operation=work.operation * factor)


def as_leader(work: Work, nodes: int) -> Work:
    """Count each entry by the copies that the leader makes of it, relative to three nodes."""
    return replace(work, entry=work.entry * nodes / 3)
