"""What a client's reads return."""

from dataclasses import dataclass
from typing import Any

from raftlock_wire.messages import GrantState


@dataclass(frozen=True, slots=True, kw_only=True)
class LockInfo:
    """A lock, an offer or a waiting acquire, as the cluster shows it."""

    resource: str
    state: GrantState
    token: int
    rev: int
    owner: str
    session: int
    ttl: float | None
    """Seconds; None: it lives in its session."""
    since: float
    """Wall clock of the grant, in seconds since 1970. For people."""
    principal: str
    """The name in the certificate of who acquired it; "" where clients show none."""
    address: str
    metadata: dict[str, str]
    waiters: int
    expires_in: float | None
    """Seconds, an estimate; None: not known, or in a session."""


def lock_info(info: tuple[Any, ...]) -> LockInfo:
    """Return what an info of the protocol says."""
    (
        resource,
        state,
        token,
        rev,
        owner,
        session,
        _,
        _,
        ttl_ms,
        since_us,
        principal,
        address,
        metadata,
        waiters,
        expires,
    ) = info
    return LockInfo(
        resource=resource,
        state=GrantState(state),
        token=token,
        rev=rev,
        owner=owner,
        session=session,
        ttl=ttl_ms / 1_000 if ttl_ms else None,
        since=since_us / 1e6,
        principal=principal,
        address=address,
        metadata=metadata or {},
        waiters=waiters,
        expires_in=None if expires is None else expires / 1_000,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberInfo:
    """A member of the cluster, as its leader sees it."""

    node_id: int
    incarnation: str
    """Of the node's data directory: an emptied one has another."""
    peer_address: str
    client_address: str
    voter: bool
    """Whether it counts in majorities; a learner only gets the log."""
    behind: int
    """Entries of the log that it is not known to have."""
    heard: float | None
    """Seconds since it answered the leader; None: it has not, since that one leads."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Members:
    """The members of the cluster."""

    cluster_id: str
    settled: bool
    """Whether they are committed; while not, the last change may be undone."""
    members: tuple[MemberInfo, ...]

    def get(self, node_id: int) -> MemberInfo | None:
        """Return the member with this id, or None."""
        return next((m for m in self.members if m.node_id == node_id), None)


def members_info(cluster_id: str, settled: bool, rows: tuple[Any, ...]) -> Members:
    """Return what the answer to MEMBERS says."""
    return Members(
        cluster_id=cluster_id,
        settled=settled,
        members=tuple(
            MemberInfo(
                node_id=node_id,
                incarnation=incarnation,
                peer_address=peer,
                client_address=client,
                voter=voter,
                behind=behind,
                heard=None if heard_ms is None else heard_ms / 1_000,
            )
            for node_id, incarnation, peer, client, voter, behind, heard_ms, *_ in rows
        ),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeStatus:
    """What one node says of itself."""

    id: int
    pid: int
    role: str
    term: int
    leader: int
    """The node that leads, as far as this one knows; 0: none."""
    commit_index: int
    applied_index: int
    address: str
    healthy: bool
    cluster_id: str
    locks: int
    waiters: int
    sessions: int
    full: str = ""
    """What has no room on it, `disk` or `audit`: as the leader it then refuses new locks."""
    refuses_ms: int = 0
    """For how long the cluster refuses new locks, after a restore."""
    table_size: int = 0
    table_size_max: int = 0
    """Bytes of the lock table, and its limit, at which new sessions and acquires are refused; 0: there is none."""
    voters: int = 0
    voters_up: int = 0
    """Voters that keep up with this leader, or have links with this follower, itself included."""
    rolled_back: str = ""
    """On a leader: the ids, separated by commas, of members that have lost log entries which they had acknowledged."""
    reload_failed: str = ""
    """Which files have changed and cannot be used, so that the previous ones are in force: `access`, `tls` or `access,tls`."""
    audit_first_index: int = 0
    audit_first_us: int = 0
    """Index and time (microseconds since 1970) of the oldest audit record on this node; 0: it has none."""


def node_status(values: dict[str, Any]) -> NodeStatus:
    """Return what the answer to NODE_STATUS says; fields that this version does not know are left out."""
    names = NodeStatus.__dataclass_fields__
    return NodeStatus(**{name: value for name, value in values.items() if name in names})
