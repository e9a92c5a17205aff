"""What the gateway has learnt about the cluster from the answers to etcd's calls."""

import asyncio
import math

from raftlock.gateways.core.link import LinkSession
from raftlock_wire.answers import Answer, NamedValues, NoQuorum, Unknown
from raftlock_wire.ids import NO_NODE
from raftlock_wire.keys import KeysAnswer, KeysWatched

STATUS_AGE_MAX_S = 0.25
"""An older status is read again along with the next request, since a leader can succeed itself."""
ELECTION_S = 1.0
"""A leader that is missing for less than this is taken for an election in progress."""


class ClusterView:
    """Nothing is polled for it, so an idle gateway sends nothing."""

    def __init__(self) -> None:
        self._now_s = asyncio.get_running_loop().time
        self.cluster_id = ""
        self.node_id: int = NO_NODE
        """The node that the link leads to."""
        self.revision = 1
        """The highest that the gateway has been told, and may therefore have reported."""
        self.term = 0
        self.leader: int = NO_NODE
        self.term_is_old = False
        """Whether there may have been an election since the term was read.

        Patroni leaves a node that reports a lower term than another one has.
        """
        self._leaderless_since_s = self._now_s()
        self._status_asked_s = -math.inf

    def heard(self, link: LinkSession, message: Answer | KeysWatched) -> None:
        """Learn from a message, and from the frame that it came in."""
        self.node_id = link.node_id
        if link.cluster_id != self.cluster_id:
            self.cluster_id, self.revision, self.term, self.leader = link.cluster_id, 1, 0, NO_NODE
        if link.leader_id != self.leader:
            self.leader, self.term_is_old = link.leader_id, link.leader_id != NO_NODE
            self._leaderless_since_s = self._now_s()
        if isinstance(message, (KeysAnswer, KeysWatched)):
            self.revision = max(self.revision, message.revision)
        elif isinstance(message, NamedValues):
            self.term, self.term_is_old = max(self.term, int(message.values["term"])), False
            self.revision = max(self.revision, int(message.values.get("key_revision", 0)))
        elif isinstance(message, (NoQuorum, Unknown)):
            self.term_is_old = True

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
