"""Planted bugs of shared locks, semaphores, several names, deadlocks and watches. Seeds catch them all."""

from tests.verification.mutants.planting import Edit, Mutant

_DEADLOCKS = "raftlock.locks.deadlocks"
_GRANTING = "raftlock.locks.granting"
_WATCHES = "raftlock.replica.watches"

BUGS: tuple[Mutant, ...] = (
    Mutant(
        name="a reader that overtakes a writer",
        breaks="a stream of readers starves a waiting writer (P2)",
        edits=(
            Edit(
                f"{_GRANTING}:can_grant",
                "resource in state.queues.by_resource or",
                "(claim.limit and resource in state.queues.by_resource) or",
            ),
        ),
    ),
    Mutant(
        name="a waiter that is first in only one of its queues",
        breaks="an acquire of several names overtakes the waiters of its other names (P2)",
        edits=(
            Edit(
                f"{_GRANTING}:_is_next",
                "by_resource[claim.resource].first",
                "by_resource[waiter.resource].first",
            ),
        ),
    ),
    Mutant(
        name="a queue not served after a waiter leaves",
        breaks="readers keep waiting behind a writer that has given up (P4)",
        edits=(
            Edit(f"{_GRANTING}:withdraw", "_left(state, waiter.claims, applied, steps)", "steps"),
        ),
    ),
    Mutant(
        name="a release that lets in only one reader",
        breaks="the other readers wait although they fit (P4)",
        edits=(
            Edit(
                f"{_GRANTING}:hand_over", "unserved += names", "unserved += names * session.ended"
            ),
        ),
    ),
    Mutant(
        name="the smallest limit forgotten",
        breaks="a semaphore admits more holders than one of them allows (P1)",
        edits=(
            Edit("raftlock.locks.store.holders:Holders._set_limit", "_limits[0]", "_limits[-1]"),
        ),
    ),
    Mutant(
        name="a weight counted as one",
        breaks="a heavy claim is let into a semaphore that has no room for it (P1)",
        edits=(Edit(f"{_GRANTING}:fits", "load.weight + claim.weight", "load.weight + 1"),),
    ),
    Mutant(
        name="half of a grant released",
        breaks="the other names of a grant stay taken for ever (P3)",
        edits=(
            Edit(
                "raftlock.locks.store.claimed:ClaimedGrants.remove",
                "in grant.claims:",
                "in grant.claims[:1]:",
            ),
        ),
    ),
    Mutant(
        name="a change of metadata that ignores its serial",
        breaks="a delayed duplicate restores a leader's earlier value",
        edits=(
            Edit(
                "raftlock.locks.commands.leases:change_metadata",
                "request.serial > grant.serial",
                "request.serial != grant.serial",
            ),
        ),
    ),
    Mutant(
        name="a false deadlock",
        breaks="a waiter is ended although another holder's share would have let it in (P6)",
        edits=(Edit(f"{_DEADLOCKS}:_blocks", "Load(held.weight, ", "Load(held.weight + 1, "),),
    ),
    Mutant(
        name="a deadlock that is not checked again",
        breaks="a waiter is ended for a cycle that a release has broken meanwhile (P6)",
        edits=(
            Edit(
                f"{_DEADLOCKS}:confirm", "not all(_holds(state, *step) for step in steps)", "False"
            ),
        ),
        directed="unit/locks/test_deadlocks.py::test_a_cycle_that_is_broken_before_its_command_ends_nothing",
    ),
    Mutant(
        name="a deadlock through a queue overlooked",
        breaks="a cycle with a waiter behind another lasts until its timeouts (P6)",
        edits=(Edit(f"{_DEADLOCKS}:Search._waiting_for", "type(waiter) is ClaimWaiter", "False"),),
    ),
    Mutant(
        name="a new leader that looks for no deadlocks",
        breaks="a cycle from before a failover lasts until its timeouts (P6)",
        edits=(
            Edit(
                "raftlock.replica.leases.inherited:InheritedLeases._arm_all",
                "self._suspects.add(waiter.session, waiter.slot, waiter.n, self.elected_us)",
                "pass",
            ),
        ),
        directed="unit/replica/leader/test_inherited_deadlocks.py::test_a_new_leader_ends_a_cycle_that_it_inherits",
    ),
    Mutant(
        name="a change lost when a watch resumes",
        breaks="a watch skips the rest of the entry at which it was interrupted (P7)",
        edits=(
            Edit(
                f"{_WATCHES}.watches:Watches.open",
                "request.after[1:]",
                "(request.after[1] + bool(request.after[2]), 0)",
            ),
        ),
    ),
    Mutant(
        name="a change repeated by a node that was behind",
        breaks="a watcher is told again what another node has told it (P7)",
        edits=(Edit(f"{_WATCHES}.feeds:Feeds.read", "place > watcher.cursor", "True"),),
        profiles=("network",),
    ),
    Mutant(
        name="a watch that goes on from a forgotten cursor",
        breaks="the changes that a node no longer has are silently left out (P7)",
        edits=(
            Edit(f"{_WATCHES}.watches:Watches._cursor_problem", "watcher.offset is None", "False"),
        ),
    ),
)
