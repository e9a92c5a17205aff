"""Planted bugs of the lock table: expiry, queues, retries, sessions and snapshots."""

from tests.verification.mutants.planting import Edit, Mutant

_ACQUIRE = "raftlock.locks.commands.acquire"
_CHANGES = "raftlock.locks.snapshot.dirty:Changes"
_GRANTING = "raftlock.locks.granting"
_GRANTS = "raftlock.locks.store.grants:Grants"
_LEASES = "raftlock.locks.commands.leases"
_READER = "raftlock.locks.snapshot.reader"
_WRITER = "raftlock.locks.snapshot.writer"

BUGS: tuple[Mutant, ...] = (
    Mutant(
        name="an Expire that ignores the rev",
        breaks="an Expire ends a lease that was changed or renewed after it was proposed (L2)",
        edits=(Edit(f"{_LEASES}:expire_lock", " and grant.rev == request.rev", ""),),
        directed="unit/locks/commands/test_table_leases.py::test_expire_with_a_stale_rev_does_nothing",
    ),
    Mutant(
        name="an Expire that ignores the token",
        breaks="an Expire ends the next holder's grant (L2)",
        edits=(
            Edit(f"{_LEASES}:expire_lock", " and grant.token == request.token", ""),
            Edit(f"{_LEASES}:expire_lock", "grant.rev == request.rev", "grant.rev >= request.rev"),
        ),
        directed="unit/locks/commands/test_table_leases.py::test_an_expire_of_anything_else_does_nothing",
    ),
    Mutant(
        name="a release that ignores the token",
        breaks="a late release ends the next holder's grant (guarantee 6)",
        edits=(Edit(f"{_LEASES}:release", " or grant.token != request.token", ""),),
    ),
    Mutant(
        name="a forced release that hits the next holder",
        breaks="a force-release matches by resource instead of token, and ends the next holder's grant",
        edits=(Edit(f"{_LEASES}:force_release", " or grant.token != request.token", ""),),
        directed="unit/locks/commands/test_table_force.py::test_force_release_of_a_stale_token_is_not_held",
    ),
    Mutant(
        name="a change of ttl without rev",
        breaks="a delayed duplicate undoes a later change of TTL",
        edits=(Edit(f"{_LEASES}:change_ttl", "grant.rev != request.rev", "False"),),
        profiles=("default", "everything"),
    ),
    Mutant(
        name="OK answered where OFFERED was",
        breaks="a retried acquire that had to wait returns OK instead of OFFERED (L10)",
        edits=(
            Edit(
                f"{_ACQUIRE}:repeat_grant",
                "    current = ",
                "    status = Status.OK\n    current = ",
            ),
        ),
        profiles=("default", "network", "everything"),
    ),
    Mutant(
        name="a cut that is not counted",
        breaks="a client is not told that a lock was detached from its session, and keeps extending it (L9)",
        edits=(
            Edit(
                f"{_LEASES}:_let_expire", "_tell_session(state, grant, Event.CUT, applied)", "pass"
            ),
        ),
        profiles=("network", "everything"),
    ),
    Mutant(
        name="a list that shows a cut lock as held",
        breaks="a client keeps extending a lock that was detached from its session (L9)",
        edits=(
            Edit(
                "raftlock.locks.listing:_info",
                "of.state",
                "GrantState.HELD if of.detached else of.state",
            ),
        ),
        directed="unit/locks/test_reads.py::test_list_by_session_shows_locks_offers_detached_locks_and_waiters",
    ),
    Mutant(
        name="a list that hides a cut lock",
        breaks="listing a session omits a detached lock that is still held (L9)",
        edits=(
            Edit("raftlock.locks.listing:_session_page", " or session.detached.get(token)", ""),
        ),
        directed="unit/locks/test_reads.py::test_list_by_session_shows_locks_offers_detached_locks_and_waiters",
    ),
    Mutant(
        name="a cut lock without an end",
        breaks="a lock that was force-released at expiry never expires (guarantee 7)",
        edits=(
            Edit(
                "raftlock.replica.leases.deadlines:Deadlines._let_run_out",
                "grant.token in self.locks",
                "grant.detached or grant.token in self.locks",
            ),
        ),
    ),
    Mutant(
        name="a smaller n executed",
        breaks="a delayed duplicate of an old acquire takes a lock that nobody wants (R2)",
        edits=(Edit(f"{_ACQUIRE}:acquire", "request.n <= last.n", "request.n == last.n"),),
        directed="unit/locks/commands/test_table_acquire.py::test_a_smaller_n_has_no_effect",
    ),
    Mutant(
        name="the same n executed again",
        breaks="a retry gets a second grant (R2, guarantee 6)",
        edits=(Edit(f"{_ACQUIRE}:acquire", "request.n <= last.n", "request.n < last.n"),),
        profiles=("network", "everything"),
    ),
    Mutant(
        name="a cancel that forgets an acquire on its way",
        breaks="an acquire that arrives after its cancel takes a lock that nobody wants (R3)",
        edits=(
            Edit(
                f"{_ACQUIRE}:cancel",
                "state.sessions.record(",
                "cancelled and state.sessions.record(",
            ),
        ),
        directed="unit/locks/commands/test_table_cancel.py::test_acquire_overtaken_by_its_cancel_is_cancelled",
    ),
    Mutant(
        name="a cancel beyond slots_max that leaves the slot open",
        breaks="after the slot limit is raised, a cancelled acquire takes a lock that nobody wants (R3)",
        edits=(
            Edit(
                f"{_ACQUIRE}:_cancel_over_limit",
                "min(session.slots_max, request.slot)",
                "session.slots_max",
            ),
        ),
        directed="unit/locks/commands/test_table_cancel.py::test_an_acquire_cancelled_beyond_the_limit_is_never_granted",
    ),
    Mutant(
        name="a loaded session without the size of its slots",
        breaks="a restarted node computes a different table size from its peers, and refuses different acquires",
        edits=(Edit(f"{_READER}:_session", "session.size +=", "_ ="),),
        directed="unit/locks/store/test_size.py::test_the_size_is_the_same_however_a_table_came_about",
    ),
    Mutant(
        name="a cancel that leaves the grant",
        breaks="a cancel reports success, but the lock stays held (R3)",
        edits=(
            Edit(
                f"{_ACQUIRE}:cancel_grant",
                "granting.revoke(state, grant, Transition.CANCELLED, context.applied)",
                "pass",
            ),
        ),
    ),
    Mutant(
        name="a WaitTimeout with effect after the grant",
        breaks="a waiter that was offered the lock is told TIMEOUT (R5)",
        edits=(
            Edit(
                f"{_ACQUIRE}:wait_timeout",
                "waiter = state.waiting(request.session, request.slot, request.n)",
                "session = state.sessions.live(request.session)\n"
                "    last = session and session.slots.get(request.slot)\n"
                "    waiter = last.of if last and last.n == request.n else None",
            ),
            Edit(
                f"{_ACQUIRE}:_end_wait",
                "granting.withdraw(",
                "waiter.slot in session.waiting and granting.withdraw(",
            ),
        ),
        directed="unit/locks/commands/test_table_cancel.py::test_a_wait_timeout_that_comes_late_has_no_effect",
    ),
    Mutant(
        name="an acquire blind to an ended session",
        breaks="an ended session's lock cannot be acquired until it is swept",
        edits=(
            Edit(f"{_ACQUIRE}:acquire", "granting.clear_ended(state, claims, applied)", "pass"),
        ),
        directed="unit/locks/commands/test_table_acquire.py::test_acquire_takes_over_the_lock_of_an_ended_session",
    ),
    Mutant(
        name="the newest waiter served first",
        breaks="waiters are not served in log order (guarantee 5)",
        edits=(
            Edit(
                f"{_GRANTING}:_next_to_leave",
                "waiter = state.waiter(queue.first)",
                "if type(waiter := list(queue)[-1]) is Waiter and not load.weight:\n"
                "        return waiter\n"
                "    waiter = state.waiter(queue.first)",
            ),
        ),
    ),
    Mutant(
        name="waiters queued by where they came in",
        breaks="waiters are served in order of address instead of log order (guarantee 5)",
        edits=(
            Edit(
                f"{_ACQUIRE}:enqueue",
                "state.queues.append(waiter)",
                "queue = state.waiters(waiter.resource)\n"
                "    behind = [other for other in queue if other.address > waiter.address]\n"
                "    state.queues.append(waiter)\n"
                "    for other in behind:\n"
                "        state.queues.remove(other)\n"
                "        state.queues.append(other)",
            ),
        ),
    ),
    Mutant(
        name="an offer to a dead session",
        breaks="the lock is offered to a waiter whose session has ended (guarantee 5)",
        edits=(Edit(f"{_GRANTING}:hand_over", "if session.ended:", "if False:"),),
        profiles=("default", "overload", "everything"),
    ),
    Mutant(
        name="a release that offers to two",
        breaks="two clients are offered the same lock (guarantee 2)",
        edits=(
            Edit(
                f"{_GRANTING}:hand_over",
                "_serve(state, session, waiter, applied)",
                "_serve(state, session, waiter, applied)\n"
                "                if steps % 2 == 0 and (other := next(state.waiters(resource), None)):\n"
                "                    session = state.sessions.to_change(other.session)\n"
                "                    _dequeue(state, session, other, applied)\n"
                "                    _serve(state, session, other, applied)",
            ),
        ),
    ),
    Mutant(
        name="a token given twice",
        breaks="the protected resource cannot tell two holders apart (guarantee 2)",
        edits=(Edit(f"{_GRANTING}:issue", "state.token += 1", "state.token += not offer"),),
    ),
    Mutant(
        name="an acquire that overtakes the queue",
        breaks="a new acquire jumps the queue while dead waiters are being removed (guarantee 5)",
        edits=(Edit(f"{_GRANTING}:can_grant", "resource in state.queues.by_resource or ", ""),),
        directed="unit/locks/commands/test_table_sweeps.py::test_resource_in_handover_is_held_for_non_waiting_acquires",
    ),
    Mutant(
        name="a Sweep that skips a lock",
        breaks="a lock of an ended session is never handed over",
        edits=(
            Edit(
                "raftlock.locks.commands.sweeps:sweep_session",
                "steps = granting.revoke(",
                "if grant.token % 3 == 0:\n"
                "            del session.locks[grant.token]\n"
                "            continue\n"
                "        steps = granting.revoke(",
            ),
        ),
    ),
    Mutant(
        name="a snapshot with a bucket of a later index",
        breaks="a snapshot includes changes to a resource made after its index",
        edits=(Edit(f"{_WRITER}:SnapshotStream.before_resource", "resource not in kept", "False"),),
        directed="unit/locks/snapshot/test_snapshot.py::test_snapshot_is_consistent_under_any_interleaving_with_commands",
    ),
    Mutant(
        name="a snapshot that skips an emptied bucket",
        breaks="a snapshot omits a lock that was released after its index",
        edits=(
            Edit(f"{_WRITER}:SnapshotStream._stream_resources", " or self._old_grants[number]", ""),
        ),
        directed="unit/locks/snapshot/test_snapshot.py::test_locks_that_change_meanwhile_are_saved_as_they_were",
    ),
    Mutant(
        name="a session of a later index in the snapshot",
        breaks="a snapshot includes changes to a session made after its index",
        edits=(
            Edit(
                f"{_WRITER}:SnapshotStream.before_session",
                "session_id not in kept",
                "session is None",
            ),
        ),
        directed="unit/locks/snapshot/test_snapshot.py::test_snapshot_is_consistent_under_any_interleaving_with_commands",
    ),
    Mutant(
        name="a session's new outcomes lost at a snapshot's end",
        breaks="one node forgets acquire outcomes that were recorded while it saved a snapshot (R2)",
        edits=(
            Edit(
                "raftlock.locks.store.overlay:Overlay.merged",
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
                f"{_READER}:_session",
                "in slots}",
                "in slots if values[1] not in (Status.OK, Status.OFFERED)}",
            ),
        ),
        directed="unit/locks/snapshot/test_snapshot.py::test_a_retry_after_a_restart_gets_the_same_grant",
    ),
    Mutant(
        name="an increment without a changed lock",
        breaks="after a restart, a changed lock reverts to the previous snapshot",
        edits=(Edit(f"{_CHANGES}.before_resource", "recent[resource] = ", "_ = "),),
        directed="unit/locks/snapshot/test_increments.py::test_snapshot_plus_increments_equals_the_state",
    ),
    Mutant(
        name="a saved lock taken for a short-lived one",
        breaks="a lock that was released, granted again and released is held after a restart",
        edits=(Edit(f"{_CHANGES}.before_resource", " and resource not in recent", ""),),
        directed="unit/locks/snapshot/test_increments.py::test_an_increment_follows_every_short_history_of_a_lock",
    ),
    Mutant(
        name="a changed lock dropped from the increment by its release",
        breaks="a lock that was renewed and then released is held after a restart",
        edits=(Edit(f"{_CHANGES}.before_resource", "recent.get(resource)", "resource in recent"),),
        directed="unit/locks/snapshot/test_increments.py::test_an_increment_follows_every_short_history_of_a_lock",
    ),
    Mutant(
        name="an increment without a changed session",
        breaks="a retry after a restart is executed again (R2)",
        edits=(
            Edit(
                f"{_CHANGES}.before_session",
                "self.sessions[",
                "if _session is None:\n        self.sessions[",
            ),
        ),
        directed="unit/locks/snapshot/test_increments.py::test_snapshot_plus_increments_equals_the_state",
    ),
    Mutant(
        name="an increment without a new session",
        breaks="a new session is lost in a restart",
        edits=(
            Edit(
                f"{_CHANGES}.before_session",
                "self.sessions[",
                "if _session is not None:\n        self.sessions[",
            ),
        ),
        directed="unit/locks/snapshot/test_increments.py::test_snapshot_plus_increments_equals_the_state",
    ),
    Mutant(
        name="an increment whose releases are not loaded",
        breaks="a released lock is held again after a restart",
        edits=(
            Edit(
                f"{_READER}:SnapshotLoader._take_changed",
                "bucket.pop(name, None)",
                "bucket.get(name)",
            ),
        ),
        directed="unit/locks/snapshot/test_increments.py::test_a_lock_that_was_saved_and_then_released_is_gone",
    ),
    Mutant(
        name="an increment with a queue of a later index",
        breaks="its waiters are queued twice after a restart",
        edits=(
            Edit(
                f"{_WRITER}:IncrementStream._queue_then",
                " and resource not in self._old_grants[number]",
                "",
            ),
        ),
        directed="unit/locks/snapshot/test_increments.py::test_snapshot_plus_increments_equals_the_state",
    ),
    Mutant(
        name="an increment without a mass expiry",
        breaks="expired leases are held again after a restart",
        edits=(Edit(f"{_CHANGES}.pages", "in self._pages", "in ()"),),
        directed="unit/locks/snapshot/test_increments.py::test_many_leases_that_end_together_end_in_the_increment",
    ),
    Mutant(
        name="a release that does not tell the session",
        breaks="a holder is not told that another connection released its lock (L9)",
        edits=(Edit(f"{_LEASES}:release", "grant.address != context.address", "False"),),
        directed="unit/locks/test_table_versions.py::test_a_session_hears_of_a_lock_that_another_connection_released",
    ),
    Mutant(
        name="a dead session's lock shown as held",
        breaks="checks, gets and lists report an ended session's lock as held until it is swept",
        edits=(Edit("raftlock.locks.state:State.lookup", "self.is_orphan(grant)", "False"),),
        directed="unit/locks/test_reads.py::test_a_lock_of_an_ended_session_is_shown_to_nobody",
    ),
    Mutant(
        name="buckets by hash()",
        breaks="processes put one resource into different buckets, so their states diverge",
        edits=(
            Edit(
                "raftlock.locks.store.grants:number_of",
                "crc32(resource.encode())",
                "hash(resource)",
            ),
            Edit(f"{_GRANTS}.load", "crc32(resource.encode())", "hash(resource)"),
            Edit(f"{_GRANTS}.get", "crc32(resource.encode())", "hash(resource)"),
            Edit(f"{_GRANTS}.stored", "crc32(name.encode())", "hash(name)"),
        ),
        directed="sim/test_directed.py::test_bucket_is_the_crc32_of_the_name",
    ),
    Mutant(
        name="a command of an unknown version skipped",
        breaks="a node skips an unknown command and diverges from the others",
        edits=(
            Edit(
                "raftlock.locks.state_machine:LockTable.apply",
                "if handler is None:",
                "if handler is None:\n                continue\n            if handler is None:",
            ),
        ),
        directed="unit/locks/commands/test_table_lifecycle.py::test_an_unknown_command_stops_the_node",
    ),
)
