"""Bugs of the lock table: ends, queues, retries, sessions, snapshots (L2, L9, L10, R2, R3; decisions 6, 7, 9, 14)."""

from raftlock.testing.mutants.planting import Edit, Mutant

_COMMANDS = "raftlock.locks.commands.locks"
_HANDOVER = "raftlock.locks.handover"
_SHORT_WAYS = "raftlock.locks.commands.short_ways"
_TABLE = "raftlock.locks.state_machine:LockTable"

BUGS: tuple[Mutant, ...] = (
    Mutant(
        name="an Expire that ignores the rev",
        breaks="an Expire ends a lease that was changed or renewed after it was proposed (L2)",
        edits=(
            Edit(
                f"{_COMMANDS}:expire_lock",
                "grant is not None and grant.rev == rev",
                "grant is not None",
            ),
        ),
        directed="unit/locks/commands/test_table_leases.py::test_an_expire_that_met_a_change_does_nothing",
    ),
    Mutant(
        name="an Expire that ignores the token",
        breaks="an Expire ends the next holder's grant (L2)",
        edits=(
            Edit(
                f"{_COMMANDS}:expire_lock",
                "grant = _current(table, resource, token)",
                "grant = table.lookup(resource)",
            ),
            Edit(f"{_COMMANDS}:expire_lock", "grant.rev == rev", "grant.rev >= rev"),
        ),
        directed="unit/locks/commands/test_table_leases.py::test_an_expire_of_anything_else_does_nothing",
    ),
    Mutant(
        name="buckets that count as empty to the end of an entry",
        breaks="an acquire misses a grant that just moved from the cache to its bucket, and grants the lock again (guarantee 1)",
        edits=(
            Edit(f"{_TABLE}._apply_groups", "session_id, no_buckets = 0, False", "session_id = 0"),
        ),
        directed="unit/locks/store/test_packing.py::test_a_grant_that_leaves_the_nursery_within_an_entry_is_still_held",
    ),
    Mutant(
        name="a release that ignores the token",
        breaks="a late release ends the next holder's grant (guarantee 6)",
        edits=(
            Edit(
                f"{_COMMANDS}:release",
                "_current(table, request[2], request[3])",
                "table.lookup(request[2])",
            ),
        ),
    ),
    Mutant(
        name="a forced release that hits the next holder",
        breaks="a force-release matches by resource instead of token, and ends the next holder's grant",
        edits=(
            Edit(
                f"{_COMMANDS}:force_release",
                "_current(table, resource, token)",
                "table.lookup(resource)",
            ),
        ),
        directed="unit/locks/commands/test_table_force.py::test_a_token_that_is_over_is_not_held",
    ),
    Mutant(
        name="a change of ttl without rev",
        breaks="a delayed duplicate undoes a later change of TTL",
        edits=(Edit(f"{_COMMANDS}:change_ttl", "if grant.rev != rev:", "if grant.rev < 0:"),),
        profiles=("default", "everything"),
    ),
    Mutant(
        name="OK answered where OFFERED was",
        breaks="a retried acquire that had to wait returns OK instead of OFFERED (L10)",
        edits=(
            Edit(
                f"{_COMMANDS}:_repeated",
                "return (request_id, int(status), True, count, of.token, current.rev)",
                "return (request_id, int(Status.OK), True, count, of.token, current.rev)",
            ),
        ),
        profiles=("default", "network", "everything"),
    ),
    Mutant(
        name="a cut that is not counted",
        breaks="a client is not told that a lock was detached from its session, and keeps extending it (L9)",
        edits=(
            Edit(
                f"{_COMMANDS}:force_release",
                "push(applied, session, Event.CUT, resource, token)",
                "pass",
            ),
        ),
        profiles=("network", "everything"),
    ),
    Mutant(
        name="a list that shows a cut lock as held",
        breaks="a client keeps extending a lock that was detached from its session (L9)",
        edits=(
            Edit(
                "raftlock.locks.queries:info",
                "int(grant.state),",
                "int(GrantState.HELD if grant.cut else grant.state),",
            ),
        ),
        directed="unit/locks/test_reads.py::test_a_list_by_session_shows_locks_offers_what_was_cut_out_and_waiters",
    ),
    Mutant(
        name="a list that hides a cut lock",
        breaks="listing a session omits a detached lock that is still held (L9)",
        edits=(
            Edit(
                "raftlock.locks.queries:_session_page",
                " or session.cut.get(token)",
                "",
            ),
        ),
        directed="unit/locks/test_reads.py::test_a_list_by_session_shows_locks_offers_what_was_cut_out_and_waiters",
    ),
    Mutant(
        name="a cut lock without an end",
        breaks="a lock that was force-released at expiry never expires (guarantee 7)",
        edits=(
            Edit(
                "raftlock.replica.leases.deadlines:Deadlines._ending",
                "if grant.cut:",
                "if grant.cut:\n        pass\n    elif grant.cut:",
            ),
        ),
    ),
    Mutant(
        name="a smaller n executed",
        breaks="a delayed duplicate of an old acquire takes a lock that nobody wants (R2)",
        edits=(Edit(f"{_COMMANDS}:acquire", "if n < outcome.n:", "if n < 0:"),),
        directed="unit/locks/commands/test_table_acquire.py::test_a_smaller_n_has_no_effect",
    ),
    Mutant(
        name="the same n executed again",
        breaks="a retry gets a second grant (R2, guarantee 6)",
        edits=(Edit(f"{_COMMANDS}:acquire", "if n == outcome.n:", "if n < 0:"),),
        profiles=("network", "everything"),
    ),
    Mutant(
        name="a cancel that forgets an acquire on its way",
        breaks="an acquire that arrives after its cancel takes a lock that nobody wants (R3)",
        edits=(
            Edit(
                f"{_COMMANDS}:cancel",
                "    table.record(session, slot, Outcome(n, Status.CANCELLED, None))",
                "    pass",
            ),
        ),
        directed="unit/locks/commands/test_table_cancel.py::test_a_cancel_that_overtakes_its_acquire_is_what_the_acquire_gets",
    ),
    Mutant(
        name="a cancel beyond slots_max that leaves the slot open",
        breaks="after the slot limit is raised, a cancelled acquire takes a lock that nobody wants (R3)",
        edits=(
            Edit(
                f"{_COMMANDS}:cancel_bounded",
                "session.slots_max = min(session.slots_max, slot)",
                "pass",
            ),
        ),
        directed="unit/locks/commands/test_table_cancel.py::test_an_acquire_cancelled_beyond_the_limit_is_never_granted",
    ),
    Mutant(
        name="a loaded grant released without its extra size",
        breaks="a restarted node computes a different table size from its peers, and refuses different acquires",
        edits=(
            Edit(
                "raftlock.locks.snapshot.reader:SnapshotLoader.finish",
                "self._table.extra_token = self._table.token",
                "pass",
            ),
        ),
        directed="unit/locks/store/test_size.py::test_the_size_is_the_same_however_a_table_came_about",
    ),
    Mutant(
        name="a cancel that leaves the grant",
        breaks="a cancel reports success, but the lock stays held (R3)",
        edits=(Edit(f"{_COMMANDS}:cancel", "end_grant(table, grant, applied)", "pass"),),
    ),
    Mutant(
        name="a WaitTimeout with effect after the grant",
        breaks="a waiter that was offered the lock is told TIMEOUT (R5)",
        edits=(
            Edit(
                f"{_COMMANDS}:wait_timeout",
                "outcome.n == n and drop_waiter(table, session, slot, n, applied)",
                "outcome.n == n and (drop_waiter(table, session, slot, n, applied) or True)",
            ),
        ),
        directed="unit/locks/commands/test_table_cancel.py::test_a_wait_timeout_that_comes_late_has_no_effect",
    ),
    Mutant(
        name="an acquire blind to an ended session",
        breaks="an ended session's lock is reported as HELD until it is swept (decision 9)",
        edits=(
            Edit(
                f"{_COMMANDS}:acquire",
                "if grant is not None and table.ending and table.lookup(resource) is None:",
                "if grant is not None and n < 0:",
            ),
        ),
        directed="unit/locks/commands/test_table_acquire.py::test_an_acquire_takes_over_what_an_ended_session_held",
    ),
    Mutant(
        name="the newest waiter served first",
        breaks="waiters are not served in log order (guarantee 5)",
        edits=(
            Edit(
                f"{_HANDOVER}:hand_on",
                "waiter = queue.pop()",
                "queue.remove(waiter := list(queue)[-1])",
            ),
        ),
    ),
    Mutant(
        name="waiters queued by where they came in",
        breaks="waiters are served in order of address instead of log order (guarantee 5)",
        edits=(
            Edit(
                f"{_COMMANDS}:_queue",
                "    queue.append(waiter)",
                "    behind = [other for other in queue if other.address > address]\n"
                "    queue.append(waiter)\n"
                "    for other in behind:\n"
                "        queue.remove(other)\n"
                "        queue.append(other)",
            ),
        ),
    ),
    Mutant(
        name="an offer to a dead session",
        breaks="the lock is offered to a waiter whose session has ended (guarantee 5)",
        edits=(
            Edit(
                f"{_HANDOVER}:hand_on",
                "if session is None or session.ended:",
                "if session is None:",
            ),
        ),
        profiles=("default", "overload", "everything"),
    ),
    Mutant(
        name="a release that offers to two",
        breaks="two clients are offered the same lock (guarantee 2)",
        edits=(
            Edit(
                f"{_HANDOVER}:hand_on", "        break", "        if steps % 2:\n            break"
            ),
        ),
    ),
    Mutant(
        name="a token given twice",
        breaks="the protected resource cannot tell two holders apart (guarantee 2)",
        edits=(Edit(f"{_HANDOVER}:_offer", "table.token += 1", "pass"),),
    ),
    Mutant(
        name="an acquire that overtakes the queue",
        breaks="a new acquire jumps the queue while dead waiters are being removed (decision 9, guarantee 5)",
        edits=(
            Edit(
                f"{_COMMANDS}:acquire",
                "if grant is None and resource not in table.handing_on:",
                "if grant is None:",
            ),
        ),
        directed="unit/locks/commands/test_table_sweeps.py::test_a_resource_that_is_handing_on_is_held_to_who_does_not_wait",
    ),
    Mutant(
        name="a Sweep that skips a lock",
        breaks="a lock of an ended session is never handed over (decision 9)",
        edits=(
            Edit(
                f"{_HANDOVER}:sweep_session",
                "        if grant is None or grant.token != token:",
                "        if grant is None or grant.token != token or not token % 3:",
            ),
        ),
    ),
    Mutant(
        name="a snapshot with a bucket of a later index",
        breaks="a snapshot includes changes to a resource made after its index (decision 14)",
        edits=(
            Edit(
                f"{_TABLE}.bucket_to_change",
                "if self.stream is not None:",
                "if self.stream is None:\n        pass\n    elif number < 0:",
            ),
        ),
        directed="unit/locks/snapshot/test_snapshot.py::test_a_snapshot_is_the_state_that_it_claims_however_commands_and_slices_interleave",
    ),
    Mutant(
        name="a snapshot without the latest locks",
        breaks="a snapshot omits grants that are still in the cache of new grants (decision 14)",
        edits=(
            Edit(
                "raftlock.locks.snapshot.writer:SnapshotStream._stream",
                "yield from self._note_nursery()",
                "pass",
            ),
        ),
        directed="unit/locks/store/test_packing.py::test_a_snapshot_has_the_nursery_of_its_index",
    ),
    Mutant(
        name="a session of a later index in the snapshot",
        breaks="a snapshot includes changes to a session made after its index (decision 14)",
        edits=(
            Edit(
                f"{_TABLE}.session_to_change",
                "session is not None and self.stream is not None",
                "session is None and self.stream is not None",
            ),
        ),
        directed="unit/locks/snapshot/test_snapshot.py::test_a_snapshot_is_the_state_that_it_claims_however_commands_and_slices_interleave",
    ),
    Mutant(
        name="a session's new outcomes lost at a snapshot's end",
        breaks="one node forgets acquire outcomes that were recorded while it saved a snapshot (R2)",
        edits=(
            Edit(
                "raftlock.locks.snapshot.overlay:Overlay.merged",
                "self._base.update(self._replaced)",
                "pass",
            ),
        ),
        profiles=("everything",),
    ),
    Mutant(
        name="a slot's outcome forgotten in the snapshot",
        breaks="a retry after a snapshot was loaded is executed again (R2)",
        edits=(
            Edit(
                "raftlock.locks.snapshot.reader:SnapshotLoader._take_session",
                "session.slots[slot] = self._outcome(outcome)",
                "outcome[1] in (0, 12) or session.slots.__setitem__(slot, self._outcome(outcome))",
            ),
        ),
        directed="unit/locks/snapshot/test_snapshot.py::test_a_loaded_outcome_shares_its_grant_with_the_table",
    ),
    Mutant(
        name="an increment without a changed lock",
        breaks="after a restart, a changed lock reverts to the previous snapshot (decision 14)",
        edits=(
            Edit(
                "raftlock.locks.state_machine:LockTable.bucket_to_change",
                "self.changes is not None",
                "False",
            ),
        ),
        directed="unit/locks/snapshot/test_increments.py::test_a_snapshot_and_its_increments_are_the_state",
    ),
    Mutant(
        name="an increment without a changed session",
        breaks="a retry after a restart is executed again (R2)",
        edits=(
            Edit(
                "raftlock.locks.state_machine:LockTable.session_to_change",
                "self.changes is not None",
                "False",
            ),
        ),
        directed="unit/locks/snapshot/test_increments.py::test_a_snapshot_and_its_increments_are_the_state",
    ),
    Mutant(
        name="an increment without a new session",
        breaks="a new session is lost in a restart (decision 14)",
        edits=(
            Edit(
                "raftlock.locks.commands.locks:open_session", "table.changes is not None", "False"
            ),
        ),
        directed="unit/locks/snapshot/test_increments.py::test_a_snapshot_and_its_increments_are_the_state",
    ),
    Mutant(
        name="an increment without what left the nursery",
        breaks="a released lock is held again after a restart (decision 14)",
        edits=(
            Edit(
                "raftlock.locks.snapshot.writer:SnapshotStream._note_nursery",
                "self._changes is not None",
                "False",
            ),
        ),
        directed="unit/locks/snapshot/test_increments.py::test_a_lock_that_was_saved_in_the_nursery_and_released_there_is_gone",
    ),
    Mutant(
        name="an increment with a queue of a later index",
        breaks="its waiters are queued twice after a restart (decision 14)",
        edits=(
            Edit(
                "raftlock.locks.snapshot.writer:IncrementStream._queue_then",
                " and resource not in self._before[number]",
                "",
            ),
        ),
        directed="unit/locks/snapshot/test_increments.py::test_a_snapshot_and_its_increments_are_the_state",
    ),
    Mutant(
        name="a changed grant that the filter lacks",
        breaks="the Bloom filter misses a changed grant, so the lock is granted twice (guarantee 2)",
        edits=(Edit(f"{_TABLE}.bucket_to_change", "self.filter.add((resource,))", "pass"),),
        directed="unit/locks/store/test_name_filter.py::test_the_filter_changes_no_answer",
    ),
    Mutant(
        name="an increment without a mass expiry",
        breaks="expired leases are held again after a restart (decision 14)",
        edits=(Edit(f"{_TABLE}.buckets_to_change", "self.changes is not None", "False"),),
        directed="unit/locks/snapshot/test_increments.py::test_many_leases_that_end_together_end_in_the_increment",
    ),
    Mutant(
        name="a packed grant that the filter lacks",
        breaks="the Bloom filter misses a packed grant, so the lock is granted twice (guarantee 2)",
        edits=(Edit(f"{_TABLE}.settle", "self.filter.add(resources)", "pass"),),
        directed="unit/locks/store/test_name_filter.py::test_the_filter_changes_no_answer",
    ),
    Mutant(
        name="a grant of the long way that the filter lacks",
        breaks="the Bloom filter misses a grant made on the general path, so the lock is granted twice (guarantee 2)",
        edits=(Edit(f"{_TABLE}.put", "self.filter.add((grant.resource,))", "pass"),),
        directed="unit/locks/store/test_name_filter.py::test_a_grant_of_the_long_way_is_held",
    ),
    Mutant(
        name="a new filter without what came while it was made",
        breaks="a rebuilt Bloom filter misses a grant made during the rebuild, so the lock is granted twice (guarantee 2)",
        edits=(
            Edit(
                "raftlock.locks.store.name_filter:NameFilter.add",
                "self._next.update(resources)",
                "pass",
            ),
        ),
        directed="unit/locks/store/test_name_filter.py::test_it_has_all_names_whenever_they_come",
    ),
    Mutant(
        name="a short release that does not tell the session",
        breaks="a holder is not told that another connection released its lock (L9)",
        edits=(Edit(f"{_SHORT_WAYS}:leave_session", "held[_ADDRESS] != address", "False"),),
        directed="model/test_determinism.py::test_the_hot_path_and_the_long_way_are_one",
    ),
    Mutant(
        name="a short refusal for a dead session's lock",
        breaks="the fast path reports an ended session's lock as held (decision 9)",
        edits=(Edit(f"{_SHORT_WAYS}:refuse", "held[_SESSION] in table.ending", "False"),),
        directed="model/test_determinism.py::test_the_hot_path_and_the_long_way_are_one",
    ),
    Mutant(
        name="buckets by hash()",
        breaks="processes put one resource into different buckets, so their states diverge (decision 6)",
        edits=(
            Edit(f"{_TABLE}.bucket", "crc32(resource.encode())", "hash(resource)"),
            Edit(f"{_TABLE}.bucket_to_change", "crc32(resource.encode())", "hash(resource)"),
            Edit(
                f"{_TABLE}.buckets_to_change",
                "crc32, map(str.encode, resources)",
                "hash, resources",
            ),
            Edit(f"{_TABLE}._apply_groups", "crc32(resource.encode())", "hash(resource)"),
        ),
        directed="sim/test_directed.py::test_a_bucket_is_that_of_the_bytes",
    ),
    Mutant(
        name="a command of an unknown version skipped",
        breaks="a node skips an unknown command and diverges from the others (decision 7)",
        edits=(
            Edit(
                f"{_TABLE}.command",
                "    if handler is None:",
                "    if handler is None:\n        return (request[1], int(Status.OK), True)\n    if handler is None:",
            ),
        ),
        directed="unit/locks/commands/test_table_life.py::test_an_unknown_command_stops_the_node",
    ),
)
