"""What a watch yields, and the leader of an election that follows from it."""

from collections.abc import Mapping
from dataclasses import dataclass

from raftlock_wire import watching
from raftlock_wire.watching import Cursor, Kind

VALUE_KEY = "value"
"""The key of a leader's value in its lock's metadata. All clients use the same."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """One item of a watch: what happened to a grant, and the grant as it is afterwards.

    A grant of several names has one change for each name that the watch matches. Renewals and
    waiters are not reported.
    """

    kind: str
    """`granted`, `offered` (to a waiter), `taken_up` (by that waiter), `metadata`, `ending`
    (force-released and expiring) or `ended`. A watch starts, or starts anew, with `reset`, one
    `holder` for each current holder, and `synced`."""
    resource: str
    """The lock's name. Empty for `reset` and `synced`."""
    token: int
    """The grant's fencing token."""
    owner: str
    """The holder's label."""
    cause: str
    """For `ended`: `released`, `expired`, `session_ended`, `cancelled` or `forced`. For `reset`:
    `start`, or else why changes were missed: `too_old`, `unknown`, `slow` or `snapshot`."""
    metadata: dict[str, str]
    """The grant's metadata."""
    weight: int
    """How much of the limit the grant uses."""
    limit: int | None
    """1 for an exclusive lock, a semaphore's limit, or None for a shared lock."""
    offer: bool
    """Whether the grant is an offer that its waiter has not taken up."""
    since: float
    """When it was granted, in seconds since the Unix epoch. For display only."""
    cursor: str | None
    """Pass it to `watch` to continue after this change. None for `reset` and `holder`."""


def change_of(change: watching.Change, cluster_id: str) -> Change:
    """Convert a change from its wire form."""
    after = Cursor(cluster_id, change.log_index, change.position)
    return Change(
        kind=change.kind,
        resource=change.resource,
        token=change.token,
        owner=change.owner,
        cause=change.cause,
        metadata=change.metadata or {},
        weight=change.weight,
        limit=change.limit or None,
        offer=change.offer,
        since=change.since_us / 1e6,
        cursor=str(after) if change.log_index else None,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Leader:
    """The leader of an election."""

    value: str
    """What it campaigned with or last proclaimed. Empty if it took the name as a plain lock."""
    owner: str
    """Its label."""
    token: int
    """The fencing token of its term. A later term has a larger one."""


def leader_of(
    *, owner: str, token: int, metadata: Mapping[str, str], exclusive: bool, offer: bool
) -> Leader | None:
    """Return the leader that a grant stands for, if it is exclusive and has been taken up."""
    # The candidate that has an offer may have died while it waited.
    if offer or not exclusive:
        return None
    return Leader(value=metadata.get(VALUE_KEY, ""), owner=owner, token=token)


class LeaderTracker:
    """Follows the changes of an election's name."""

    def __init__(self) -> None:
        self.leader: Leader | None = None
        self._latest: Leader | None = None
        self._reported = False

    def update(self, change: Change) -> bool:
        """Take the next change. Return whether `leader` is known for the first time or differs."""
        if change.kind in (Kind.RESET, Kind.ENDED):
            self._latest = None
        elif change.kind != Kind.SYNCED:
            self._latest = leader_of(
                owner=change.owner,
                token=change.token,
                metadata=change.metadata,
                exclusive=change.limit == 1,
                offer=change.offer,
            )
        if change.kind in (Kind.RESET, Kind.HOLDER):
            return False
        news = not self._reported or self._latest != self.leader
        self.leader, self._reported = self._latest, True
        return news
