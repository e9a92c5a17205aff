"""Bugs of the leader's leases, reads and clock (rules L1 to L10, R4, R5)."""

from tests.verification.mutants.planting import Edit, Mutant

_CONSENSUS = "raftlock.replica.consensus:Consensus"
_PROPOSER = "raftlock.replica.leader.proposer:Proposer"
_LEADING = "raftlock.replica.leader.leadership:Leadership"
_DUE = "raftlock.replica.leader.due_commands:DueCommands"
_RENEWALS = "raftlock.replica.leader.renewals:Renewals"
_LEASES = "raftlock.replica.leases.deadlines:Deadlines"
_INHERITED = "raftlock.replica.leases.inherited:InheritedLeases"
_TIMERS = "raftlock.replica.leases.timers:Timers"
_LOCK_TIMERS = "raftlock.replica.leases.renewal_groups:LockTimers"
_TIMERS_MODEL = "unit/replica/leases/test_timers.py::test_timers_agree_with_a_dict"
_GROUPS_MODEL = (
    "unit/replica/leases/test_renewal_groups.py::test_leases_in_groups_agree_with_a_dict"
)
_TOGETHER = "unit/replica/leases/test_renewals.py::test_grouped_renewals_behave_like_single_ones"
_BUNDLED = "unit/replica/leases/test_renewals.py::test_bundled_renewals_behave_like_single_ones"
_MAY_EXTEND = "raftlock.replica.leader.bundles:Bundle.may_extend"
_FAIRNESS = "unit/replica/leases/test_renewal_fairness.py"
_READS = "raftlock.replica.leader.read_index:Reads"

BUGS: tuple[Mutant, ...] = (
    Mutant(
        name="a leader that serves from its election on",
        breaks="a new leader answers reads and renewals before applying an entry of its own term (L5)",
        edits=(
            Edit(
                f"{_CONSENSUS}._elected",
                "    if not self._applier.table.initialised:",
                "    self._leadership.serving = self._applier.table.initialised\n"
                "    self._leadership.leases.start_arming(self._applier.table)\n"
                "    if not self._applier.table.initialised:",
            ),
        ),
        directed="unit/replica/test_replica_failovers.py::test_a_new_leader_answers_nothing_before_it_has_applied_an_entry_of_its_own",
    ),
    Mutant(
        name="a renewal answered by a round already in flight",
        breaks="a renewal is confirmed by a quorum check that began before it arrived (L4)",
        edits=(
            Edit(
                f"{_READS}.add",
                "self._fresh.append(waiting)",
                "(self._asked[-1][1] if self._asked else self._fresh).append(waiting)",
            ),
        ),
        directed="unit/replica/clients/test_rounds_and_outbox.py::test_read_after_a_round_began_waits_for_the_next_round",
    ),
    Mutant(
        name="a renewal while an Expire of its lease is in flight",
        breaks="a renewal succeeds, but an Expire already in flight ends the lease (L3)",
        edits=(
            Edit(
                f"{_RENEWALS}._renew",
                "self.leases.holds_back(item.token, item.receipt_us)",
                "item.token < 0",
            ),
        ),
        directed="unit/replica/leases/test_replica_leases.py::test_a_renewal_waits_for_the_expire_in_flight",
    ),
    Mutant(
        name="leases renewed together while a command on one is in flight",
        breaks="a batched renewal succeeds, but a command in flight ends or shortens the lease (L3)",
        edits=(Edit(f"{_RENEWALS}._ordinary", "token not in waiting", "waiting is not None"),),
        directed=_TOGETHER,
    ),
    Mutant(
        name="leases renewed together, answered by the state at their receipt",
        breaks="a batched renewal succeeds for a lease that ended before the quorum check finished (L4)",
        edits=(
            Edit(
                f"{_RENEWALS}._renewed_together",
                "not together.group.is_intact:",
                "not together.tokens:",
            ),
        ),
        directed=_TOGETHER,
    ),
    Mutant(
        name="a lease renewed by what the leader knew before its change",
        breaks="a renewal succeeds after a force-release at expiry (L3)",
        edits=(Edit(f"{_LEASES}._let_run_out", "self.locks.set_apart(grant.token)", "pass"),),
        directed=_TOGETHER,
    ),
    Mutant(
        name="a changed lease that stays in its group",
        breaks="a renewal succeeds with an outdated TTL, and extends nothing (L3)",
        edits=(
            Edit(
                f"{_LOCK_TIMERS}.arm",
                "self._leave(token, self._timers.arm(token, resource, deadline_us))",
                "self._timers.arm(token, resource, deadline_us)",
            ),
        ),
        directed=_GROUPS_MODEL,
    ),
    Mutant(
        name="a lease that stays in its old group too",
        breaks="a renewed lease ends with the group that it has left (L4)",
        edits=(
            Edit(
                f"{_LOCK_TIMERS}.gather",
                "self._leave(token, self._timers.arm(token, group, NEVER_US))",
                "self._timers.arm(token, group, NEVER_US)",
            ),
        ),
        directed=_GROUPS_MODEL,
    ),
    Mutant(
        name="an Expire with the rev that a lease had before its change",
        breaks="every Expire names an outdated revision, so the lease never ends (L2, guarantee 4)",
        edits=(
            Edit(
                "raftlock.replica.leases.expiry:expire_locks",
                "token, grant.rev)",
                "token, grant.rev - 1)",
            ),
        ),
        directed="unit/replica/leases/test_deadlines.py::test_due_expiry_is_proposed_once_with_the_current_rev",
    ),
    Mutant(
        name="leases renewed together, and none re-armed",
        breaks="batched renewals succeed, but the leases end at their original deadlines (L4)",
        edits=(
            Edit(
                f"{_LEASES}.renew_all",
                "gather(own, deadline_us)",
                "gather(own, self.locks.latest_us(own))",
            ),
        ),
        directed=_TOGETHER,
    ),
    Mutant(
        name="a group with the deadline of a renewal that was overtaken",
        breaks="leases that share a timer end before the TTL of their latest renewal has passed (L3)",
        edits=(Edit(f"{_LEASES}.renew_all", "latest_us(own) > deadline_us", "latest_us(own) < 0"),),
        directed="unit/replica/leases/test_renewals.py::test_a_renewal_that_was_overtaken_moves_no_deadline_back",
    ),
    Mutant(
        name="a group renewed again, and not re-armed",
        breaks="leases that share a timer are renewed, but keep the deadline of their first renewal (L4)",
        edits=(Edit(f"{_LEASES}.renew_group", "self._renewed_until_us(ttl_ms, receipt_us)", "0"),),
        directed=_TOGETHER,
    ),
    Mutant(
        name="a group renewed again while a command on a member is in flight",
        breaks="a repeated batched renewal succeeds, but a command in flight ends or shortens a lease (L3)",
        edits=(Edit(f"{_RENEWALS}._renew_again", "group.members.keys()", "()"),),
        directed=_TOGETHER,
    ),
    Mutant(
        name="a group renewed by whoever repeats its request",
        breaks="another principal can keep the locks alive by replaying a request (R8)",
        edits=(Edit(f"{_RENEWALS}._renew_again", "== renewal.principal", "is not None"),),
        directed=_TOGETHER,
    ),
    Mutant(
        name="a bundle renewed while a command on a lease is in flight",
        breaks="a gateway's renewal succeeds, but a command in flight ends or shortens the lease (L3)",
        edits=(Edit(_MAY_EXTEND, "grant.token not in waiting", "waiting is not None"),),
        directed=_BUNDLED,
    ),
    Mutant(
        name="a bundle renewed whoever its senders are",
        breaks="one caller of a gateway can keep another's locks alive (R8)",
        edits=(Edit(_MAY_EXTEND, "grant.principal == principal", "principal is not None"),),
        directed=_BUNDLED,
    ),
    Mutant(
        name="a bundle answered by the state at its receipt",
        breaks="a gateway's renewal succeeds for a lease that ended before the quorum check finished (L4)",
        edits=(Edit(f"{_RENEWALS}._renewed_bundle", "is_, stored,", "is_, bundle.stored,"),),
        directed=_BUNDLED,
    ),
    Mutant(
        name="a keep-alive while an Expire of its session is in flight",
        breaks="a keep-alive succeeds, but an Expire already in flight ends the session (L3)",
        edits=(
            Edit(
                f"{_LEADING}._keep_alive",
                "if self.leases.in_flight(-session_id):",
                "if not session_id:",
            ),
        ),
        directed="unit/replica/leases/test_replica_leases.py::test_a_keep_alive_waits_for_the_expire_of_its_session",
    ),
    Mutant(
        name="leases counted from the highest applied stamp",
        breaks="a new leader's lease clock ignores later timestamps that it has not applied yet (L7)",
        edits=(
            Edit(
                f"{_CONSENSUS}._elected",
                "self._leadership.begin(stamp_us)",
                "self._leadership.begin(self._applier.table.stamp_us)",
            ),
        ),
        directed="sim/test_directed.py::test_a_new_leader_counts_leases_from_the_highest_stamp_of_its_log",
    ),
    Mutant(
        name="leases counted from the campaign",
        breaks="leases count from the campaign, though the old leader may have confirmed renewals until the election (L5)",
        edits=(
            Edit(
                f"{_CONSENSUS}._elected",
                "self._leadership.begin(stamp_us)",
                "self._leadership.begin(stamp_us - 100_000)",
            ),
        ),
        profiles=("default", "clock", "everything"),
    ),
    Mutant(
        name="a lease clock that is the node's own",
        breaks="a re-elected leader's clock is ahead of the cluster's, so leases with logged renewals end early (L7)",
        edits=(
            Edit(
                "raftlock.replica.leases.clock:LeaseClock.continue_from",
                "self.previous_us = stamp_us",
                "self.previous_us = max(self.stamp_us, stamp_us)",
            ),
        ),
        directed="unit/replica/leases/test_lease_clock.py::test_new_leader_continues_the_lease_clock_from_the_log",
    ),
    Mutant(
        name="a lease clock that starts again at zero",
        breaks="the lease clock goes backwards, so leases with logged renewals never come due (L7)",
        edits=(
            Edit(
                "raftlock.replica.leases.clock:LeaseClock.continue_from",
                "self.previous_us = stamp_us",
                "self.previous_us = 0",
            ),
        ),
    ),
    Mutant(
        name="deadlines kept when elected again",
        breaks="a re-elected leader keeps old deadlines, though other leaders have renewed those leases (L1)",
        edits=(Edit(f"{_LEASES}.begin", "timers.clear()", "self.waits.clear()"),),
        directed="unit/replica/leases/test_deadlines.py::test_nothing_of_an_earlier_leadership_is_left",
    ),
    Mutant(
        name="an offer's Expire proposed again for the lock that was taken up",
        breaks="a lock in a session ends early, at the deadline of its offer (L3, L10)",
        edits=(
            Edit(f"{_LEASES}._leave_due", "lease_end_us(table, grant, now_us) is not None", "True"),
        ),
        directed=(
            "unit/replica/leases/test_deadlines.py::"
            "test_offer_expire_racing_its_first_renewal_leaves_no_offer_deadline"
        ),
    ),
    Mutant(
        name="a lease that counts from its grant after a failover",
        breaks="a new leader forgets unlogged renewals and ends leases early (L5)",
        edits=(
            Edit(
                "raftlock.replica.leases.lease_end:lease_end_us",
                "else since_us",
                "else grant.stamp_us",
            ),
        ),
    ),
    Mutant(
        name="a renewal that re-arms nothing",
        breaks="a renewal succeeds, but the lease ends at its original deadline (L4)",
        edits=(Edit(f"{_LEASES}.renew", "grant.ttl_ms, receipt_us", "grant.ttl_ms, 0"),),
    ),
    Mutant(
        name="a keep-alive that re-arms nothing",
        breaks="a keep-alive succeeds, but the session ends at its original deadline (L4)",
        edits=(Edit(f"{_LEASES}.keep_alive", "_us(ttl_ms, receipt_us)", "_us(ttl_ms, 0)"),),
    ),
    Mutant(
        name="receipt taken from the start of a turn's wait",
        breaks="the clock is read before the input instead of after it, so a lease is too short (L4)",
        edits=(
            Edit(
                "raftlock.replica.admission.admission:Admission._dispatch",
                "view.clock.stamp_us",
                "view.clock.previous_us",
            ),
        ),
        profiles=("default", "clock"),
    ),
    Mutant(
        name="a logged lease renewed in memory only",
        breaks="after a failover, a lease counts from its last logged renewal and ends early (L6)",
        edits=(
            Edit(
                f"{_RENEWALS}._renew",
                "if kind is not RenewalClass.OWN:",
                "if kind is RenewalClass.OFFER:",
            ),
            Edit(
                f"{_RENEWALS}._renewed",
                "kind in (RenewalClass.OFFER, RenewalClass.LOGGED)",
                "kind is RenewalClass.OFFER",
            ),
        ),
        directed="unit/replica/test_replica_failovers.py::test_a_renewal_of_the_logged_class_goes_through_the_log",
    ),
    Mutant(
        name="a first renewal of an offer that is not logged",
        breaks="accepting an offer succeeds, but the offer still passes to the next waiter (L10)",
        edits=(
            Edit(
                f"{_RENEWALS}._renew",
                "kind in _EXTENDING",
                "kind in (RenewalClass.OWN, RenewalClass.LOGGED)",
            ),
            Edit(
                f"{_RENEWALS}._renewed",
                "kind in (RenewalClass.OFFER, RenewalClass.LOGGED)",
                "kind is RenewalClass.LOGGED",
            ),
        ),
    ),
    Mutant(
        name="an unlogged renewal that overtakes a change of ttl",
        breaks="a renewal uses the old TTL, but is answered after the TTL has changed (L3)",
        edits=(
            Edit(f"{_LEADING}._hold_renewals", "OPERATIONS[type(request)].holds_renewals", "False"),
            Edit(f"{_RENEWALS}._renewed", " and grant.rev != item.rev", " and grant.rev < 0"),
        ),
        directed="unit/replica/leases/test_replica_leases.py::test_a_renewal_waits_for_the_change_of_ttl_in_flight_and_keeps_its_receipt",
    ),
    Mutant(
        name="a renewal held back by any command that names its token",
        breaks="another client's refused commands delay the holder's renewals (L3)",
        edits=(
            Edit(
                f"{_LEADING}._hold_renewals",
                "can_affect_lease(table, origin.sender_of(request.id).principal, request)",
                "True",
            ),
        ),
        directed=f"{_FAIRNESS}::test_a_command_that_cannot_affect_the_lease_holds_no_renewal_back",
    ),
    Mutant(
        name="a renewal held back by commands that came after it",
        breaks="a stream of later commands starves a renewal (L3)",
        edits=(
            Edit(
                "raftlock.replica.leases.in_flight:InFlight.holds_back",
                " and receipts[0] <= receipt_us",
                "",
            ),
        ),
        directed=f"{_FAIRNESS}::test_commands_that_come_after_a_renewal_do_not_hold_it_back",
    ),
    Mutant(
        name="an Expire that overtakes a renewal which waits for a command",
        breaks="a lease that was renewed in time ends (L3)",
        edits=(Edit(f"{_DUE}.propose", "self._renewals.blocked_tokens", "()"),),
        directed=f"{_FAIRNESS}::test_no_expire_is_proposed_while_a_renewal_waits",
    ),
    Mutant(
        name="a refusal of a renewal answered without a round",
        breaks="a deposed leader answers NOT_HELD for a grant that it has not heard of (L4)",
        edits=(
            Edit(
                f"{_RENEWALS}._renew",
                "    rev = 0",
                "    if kind is RenewalClass.NOT_HELD:\n"
                "        self._item_done(item, renewal_answer(table, grant, item.token))\n"
                "        return\n"
                "    rev = 0",
            ),
        ),
        directed="sim/test_directed.py::test_isolated_leader_gives_no_definite_refusal",
    ),
    Mutant(
        name="a session refused by a leader of an older term",
        breaks="a deposed leader rejects a session that its successor opened (L4)",
        edits=(
            Edit(
                f"{_LEADING}._keep_alive",
                "    self._touch(",
                "    if table.session(session_id) is None:\n"
                "        self.finish(read, self._answer(table, read, 0))\n"
                "        return\n"
                "    self._touch(",
            ),
        ),
        directed="sim/test_directed.py::test_isolated_leader_gives_no_definite_refusal",
    ),
    Mutant(
        name="leases that end 50 ms early",
        breaks="leases end before their TTL, which uses up the client's safety margin (guarantee 3)",
        edits=(
            Edit(
                f"{_PROPOSER}._collect_due",
                "leadership.due.propose(table, stamp_us, self._handled_until_us(stamp_us))",
                "leadership.due.propose(table, stamp_us + 50_000, stamp_us + 50_000)",
            ),
        ),
        profiles=("clock", "everything"),
    ),
    Mutant(
        name="an Expire that overtakes a renewal which waits for its turn",
        breaks="a lease ends although its renewal arrived in time and was queued behind other clients (L3)",
        edits=(
            Edit(
                f"{_DUE}.propose",
                "min(now_us, handled_until_us)",
                "now_us",
            ),
        ),
        directed="unit/replica/leases/test_replica_leases.py"
        "::test_queued_renewal_precedes_later_expiries",
    ),
    Mutant(
        name="nothing is ever expired",
        breaks="a dead client's locks are held forever (guarantee 4)",
        edits=(
            Edit(
                f"{_DUE}.propose",
                "min(now_us, handled_until_us)",
                "0",
            ),
        ),
    ),
    Mutant(
        name="an Expire without effect that is not proposed again",
        breaks="a lease loses its deadline after an ineffective Expire, and never ends (L3)",
        edits=(Edit(f"{_LEASES}.expires_applied", "if key not in over:", "if False:"),),
        directed="unit/replica/leases/test_deadlines.py::test_an_expire_without_effect_leaves_the_lease_due",
    ),
    Mutant(
        name="leases of hours that a new leader forgets",
        breaks="a new leader never arms distant deadlines, so those leases never end (L5, guarantee 7)",
        edits=(Edit(f"{_INHERITED}._arm_locks", "earliest_us - AHEAD_US", "NEVER_US"),),
        directed="unit/replica/leases/test_inherited_leases.py::test_a_lease_that_ends_much_later_is_armed_in_time",
    ),
    Mutant(
        name="a new leader that arms no sessions",
        breaks="after a failover, the sessions of dead clients hold their locks forever (L5, guarantee 7)",
        edits=(Edit(f"{_INHERITED}._arm_all", "if not (session.ended or", "if not (key or"),),
    ),
    Mutant(
        name="what an entry has no room for goes to the end",
        breaks="in a mass expiry some leases end after all that were due later (guarantee 4)",
        edits=(
            Edit(
                "raftlock.replica.leases.expiry:expire_locks",
                "        if is_full:",
                "        if is_full:\n            locks.arm(token, resource, now_us)",
            ),
        ),
        directed="unit/replica/leases/test_deadlines.py::test_leases_end_in_the_order_of_their_deadlines",
    ),
    Mutant(
        name="timeouts get only the room that expiries leave",
        breaks="in a mass expiry, no wait times out until the last lease has ended (R5)",
        edits=(Edit(f"{_DUE}.propose", "TIMEOUTS_PER_ENTRY_MIN", "0"),),
        directed="unit/replica/test_replica_bounds.py::test_a_wait_times_out_in_a_mass_expiry",
    ),
    Mutant(
        name="Expires of long ago count towards a mass expiry",
        breaks="with distant followers, leases end late even at the guaranteed expiry rate (guarantee 4)",
        edits=(Edit(f"{_LEASES}.due", "self._window.tick(now_us)", "pass"),),
        directed="unit/replica/test_replica_bounds.py::test_slow_commits_hold_nothing_back_at_the_promised_rate",
    ),
    Mutant(
        name="timeouts stay in flight for ever",
        breaks="when many waits time out together, the last ones are seconds late (R5)",
        edits=(Edit(f"{_DUE}.applied", "timeouts_in_flight -= 1", "timeouts_in_flight -= 0"),),
        directed="unit/replica/test_replica_bounds.py::test_leader_does_not_outrun_followers_in_a_mass_wait_timeout",
    ),
    Mutant(
        name="a renewed lease ends at its page's old place in the schedule",
        breaks="in a mass expiry it ends before leases that were due earlier (guarantee 4)",
        edits=(Edit(f"{_TIMERS}.iter_due", "page.deadlines, end_us", "page.deadlines, now_us"),),
        directed="unit/replica/leases/test_timers.py::test_overdue_timers_come_in_deadline_order",
    ),
    Mutant(
        name="a slot's next wait keeps the timer of the last",
        breaks="the leader looks for a cycle from the slot's last wait, and misses a deadlock (P6)",
        edits=(Edit(f"{_TIMERS}.arm", "= item, deadline_us", "= previous or item, deadline_us"),),
        directed="sim/test_directed.py::test_deadlock_search_uses_the_latest_wait_of_a_slot",
    ),
    Mutant(
        name="a page that counts as sorted after a renewal",
        breaks="a renewed lease ends early, or hides leases that are due (guarantees 3 and 4)",
        edits=(Edit(f"{_TIMERS}.extend", "page.is_sorted = False", "pass"),),
        directed=_TIMERS_MODEL,
    ),
    Mutant(
        name="a page that keeps its place when it takes an earlier deadline",
        breaks="a short lease lasts as long as the long lease before it (guarantee 4)",
        edits=(Edit(f"{_TIMERS}._page_for", "elif tick < page.tick:", "elif tick < 0:"),),
        directed=_TIMERS_MODEL,
    ),
    Mutant(
        name="a page that is never compacted",
        breaks="one long lease keeps the memory of 255 that were released",
        edits=(Edit(f"{_TIMERS}.disarm_all", "self._rebuild(page)", "pass"),),
        directed="unit/replica/leases/test_timers.py::test_memory_follows_the_keys_that_are_left_after_churn",
    ),
    Mutant(
        name="TIMEOUT said before it is applied",
        breaks="a client is told TIMEOUT while its acquire can still be granted (R5)",
        edits=(
            Edit(
                f"{_LEADING}.take_batch",
                "    return self.batcher.take(",
                "    from raftlock_wire.answers import TimeoutEvent\n"
                "    from raftlock_wire.requests import WaitTimeout\n"
                "    for wait in self.batcher._own:\n"
                "        if type(wait) is WaitTimeout and (session := table.session(wait.session)):\n"
                "            count = session.event_count + 1\n"
                "            self._push(TimeoutEvent(session=wait.session, count=count, slot=wait.slot, n=wait.n))\n"
                "    return self.batcher.take(",
            ),
        ),
    ),
    Mutant(
        name="what was appended called not taken",
        breaks="a leader that steps down answers NO_QUORUM for entries that its successor commits (R4)",
        edits=(
            Edit(
                f"{_LEADING}._give_up",
                "_undecided(request, status)",
                "_undecided(request, Status.NO_QUORUM)",
            ),
        ),
        directed="unit/replica/test_replica_clients.py::test_on_step_down_appended_requests_are_unknown_and_the_rest_refused",
    ),
    Mutant(
        name="a lost leader turned into OVERLOADED",
        breaks="a follower reports a forwarded request as not taken, though it may commit (R7)",
        edits=(
            Edit(
                "raftlock.replica.clients.connections:Clients.leader_lost",
                "Unknown(id=request_id)",
                "overloaded(request_id)",
            ),
            Edit(
                "raftlock.replica.clients.connections:Clients.leader_lost",
                "    for origin in self._forwarding",
                "    from raftlock.replica.clients.frames import overloaded\n"
                "    for origin in self._forwarding",
            ),
        ),
        profiles=("network", "everything"),
    ),
    Mutant(
        name="deadlines looked at only periodically",
        breaks="no lease ends while every check coincides with a WAL write (guarantee 4)",
        edits=(Edit(f"{_PROPOSER}._collect_due", "task.retry()", "pass"),),
        directed="unit/replica/test_scheduler.py::test_expiries_due_during_a_write_join_the_next_entry",
    ),
    Mutant(
        name="no check after a new wait",
        breaks="a short wait on an idle leader lasts until the next heartbeat",
        edits=(
            Edit(
                f"{_PROPOSER}.follow",
                "elif applied.queued:",
                "elif False:",
            ),
        ),
        directed="unit/replica/test_scheduler.py::test_short_wait_on_an_idle_leader_times_out_promptly",
    ),
)
