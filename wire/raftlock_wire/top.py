"""The answer to TOP: the principals, owners and prefixes that have the most on one shard."""

from collections.abc import Sequence

from raftlock_wire import reading
from raftlock_wire.answers import Answer, Record
from raftlock_wire.messages import Op
from raftlock_wire.status import Status


class Group(Record, kw_only=True):
    """What one principal, owner or prefix has."""

    name: str
    locks: int
    """Names that it holds or waits for, as a quota counts them."""
    waiters: int
    sessions: int | None
    """None unless it is a principal and the request covers all names."""
    rate: int
    """Requests a second."""
    limits: Sequence[int | None] = ()
    """A principal's quota for each of these four figures."""


class Ranking(Record, kw_only=True):
    """The largest groups by each figure."""

    groups: Sequence[Group]
    is_complete: bool
    """Whether no group that was counted is left out."""
    sampled: Sequence[bool]
    """Whether locks, waiters and sessions are estimates."""
    floor: int
    """About how many locks a group needs to show in the sample, or 0."""


class Rankings(Answer, kw_only=True):
    """The answer to TOP."""

    age_ms: int
    rankings: Sequence[Ranking]
    """By principal, owner and prefix. Empty while the node is counting."""


reading.ANSWERS[Op.TOP] = {Status.OK: reading.record(Rankings)}
