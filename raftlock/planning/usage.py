"""What one shard uses under a given load, and how fast it answers.

A leader is one event loop. Requests take a share of it, and it spends the rest on log entries, each
of which holds what arrived during the last one. So its CPU use says little: what grows with the load
is the time from one entry to the next, `cycle = fsync + CPU time of an entry / (1 - share)`.
A request takes one cycle to be logged. A busy leader adds half a cycle before that and half a cycle
before it answers. A follower's CPU time and two round trips complete the median latency.
"""

import math
from dataclasses import dataclass, replace

from raftlock.planning.constants import Constants, Work
from raftlock_wire.limits import LOGGED_RENEWAL_TTL_MS_DEFAULT, SESSION_TTL_MS_DEFAULT

FRAMES_PER_CLIENT_S = 1_000
"""A client or gateway sends what accumulates within about a millisecond as one frame."""
RENEWALS_PER_TTL = 3
"""A lease or a session is renewed after a third of its TTL."""
HANDSHAKE_S = 0.0023
"""A node's CPU time for a TLS handshake with ECDSA keys."""
CACHED_LOCKS = 10_000
"""A table up to this size stays in the CPU's cache."""
FRAME_OVERHEAD, PACKET_OVERHEAD, PACKET_SIZE = 26, 52, 1_400
"""What its length and a TLS record add to a frame, what TCP and IP add to a packet, and its payload."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ShardLoad:
    """The load on one shard. Rates are per second."""

    rate: float
    """Acquires plus releases."""
    locks: float
    """Those that its table has room for."""
    clients: float
    """Native clients or gateways. Each has one session, and one connection to the leader."""
    via_http: bool = False
    session_ttl_s: float = SESSION_TTL_MS_DEFAULT / 1_000
    renewed_ttl_s: float | None = None
    """The TTL of each lock's own lease, if locks are held long enough to need renewals."""
    renewals: float = 0
    renew_requests: float = 0
    nodes: int = 3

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
    def logged_renewals(self) -> float:
        """Return the renewals that go through the log, and so cost as much as an operation."""
        is_logged = (self.renewed_ttl_s or 0) * 1_000 >= LOGGED_RENEWAL_TTL_MS_DEFAULT
        return self.renewals if is_logged else 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """One shard's use of resources. Traffic is per second, in both directions, with all headers."""

    loop_share: float
    """The share of the leader's event loop that requests need however large the entries grow."""
    median_s: float
    """Of an operation, from its client or gateway and back. Infinite if the leader cannot keep up."""
    leader_cores: float
    follower_cores: float
    entries: float
    """The most log entries that this load can make. Bytes are counted for so many."""
    memory_bytes: float
    """Of the leader, with its idle gateway."""
    client_bytes: float
    replication_bytes: float


def usage(load: ShardLoad, constants: Constants) -> Usage:
    """Return what a shard uses under a load."""
    leader, follower = constants.leader_cpu_us, constants.follower_cpu_us
    requests, assumed, each = _requests(load), constants.assumed, constants.memory
    cpu_work = with_cache_misses(requests, load.locks, constants.slowdown)
    share = leader.times(cpu_work) / 1e6
    entry_s = leader.times(as_leader(Work(entry=1), load.nodes)) / 1e6
    cycle_s = assumed.fsync_s + entry_s / (1 - share) if share < 1 else math.inf
    entries = _entry_rate(requests.frame, cycle_s)
    busy = entries * cycle_s if entries else 1
    # A busier leader makes fewer entries. Counting on that would let more load cost less.
    work = replace(requests, entry=_entry_rate(requests.frame, assumed.fsync_s + entry_s))
    client_frames = 2 * (work.frame + work.keep_alive)
    peer_frames = constants.peer_frames.times(work)
    # Each connection between nodes carries one direction, so every frame gets a bare ACK.
    to_follower = _with_headers(constants.peer_bytes.times(work), peer_frames)
    return Usage(
        loop_share=share,
        median_s=cycle_s * (1 + busy) + follower.entry / 1e6 + 2 * assumed.round_trip_s,
        leader_cores=share + entries * entry_s,
        follower_cores=follower.times(replace(cpu_work, entry=entries)) / 1e6,
        entries=work.entry,
        memory_bytes=each.base
        + each.node_gateway
        + load.locks * (each.lock + each.lease * bool(load.renewed_ttl_s or load.via_http))
        + load.clients * (each.session + each.connection + each.tls),
        client_bytes=_with_headers(constants.client_bytes.times(work), client_frames),
        replication_bytes=(load.nodes - 1) * (to_follower + peer_frames * PACKET_OVERHEAD),
    )


def _requests(load: ShardLoad) -> Work:
    """Return what clients send in a second."""
    frames_max = load.clients * FRAMES_PER_CLIENT_S
    logged = load.renew_requests if load.logged_renewals else 0.0
    operations, unlogged = load.rate + load.logged_renewals, load.renew_requests - logged
    keep_alives = load.clients * RENEWALS_PER_TTL / load.session_ttl_s
    work = Work(
        second=1,
        frame=min(load.rate + logged, frames_max),
        keep_alive=keep_alives + min(unlogged, frames_max),
        renewal=load.renewals - load.logged_renewals,
    )
    if load.via_http:
        return replace(work, http_operation=operations, http_renew=unlogged)
    return replace(work, operation=operations)


def _with_headers(size: float, frames: float) -> float:
    return size + frames * FRAME_OVERHEAD + max(frames, size / PACKET_SIZE) * PACKET_OVERHEAD


def _entry_rate(frames: float, cycle_s: float) -> float:
    # Frames arrive at random. If none came during a cycle, the leader waits for the next.
    return 1 / (cycle_s + math.exp(-frames * cycle_s) / frames)


def with_cache_misses(work: Work, locks: float, slowdown: float) -> Work:
    """Count each operation on a large table as more than one on a small table."""
    factor = 1 + slowdown * math.log10(max(1, locks / CACHED_LOCKS))
    return replace(
        work, operation=work.operation * factor, http_operation=work.http_operation * factor
    )


def as_leader(work: Work, nodes: int) -> Work:
    """Count each entry by the copies that the leader makes of it, relative to three nodes."""
    return replace(work, entry=work.entry * nodes / 3)
