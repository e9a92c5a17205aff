"""Tracks when a leader last heard from a majority, using only the frames on the network.

A read answered without such contact could be stale. Comparing values detects that only if another
leader changed the very thing that was read, whereas this detects it every time.
"""

from collections import defaultdict

from tests.verification.sim.world.node import SimNode
from tests.verification.sim.world.world import World


class QuorumContact:
    """The send times of the Raft messages that each node has received."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.latest_us = -1
        """The latest time such that some leader has received messages sent then or later from a majority."""
        self._sent_us: defaultdict[int, dict[int, int]] = defaultdict(dict)
        self._voters: dict[int, frozenset[int]] = {}
        """The voters of each node that was leader at the end of its last turn."""

    def received(self, target: int, source: int, sent_us: int) -> None:
        """Record the arrival of a Raft message."""
        heard = self._sent_us[target]
        heard[source] = max(sent_us, heard.get(source, -1))

    def turned(self, node: SimNode) -> None:
        """Update after a turn, in which a node may confirm a read and then change its voters or step down."""
        assert node.replica is not None
        before = self._voters.pop(node.node_id, None)
        if before is not None:
            self._count(node.node_id, before)
        if node.replica.is_leader:
            voters = self._voters[node.node_id] = node.replica.raft.state.voters
            if voters != before:
                self._count(node.node_id, voters)

    def _count(self, leader: int, voters: frozenset[int]) -> None:
        heard = self._sent_us[leader]
        heard[leader] = self._world.now_us
        times = sorted([heard.get(voter, -1) for voter in voters], reverse=True)
        self.latest_us = max(self.latest_us, times[len(times) // 2])
