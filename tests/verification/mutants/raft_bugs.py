"""Planted bugs in Raft: votes, terms, replication, commitment, snapshots and membership."""

from tests.verification.mutants.planting import Edit, Mutant

_ELECTION = "raftlock.raft.election"
_REPLICATION = "raftlock.raft.replication"
_STATE = "raftlock.raft.state:RaftState"
_CORE = "raftlock.raft.core:Raft"
_AT_ONCE = Edit(
    f"{_STATE}.send",
    "    if self.hard_state_unsaved:\n"
    "        after_write = self.write_number + 1\n"
    "    elif self.hard_state_number > self.durable_number:\n",
    "    if False:\n",
)
"""Removes the safeguard that holds every outgoing message until the term and vote are durable."""

BUGS: tuple[Mutant, ...] = (
    Mutant(
        name="a vote that is not persisted",
        breaks="only the term is persisted, so a node can vote twice after a crash (Raft 5.2)",
        edits=(
            Edit(
                f"{_STATE}.take_write",
                "HardState(self.current_term, self.voted_for)",
                "HardState(self.current_term, NO_NODE)",
            ),
        ),
    ),
    Mutant(
        name="a vote sent before it is durable",
        breaks="a node grants its vote before the vote is on disk",
        edits=(
            Edit(f"{_ELECTION}:_answer", "after_write=state.fence()", "after_write=0"),
            _AT_ONCE,
        ),
    ),
    Mutant(
        name="a candidate that asks before its own vote is durable",
        breaks="after a crash, a candidate can vote for another node in the same term (Raft 5.2)",
        edits=(Edit(f"{_ELECTION}:campaign", "0 if pre_vote else state.fence()", "0"), _AT_ONCE),
    ),
    Mutant(
        name="a vote counted twice",
        breaks="a duplicated vote response elects a second leader (Raft 5.2)",
        edits=(
            Edit(
                f"{_ELECTION}:on_request_vote_result",
                "state.votes[sender] = message.granted",
                "state.votes[next((v for v in state.voters if v not in state.votes), sender)] = message.granted",
            ),
        ),
        directed="paper/test_figure_2.py::test_a_duplicated_vote_elects_nobody",
    ),
    Mutant(
        name="a vote of an earlier campaign counted",
        breaks="delayed votes from an earlier term elect a candidate (Raft 5.2)",
        edits=(
            Edit(
                f"{_ELECTION}:on_request_vote_result",
                "state.role is Role.CANDIDATE and message.asked_term == state.current_term",
                "state.role is Role.CANDIDATE",
            ),
        ),
        directed="paper/test_figure_2.py::test_vote_from_an_earlier_election_is_ignored",
    ),
    Mutant(
        name="votes for anybody",
        breaks="voters do not compare logs, so a node that lacks committed entries is elected (Raft 5.4.1)",
        edits=(
            Edit(
                f"{_ELECTION}:on_request_vote",
                "up_to_date and state.voted_for in",
                "state.voted_for in",
            ),
            Edit(
                f"{_ELECTION}:on_request_vote",
                "granted=up_to_date and message.term > state.current_term",
                "granted=message.term > state.current_term",
            ),
        ),
    ),
    Mutant(
        name="two votes in one term",
        breaks="a voter grants its vote to every candidate that asks (Raft 5.2)",
        edits=(
            Edit(
                f"{_ELECTION}:on_request_vote",
                "up_to_date and state.voted_for in (NO_NODE, sender) and state.role is Role.FOLLOWER",
                "up_to_date and state.role is Role.FOLLOWER",
            ),
        ),
        directed="paper/test_figure_2.py::test_vote_is_granted_to_the_first_candidate",
    ),
    Mutant(
        name="an older term's entry committed by counting",
        breaks="an entry is committed that a later leader can still replace, as in figure 8 (Raft 5.4.2)",
        edits=(
            Edit(
                f"{_REPLICATION}:advance_commit",
                " and state.log.term_at(index) == state.current_term",
                "",
            ),
        ),
        profiles=("disk", "everything"),
    ),
    Mutant(
        name="truncation without a conflict",
        breaks="a delayed AppendEntries truncates the entries that followed it (Raft 5.3)",
        edits=(
            Edit(
                f"{_REPLICATION}:on_append_entries",
                "if term == entry.term:",
                "if term == entry.term and entry.index <= state.commit_index:",
            ),
        ),
        profiles=("network", "everything"),
    ),
    Mutant(
        name="entries acknowledged before they are durable",
        breaks="a follower acknowledges entries before they are on disk",
        edits=(
            Edit(
                f"{_REPLICATION}:on_append_entries",
                "after_write=state.fence_for(match_index)",
                "after_write=0",
            ),
        ),
    ),
    Mutant(
        name="a leader that counts its own disk too early",
        breaks="the leader counts itself towards the quorum before its write is durable",
        edits=(
            Edit(
                f"{_REPLICATION}:advance_commit",
                "= state.durable_index",
                "= state.log.last_index",
            ),
        ),
    ),
    Mutant(
        name="a notice for a replaced entry counted",
        breaks="the completed write of a truncated entry marks its replacement as durable",
        edits=(
            Edit(
                f"{_STATE}.note_durable",
                "last = min(last, Index(later.first - 1))",
                "pass",
            ),
            Edit(
                f"{_STATE}.note_durable",
                "last = min(last, Index(self.unsaved_from - 1))",
                "pass",
            ),
        ),
        directed="paper/test_figure_2.py::test_entry_is_durable_only_after_its_latest_write",
    ),
    Mutant(
        name="success for a gap",
        breaks="a follower acknowledges entries beyond the end of its log (Raft 5.3)",
        edits=(
            Edit(
                f"{_REPLICATION}:_refuse",
                "        success=False,\n        match_index=Index(0),",
                "        success=term is None,\n        match_index=message.prev_log_index if term is None else Index(0),",
            ),
        ),
        profiles=("network", "everything"),
    ),
    Mutant(
        name="entries of an older leader taken",
        breaks="a deposed leader still writes to its followers' logs (Raft 5.1)",
        edits=(Edit(f"{_CORE}._follow", "if term < state.current_term:", "if term < 0:"),),
        profiles=("network", "everything"),
    ),
    Mutant(
        name="a leader that does not step down for a newer term",
        breaks="a leader keeps leading after a response shows a newer term (Raft 5.1)",
        edits=(Edit(f"{_CORE}._leads", "if term > state.current_term:", "if term < 0:"),),
        directed="paper/test_figure_2.py::test_a_leader_steps_down_for_a_newer_term",
    ),
    Mutant(
        name="a term that is not taken over",
        breaks="a follower takes a newer leader's entries and keeps its own term (Raft 5.1)",
        edits=(
            Edit(
                f"{_CORE}._follow",
                "if term > state.current_term or state.role is not Role.FOLLOWER:",
                "if state.role is not Role.FOLLOWER:",
            ),
        ),
        directed="sim/test_directed.py::test_follower_adopts_the_term_of_its_leader",
    ),
    Mutant(
        name="a chunk for the answer to each copy of the one before",
        breaks="snapshot chunks multiply with each timeout, and their reads delay the WAL",
        edits=(
            Edit(
                "raftlock.raft.snapshots:on_install_result",
                "elif message.next_offset != progress.snapshot_offset:",
                "else:",
            ),
        ),
        directed="paper/test_figure_13.py::test_duplicated_chunk_triggers_only_one_next_chunk",
    ),
    Mutant(
        name="a chunk of each new snapshot, while one is stored",
        breaks="a slow follower's disk queue grows with each new snapshot",
        edits=(
            Edit(
                "raftlock.raft.snapshots:on_install",
                "incoming.storing and incoming.meta != meta",
                "False",
            ),
        ),
        profiles=("everything",),
    ),
    Mutant(
        name="a read for each timeout, while one is under way",
        breaks="a slow leader's disk queue grows with each timeout of a snapshot transfer",
        edits=(
            Edit(
                "raftlock.replica.apply.completions:Completions.read",
                "job.peer not in self._wanted",
                "True",
            ),
            Edit(
                "raftlock.replica.apply.completions:Completions._chunk_read",
                "pop(peer)",
                "pop(peer, job)",
            ),
        ),
        directed="unit/replica/disk/test_job_order.py::test_a_slow_disk_has_one_read_for_each_peer_however_often_it_is_asked_for",
    ),
    Mutant(
        name="a snapshot whose file is gone is not begun anew",
        breaks="a member never catches up, so one more failure stops the cluster (Raft 7)",
        edits=(Edit("raftlock.raft.snapshots:restart", "progress is not None", "False"),),
        profiles=("everything",),
    ),
    Mutant(
        name="a commit index beyond what is known to match",
        breaks="a follower commits an entry that the leader does not have (Raft figure 2)",
        edits=(
            Edit(
                f"{_REPLICATION}:on_append_entries",
                "min(message.leader_commit, match_index)",
                "min(message.leader_commit, log.last_index)",
            ),
        ),
        profiles=("network", "everything"),
    ),
    Mutant(
        name="a membership change before the one before it committed",
        breaks="overlapping membership changes allow two disjoint quorums (thesis 4.1)",
        edits=(
            Edit(
                f"{_CORE}.change_membership",
                "if pending or not self.own_term_committed:",
                "if not self.own_term_committed:",
            ),
        ),
        directed="paper/test_thesis.py::test_one_change_at_a_time",
    ),
    # Sending TimeoutNow to a lagging node is harmless by itself: voters still compare logs, so it
    # loses the election. The bug also needs voters that trust a transfer.
    Mutant(
        name="a transfer to a laggard that voters trust",
        breaks="a leadership transfer elects a node that lacks committed entries (thesis 3.10)",
        edits=(
            Edit(
                "raftlock.raft.transfer:advance",
                "not state.transfer_sent and progress.match_index == state.log.last_index",
                "not state.transfer_sent",
            ),
            Edit(
                f"{_ELECTION}:on_request_vote",
                "granted = up_to_date and",
                "granted = (up_to_date or message.transfer) and",
            ),
        ),
        directed="paper/test_thesis.py::test_a_transfer_waits_until_the_target_has_everything",
        profiles=("default", "everything"),
    ),
    Mutant(
        name="an answer that names another leader's round",
        breaks="a new leader takes an old ReadIndex round as confirming all of its own, and needs no quorum",
        edits=(
            Edit(
                "raftlock.raft.state:Incoming.round_in",
                "self.heard[1] if self.heard[0] == term else 0",
                "self.heard[1]",
            ),
        ),
        directed="unit/raft/test_rejoining.py::test_a_new_leader_is_not_told_the_round_of_the_last_one",
    ),
    Mutant(
        name="a read without a quorum round",
        breaks="a deposed leader answers reads and renewals on its own (L4)",
        edits=(
            Edit(
                f"{_REPLICATION}:confirmed_round",
                "newest = quorum_value(state.voters, rounds)",
                "newest = state.round",
            ),
        ),
        directed="unit/replica/leases/test_replica_leases.py::test_a_renewal_is_answered_by_a_quorum_only",
    ),
)
