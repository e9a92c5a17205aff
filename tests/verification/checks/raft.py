"""Raft's safety properties (figure 3 of the paper), and the durability that they depend on.

The checks run after every turn and, unlike any real node, see the whole cluster at once.
"""

from collections.abc import Mapping
from zlib import crc32

from raftlock.raft import Role
from raftlock.replica import peer_messages
from raftlock.replica.effects import Effects
from raftlock.replica.jobs.disk import WriteJob
from raftlock.replica.peer_messages import (
    REQUEST_VOTE,
    REQUEST_VOTE_RESULT,
)
from raftlock_wire.entry import Entry
from raftlock_wire.ids import NodeId
from tests.verification.checks.invariants import Violation
from tests.verification.sim.world.node import SimNode
from tests.verification.sim.world.world import World


class RaftChecks:
    """The terms, entries and commits observed in a run."""

    def __init__(self, world: World, nodes: Mapping[int, SimNode]) -> None:
        self._world = world
        self._nodes = nodes
        self.leaders: dict[int, int] = {}
        """The leader of each term."""
        self.committed: dict[int, tuple[int, int]] = {}
        """Index to (term, checksum of the data) of committed entries."""
        self.highest = 0
        self._entries: dict[tuple[int, int], tuple[int, int | None]] = {}
        """(index, term) to (checksum of the data, term of the previous entry)."""
        self._commit: dict[tuple[int, int], int] = {}
        self._leadership: dict[int, tuple[int, int]] = {}
        """Node to the (term, life) in which it was last elected."""
        self._voters: dict[int, frozenset[NodeId]] = {}
        """Node to the voters in its membership after its last turn."""

    # Before a turn's frames are sent

    def before_frames(self, node: SimNode, effects: Effects) -> None:
        """Check what a turn writes and sends."""
        for job in effects.jobs:
            if isinstance(job, WriteJob):
                for write in job.writes:
                    self._check_log_matching(node, write.entries)
        for peer, payload in effects.peer_frames:
            if payload[1] in (REQUEST_VOTE, REQUEST_VOTE_RESULT):
                self._check_vote(node, peer, payload)

    def _check_log_matching(self, node: SimNode, entries: tuple[Entry, ...]) -> None:
        before: int | None = None
        for entry in entries:
            key = (entry.index, entry.term)
            crc = crc32(entry.data)
            known = self._entries.get(key)
            if known is None:
                self._entries[key] = (crc, before)
            elif known[0] != crc or (None not in (known[1], before) and known[1] != before):
                raise Violation(
                    "log matching", f"node {node.node_id} has a conflicting entry at {key}"
                )
            elif known[1] is None and before is not None:
                self._entries[key] = (crc, before)
            before = entry.term

    def _check_vote(self, node: SimNode, peer: int, payload: bytes) -> None:
        message = peer_messages.decode(payload)
        pre_vote, granted = getattr(message, "pre_vote", False), getattr(message, "granted", None)
        term = int(getattr(message, "term", 0))
        if pre_vote:
            if granted is False:
                self._world.saw("a pre-vote is refused by a voter that hears a leader")
            return
        if granted is False:
            self._world.saw("a vote is refused to a log that is behind")
            return
        voted_for = node.node_id if granted is None else peer
        copies = [
            (int.from_bytes(data[16:24], "big"), int.from_bytes(data[24:32], "big"))
            for data in node.disk.durable_vote()
        ]
        wrong = [c for c in copies if not (c == (term, voted_for) or c[0] > term)]
        if wrong or len(copies) != 2:
            raise Violation(
                "votes durable before sent",
                f"node {node.node_id} votes for {voted_for} in term {term}, but its vote files hold {copies}",
            )

    def started(self, node: SimNode) -> None:
        """Check that a node has synced what it recovered before it joins the cluster."""
        unsynced_files = node.disk.unsynced()
        if unsynced_files:
            raise Violation(
                "durable again",
                f"node {node.node_id} started without syncing what it read from {unsynced_files}",
            )

    def wrote(self, node: SimNode) -> None:
        """Check that nothing is unsynced when a write is reported durable."""
        unsynced_files = node.disk.unsynced()
        if unsynced_files:
            raise Violation(
                "synced before acknowledged",
                f"node {node.node_id} reported a write as durable while {unsynced_files} are unsynced",
            )

    # After a turn

    def after_turn(self, node: SimNode) -> None:
        """Check a node after a turn."""
        replica = node.replica
        if replica is None:
            return
        state = replica.raft.state
        if state.role is Role.LEADER:
            term = state.current_term
            leader = self.leaders.setdefault(term, node.node_id)
            if leader != node.node_id:
                raise Violation(
                    "election safety", f"nodes {leader} and {node.node_id} both lead term {term}"
                )
            if self._leadership.get(node.node_id) != (term, node.life):
                self._elected(node)
            else:
                self._check_leads(node)
        self._check_commit(node)
        self._voters[node.node_id] = state.voters

    def _check_leads(self, node: SimNode) -> None:
        """Check a node that was already leader in its previous turn."""
        assert node.replica is not None
        state = node.replica.raft.state
        log, commit, term = state.log, state.commit_index, state.current_term
        before = self._commit.get((node.node_id, node.life), 0)
        if commit > before and log.term_at(commit) not in (term, None):
            raise Violation(
                "own term committed",
                f"node {node.node_id} leads term {term} and commits {commit} of term {log.term_at(commit)}",
            )
        if not state.memberships or state.memberships[-1][0] <= commit:
            return
        pending = [index for index, _ in state.memberships if index > commit]
        # Changes from earlier terms may have been committed long ago, without the new leader
        # knowing yet.
        own = [index for index in pending if log.term_at(index) == term]
        if own and len(pending) > 1:
            raise Violation(
                "one change at a time",
                f"node {node.node_id} has memberships {pending} in its log, and has committed {commit}",
            )

    def _elected(self, node: SimNode) -> None:
        assert node.replica is not None
        raft = node.replica.raft
        self._leadership[node.node_id] = (raft.term, node.life)
        terms = [term for term in self.leaders if term < raft.term]
        if terms and raft.term > max(terms) + 1:
            self._world.saw("a term passes without a leader")
        if node.led:
            node.led = False
            self._world.saw("a node that crashed as leader leads again")
        if raft.state.own_first_index - 1 > self.highest:
            self._world.saw("a leader is elected with entries that are not committed yet")
        log = raft.state.log
        if log.last_index < self.highest:
            raise Violation(
                "leader completeness",
                f"node {node.node_id} leads term {raft.term} with {log.last_index} of {self.highest} entries",
            )
        for index in range(log.base_index + 1, self.highest + 1):
            known = self.committed.get(index)
            if known is not None and log.term_at(index) != known[0]:
                raise Violation(
                    "leader completeness",
                    f"node {node.node_id} leads term {raft.term} with a conflicting entry at {index}",
                )

    def _check_commit(self, node: SimNode) -> None:
        assert node.replica is not None
        state = node.replica.raft.state
        key = (node.node_id, node.life)
        before = self._commit.get(key, 0)
        now = state.commit_index
        if now == before:
            return
        if now < before:
            raise Violation(
                "commit never back",
                f"the commit index of node {node.node_id} went from {before} to {now}",
            )
        self._commit[key] = now
        log = state.log
        for index in range(max(before, log.base_index) + 1, now + 1):
            entry = log.entry(index)
            seen = (entry.term, crc32(entry.data))
            if self.committed.setdefault(index, seen) != seen:
                raise Violation(
                    "state machine safety",
                    f"node {node.node_id} committed a conflicting entry at {index}: {seen}",
                )
        self.highest = max(self.highest, now)
        if state.role is Role.LEADER:
            self._check_durable(node, now)

    def _check_durable(self, leader: SimNode, index: int) -> None:
        assert leader.replica is not None
        # A turn may commit and then append a membership change, so the previous voters count too.
        voters_now = leader.replica.raft.state.voters
        before = self._voters.get(leader.node_id, voters_now)
        have = self._durable_on(leader, index, voters_now | before)
        if all(2 * len(have & voters) <= len(voters) for voters in (voters_now, before)):
            raise Violation(
                "durable on a majority",
                f"node {leader.node_id} committed {index}, which is durable on {sorted(have)} of {sorted(voters_now)} only",
            )

    def _durable_on(self, leader: SimNode, index: int, voters: frozenset[NodeId]) -> set[NodeId]:
        """Return which of `voters` have the leader's entry at `index` on disk."""
        assert leader.replica is not None
        term = leader.replica.raft.state.log.term_at(index)
        assert term is not None
        have: set[NodeId] = set()
        for voter in voters:
            durable_index, durable_term = self._nodes[voter].durable
            # If the last durable entry has an older term, the disk has a different entry at this
            # index, or none.
            if durable_index >= index and durable_term >= term:
                have.add(voter)
        return have
