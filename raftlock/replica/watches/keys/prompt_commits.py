"""Lets followers that have watches of keys learn at once that a change is committed.

Otherwise they learn it with the next entry or heartbeat, and each handover of an etcd lock would wait
for that. It costs a round of messages, so a leader does it only while a follower asks for it.
"""

from raftlock.raft import Raft, Role
from raftlock.replica import peer_messages
from raftlock.replica.apply.applier import Applier
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock_wire.ids import NO_NODE, NodeId

ASK_EVERY_US = 500_000
ASKED_FOR_US = 3 * ASK_EVERY_US


class PromptCommits:
    """The follower's request, and the leader's response to it."""

    def __init__(
        self, scheduler: Scheduler, *, raft: Raft, applier: Applier, effects: Effects
    ) -> None:
        self._raft = raft
        self._applier = applier
        self._effects = effects
        self._asked_term = 0
        self._ask_again_us = 0
        self.askers: dict[NodeId, int] = {}
        """The followers that have asked this node, each with the time at which its request ends."""
        self.untold: set[NodeId] = set()
        """Those of them that have not been sent `_index`."""
        self._revision = 0
        self._index = 0
        """The commit index when the key space was first seen at that revision."""
        self._task = scheduler.task(self._run, Stage.PROPOSE)

    def ask(self, now_us: int) -> None:
        """Tell the leader that this node has watches, unless it was told lately."""
        raft = self._raft
        if now_us < self._ask_again_us and raft.term == self._asked_term:
            return
        leader = raft.leader_id
        if raft.role is Role.LEADER or leader == NO_NODE:
            return
        self._asked_term, self._ask_again_us = raft.term, now_us + ASK_EVERY_US
        self._effects.peer_frames.append(PeerFrame(leader, peer_messages.encode_watches_keys()))

    def asked(self, peer: NodeId, _nothing: object, now_us: int) -> None:
        """Handle a follower's request. The change that it waits for may be committed already."""
        if peer not in self.askers:
            self.untold.add(peer)
        self.askers[peer] = now_us + ASKED_FOR_US
        self._task.wake()

    def _run(self, now_us: int) -> None:
        """Send the commit index if the key space has changed. A new entry carries it for free."""
        if not self.askers:
            return
        self._task.retry()
        revision = self._applier.table.keys.revision
        progress = self._raft.state.progress if self._raft.role is Role.LEADER else {}
        for peer, until_us in list(self.askers.items()):
            if now_us >= until_us or peer not in progress:
                del self.askers[peer]
                self.untold.discard(peer)
        if revision != self._revision:
            self._revision, self._index = revision, self._raft.commit_index
            self.untold = set(self.askers)
        # A heartbeat commits only what the follower has acknowledged, and it may not be among the
        # majority that committed the change.
        if caught_up := {peer for peer in self.untold if progress[peer].match_index >= self._index}:
            self.untold -= caught_up
            self._raft.start_round()
