"""What the gateway has learnt about the cluster from its node's frames."""

import asyncio
import math

from raftlock_wire.answers import NamedValues
from raftlock_wire.ids import NO_NODE

STATUS_AGE_MAX_S = 0.25
"""An older status is read again along with the next request, since a leader can succeed itself."""
ELECTION_S = 1.0
"""A leader that is missing for less than this is taken for an election in progress."""


class ClusterView:
    """Shared by all connections. Nothing is polled, so an idle gateway sends nothing."""

    def __init__(self) -> None:
        self._now_s = asyncio.get_running_loop().time
        self.revision = 1
        """The highest that the gateway has been told, and may therefore have reported."""
        self.term = 0
        self.leader: int = NO_NODE
        self.term_is_old = False
        """Whether the leader has changed since the term was read.

        Patroni leaves a node that reports a lower term than another one has.
        """
        self._leaderless_since_s = self._now_s()
        self._status_asked_s = -math.inf

    def leader_is(self, leader: int) -> None:
        """Record the leader that a frame names."""
        if leader != self.leader:
            self.leader, self.term_is_old = leader, leader != NO_NODE
            self._leaderless_since_s = self._now_s()

    @property
    def lacks_leader(self) -> bool:
        """Return whether there has been no leader for longer than an election takes."""
        return self.leader == NO_NODE and self._now_s() > self._leaderless_since_s + ELECTION_S

    def take_status_due(self) -> bool:
        """Return whether the caller is to ask for the node's status now."""
        now_s = self._now_s()
        if is_due := now_s > self._status_asked_s + STATUS_AGE_MAX_S:
            self._status_asked_s = now_s
        return is_due

    def status_is(self, status: NamedValues) -> None:
        """Record the node's status."""
        self.term = max(self.term, int(status.values["term"]))
        self.revision = max(self.revision, int(status.values.get("key_revision", 0)))
        self.term_is_old = False
