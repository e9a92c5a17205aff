"""Planted bugs in membership changes: their preconditions, their answers, and node identity (thesis 4)."""

from tests.verification.mutants.planting import Edit, Mutant

_MEMBERS = "raftlock.replica.members.membership"
_DIRECTED = "unit/replica/members/test_replica_members.py::"

BUGS: tuple[Mutant, ...] = (
    Mutant(
        name="a change of the members answered when it is appended",
        breaks="a membership change is acknowledged, and then truncated by the next leader (R4)",
        edits=(
            Edit(
                f"{_MEMBERS}:Members._change",
                "self._pending, self._pending_index = read, index",
                "pass",
            ),
            Edit(
                f"{_MEMBERS}:Members._change",
                "return None",
                "return Answer(id=request.id)",
            ),
        ),
        profiles=("membership",),
        directed=f"{_DIRECTED}test_a_change_is_answered_when_it_is_committed",
    ),
    Mutant(
        name="a change of the members decided without a quorum",
        breaks="a leader without a quorum begins a membership change, or reports that none is needed (L4)",
        edits=(
            Edit(
                "raftlock.replica.leader.leadership:Leadership._admit_unlogged",
                "self.reads.add(Read(origin, request, receipt_us))",
                "at_once = OPERATIONS[type(request)].route is Route.MEMBERS\n"
                "        add = self.member_requests.append if at_once else self.reads.add\n"
                "        add(Read(origin, request, receipt_us))\n"
                "        self.wake_members()",
            ),
        ),
        directed=f"{_DIRECTED}test_a_leader_that_lost_its_majority_begins_no_change",
    ),
    Mutant(
        name="a laggard promoted",
        breaks="a learner that lacks the log counts towards the quorum before it can help to commit",
        edits=(
            Edit(
                f"{_MEMBERS}:_promoted",
                "view is None or not view.keeps_up or view.behind > limits.PROMOTE_BEHIND_MAX",
                "view is None",
            ),
        ),
        directed=f"{_DIRECTED}test_a_learner_that_is_behind_is_not_promoted_until_it_caught_up",
    ),
    Mutant(
        name="a removal that leaves no majority",
        breaks="after a removal nothing can commit, not even the change that would undo it",
        edits=(Edit(f"{_MEMBERS}:_with_majority", "if there < need:", "if there < 0:"),),
        directed=f"{_DIRECTED}test_a_removal_that_leaves_no_majority_is_refused",
    ),
    Mutant(
        name="a leader that leaves before it answers",
        breaks="a leader that removes itself answers UNKNOWN although the removal committed",
        edits=(
            Edit(
                "raftlock.raft.replication:left_cluster",
                "index <= state.handed_index",
                "index <= state.commit_index",
            ),
            Edit(
                "raftlock.raft.transfer:leave",
                "if state.transfer_sent or state.transfer_to == NO_NODE:",
                "if True:",
            ),
        ),
        directed=f"{_DIRECTED}test_a_leader_that_removes_itself_answers_and_hands_over",
    ),
    Mutant(
        name="a replaced disk that takes its id's old vote for its own",
        breaks="a node with a replaced disk campaigns under its previous incarnation's membership",
        edits=(
            Edit(
                "raftlock.raft.state:RaftState.is_voter",
                "return not config.incarnation or self.membership.lists(config.node_id, config.incarnation)",
                "return True",
            ),
        ),
        directed="unit/raft/test_incarnations.py::test_a_replaced_disk_does_not_campaign_by_its_ids_old_membership",
    ),
    Mutant(
        name="a removed node let in by what it remembers",
        breaks="a removed node is readmitted, and never learns that it was removed",
        edits=(
            Edit(
                "raftlock.replica.handshake:judge_hello",
                "if hello.from_incarnation in callee.committed.removed:",
                "if False:",
            ),
        ),
        directed="unit/replica/test_handshake.py::test_removed_node_is_told_once_the_removal_is_committed",
    ),
)
