"""The results of the client's queries."""

import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, fields

from msgspec import convert
from msgspec.structs import asdict

from raftlock.client.errors import Forcing
from raftlock.client.locking.terms import Claim, claim_of
from raftlock_wire import answers
from raftlock_wire.messages import GrantState


@dataclass(frozen=True, slots=True, kw_only=True)
class LockInfo:
    """A grant or a waiter, as `get` and `list` return it."""

    resource: str
    """The lock's name."""
    state: GrantState
    """`HELD`, `OFFERED` (to a waiter), `ENDING` (force-released and expiring) or `WAITING`."""
    token: int
    """The fencing token, or 0 for a waiter."""
    rev: int
    """The lease's revision."""
    owner: str
    """The holder's label."""
    session: int
    """The ID of the session that acquired it."""
    ttl: float | None
    """Seconds, or None if the lock is tied to its session."""
    since: float
    """When it was granted or began to wait, in seconds since the Unix epoch. For display only."""
    principal: str
    """The holder's authenticated name, or an empty string."""
    address: str
    """The holder's network address."""
    metadata: dict[str, str]
    """What the holder passed when it acquired the lock, or last changed it to."""
    waiters: int
    """The number of waiters."""
    expires_in: float | None
    """Estimated seconds until it expires, or None if unknown or tied to a session."""
    claim: Claim | None = None
    """What it asked of this name. None in a session's list, which does not say."""
    names: int = 1
    """How many names it has claimed at once. A session's list always says 1."""
    offer: bool = False
    """Whether it was offered to a waiter that has not taken it up, even if it is `ENDING`."""

    @property
    def age(self) -> float:
        """Seconds since it was granted or began to wait, by this machine's clock."""
        return max(0.0, time.time() - self.since)


@dataclass(frozen=True, slots=True, kw_only=True)
class LockDetails(LockInfo):
    """What `get` returns: the `LockInfo` of a name's oldest holder, and everyone else.

    If the name has waiters but no holder, `state` is `WAITING`, `token` is 0 and `owner` is empty.
    """

    holders: tuple[LockInfo, ...]
    """All holders, oldest first."""
    queue: tuple[LockInfo, ...]
    """The waiters, in the order in which they will be served."""
    forcings: tuple[Forcing, ...]
    """Up to 8 recent force-releases of this name, latest first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Description:
    """What `describe` returns. The totals can briefly include entries of ended sessions."""

    resource: str
    """The lock's name."""
    holders: tuple[LockInfo, ...]
    """The holders, oldest first."""
    queue: tuple[LockInfo, ...]
    """The waiters, in the order in which they will be served."""
    forcings: tuple[Forcing, ...]
    """Up to 8 recent force-releases of this name, latest first."""
    holder_count: int
    """The number of holders, including those beyond `entries_max`."""
    waiters: int
    """The number of waiters, including those beyond `entries_max`."""
    weight: int
    """The total weight of the holders."""
    limit: int | None
    """The smallest limit that a holder has stated, or None."""
    etcd_keys: int | None = 0
    """The number of etcd keys at or below this name, which exclude no native lock. None outside shard 0."""


def lock_details(description: Description) -> LockDetails | None:
    """Return what `get` shows of a description, or None if the name is free."""
    if description.holders:
        oldest = description.holders[0]
    elif description.queue:
        # Not the first waiter's fields: a caller that knows only holders would take it for one.
        oldest = LockInfo(
            resource=description.resource, state=GrantState.WAITING, token=0, rev=0, owner="",
            session=0, ttl=None, since=description.queue[0].since, principal="", address="",
            metadata={}, waiters=description.waiters, expires_in=None,
        )  # fmt: skip
    else:
        return None
    return LockDetails(
        **{field.name: getattr(oldest, field.name) for field in fields(LockInfo)},
        holders=description.holders,
        queue=description.queue,
        forcings=description.forcings,
    )


def lock_info(info: answers.LockInfo) -> LockInfo:
    """Convert the protocol's info. In GET and in a session's list it has no claim."""
    if isinstance(info, answers.ClaimInfo):
        claim = claim_of(info.resource, info.weight, info.limit)
        names, offer = info.names, info.offer
    else:
        claim, names, offer = None, 1, info.state == GrantState.OFFERED
    found = {
        "resource": info.resource, "state": info.state, "token": info.token, "rev": info.rev,
        "owner": info.owner, "session": info.session, "ttl": info.ttl_ms / 1_000 or None,
        "since": info.since_wall_us / 1e6, "principal": info.principal, "address": info.address,
        "metadata": info.metadata or {}, "waiters": info.waiters, "claim": claim, "names": names,
        "expires_in": _seconds(info.expires_in_ms), "offer": offer,
    }  # fmt: skip
    # This fills a frozen dataclass faster than its constructor does.
    return convert(found, LockInfo)


def _seconds(time_ms: int | None) -> float | None:
    return None if time_ms is None else time_ms / 1_000


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberInfo:
    """A member of the cluster, as the leader sees it."""

    node_id: int
    """The node's ID."""
    incarnation: str
    """The ID of the node's data directory. It changes when the directory is emptied."""
    peer_address: str
    """Where other nodes connect."""
    client_address: str
    """Where clients connect."""
    voter: bool
    """False for a learner, which receives the log but does not count toward a quorum."""
    behind: int
    """The number of log entries that it is not known to have."""
    heard: float | None
    """Seconds since it last responded to this leader, or None if it never has."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeIdentity:
    """What a node says about itself, which `add_member` needs."""

    node_id: int
    """The node's ID."""
    incarnation: str
    """The ID of the node's data directory."""
    cluster_id: str
    """The cluster that it belongs to, or "" if it has none yet."""
    client_address: str
    """The client address in its configuration."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Members:
    """The cluster's membership."""

    cluster_id: str
    """The cluster's ID."""
    settled: bool
    """Whether the membership is committed. Until then, the last change may be undone."""
    members: tuple[MemberInfo, ...]
    """The voters and learners."""

    def get(self, node_id: int) -> MemberInfo | None:
        """Return the member with this ID, or None."""
        return next((m for m in self.members if m.node_id == node_id), None)


def members_info(listed: answers.MemberList) -> Members:
    """Convert the answer to MEMBERS."""
    members = []
    for member in map(asdict, listed.members):
        heard = _seconds(member.pop("heard_ms"))
        members.append(MemberInfo(**member, heard=heard))
    return Members(cluster_id=listed.cluster_id, settled=listed.settled, members=tuple(members))


@dataclass(frozen=True, slots=True, kw_only=True)
class ShardInfo:
    """One shard of a set."""

    number: int
    """Its number, from 0."""
    cluster_id: str
    """Its cluster's ID, or "" if the set has not formed and the client has not met this shard."""
    addresses: tuple[str, ...]
    """Its members' client addresses. A set does not show them to a client behind a trusted proxy."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Shards:
    """The shards of a service."""

    set_id: str
    """The set's ID, or "" if the cluster is unsharded or the set has not formed."""
    shards: tuple[ShardInfo, ...]
    """By number."""
    connected: int
    """The number of the shard that the client's endpoints first led to."""


def shards_info(
    set_id: str, routes: Iterable[tuple[str, int, Sequence[str]]], connected: int
) -> Shards:
    """Decode the routes of a hello."""
    shards = tuple(
        ShardInfo(number=number, cluster_id=cluster_id, addresses=tuple(addresses))
        for number, (cluster_id, _, addresses) in enumerate(routes)
    )
    return Shards(set_id=set_id, shards=shards, connected=connected)


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeStatus:
    """One node's report about itself, as `raftlock status` shows it."""

    id: int
    """The node's ID."""
    pid: int
    """Its process ID."""
    role: str
    """For example `leader`, `follower`, `learner` or `removed`."""
    term: int
    """Its Raft term."""
    leader: int
    """The leader's ID as far as this node knows, or 0."""
    commit_index: int
    """The last log index that it knows to be committed."""
    applied_index: int
    """The last log index that it has applied."""
    address: str
    """Its client address."""
    healthy: bool
    """Whether it is ready to serve requests."""
    cluster_id: str
    """The cluster's ID."""
    locks: int
    """The number of locks in its table."""
    waiters: int
    """The number of waiters."""
    sessions: int
    """The number of sessions."""
    full: str = ""
    """`disk` or `audit` if that is out of space. A leader then refuses new locks."""
    refuses_ms: int = 0
    """Milliseconds for which the cluster still refuses new locks after a recovery."""
    table_size: int = 0
    """The lock table's size in bytes."""
    table_size_max: int = 0
    """The size at which new sessions and acquires are refused, or 0 for no limit."""
    key_space_size: int = 0
    """The size of etcd's keys and values in bytes."""
    key_space_size_max: int = 0
    """The size from which the principals that have most of them can add no more."""
    voters: int = 0
    """The number of voting members."""
    voters_up: int = 0
    """Voters that keep up with this leader or are connected to this follower, including itself."""
    rolled_back: str = ""
    """On a leader: comma-separated IDs of members that lost acknowledged log entries."""
    reload_failed: str = ""
    """Changed files that could not be reloaded: `access`, `tls` or `access,tls`."""
    access: str = ""
    """Its access file's fingerprint, or `hidden` without the permission `members`."""
    gateways: tuple[tuple[str, str, bool], ...] = ()
    """Each linked gateway's name, `access`, and whether its reload failed."""
    leader_preference: str = "neutral"
    """`prefer`, `neutral` or `avoid`."""
    draining: bool = False
    """Whether it has been told to stop, and is still serving."""
    audit_first_index: int = 0
    """The log index of this node's oldest audit record, or 0."""
    audit_first_us: int = 0
    """That record's time, in microseconds since the Unix epoch, or 0."""
    shard: int = 0
    """The number of its shard."""
    shard_count: int = 1
    """The number of shards."""
    set_id: str = ""
    """The ID of its set of shards. Empty if it is not sharded, or has not joined its set yet."""
    unconfirmed: bool = False
    """Whether its shard awaits confirmation after all its nodes restarted."""
