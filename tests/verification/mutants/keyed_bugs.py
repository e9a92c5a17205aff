"""Planted bugs of acquires with an idempotency key."""

from tests.verification.mutants.planting import Edit, Mutant

_COMMAND = "raftlock.locks.commands.keyed"
_STORE = "raftlock.locks.store.keyed:KeyedOutcomes"
_LEADER = "raftlock.replica.leader.leadership:Leadership"
_TABLE = "unit/locks/commands/test_table_keyed.py::test_"
_NODES = "unit/replica/leader/test_keyed_acquires.py::test_"

BUGS = (
    Mutant(
        name="a keyed grant that is not remembered",
        breaks="a retry with the same key gets a second grant (R10)",
        edits=(Edit(f"{_COMMAND}:acquire_keyed", "state.keyed.add(request.nonce, outcome, state.stamp_us)", "pass"),),
        directed=f"{_TABLE}a_grant_needs_no_session_and_its_repeat_says_so",
    ),
    Mutant(
        name="a keyed refusal that is not remembered",
        breaks="a delayed duplicate is granted after its caller was told HELD (R4)",
        edits=(Edit(f"{_COMMAND}:_wait_or_refuse", "state.keyed.add(request.nonce, outcome, state.stamp_us)", "pass"),),
        directed=f"{_TABLE}a_refusal_is_repeated_after_the_lock_is_free",
    ),
    Mutant(
        name="a repeated keyed grant that looks new",
        breaks="the gateway counts an old lease from the retry, and so beyond its end",
        edits=(Edit(f"{_COMMAND}:_extended", "repeated=True", "repeated=False"),),
        directed=f"{_TABLE}a_grant_needs_no_session_and_its_repeat_says_so",
    ),
    Mutant(
        name="a key that serves any acquire",
        breaks="a caller is told that it holds what it never got (R2)",
        edits=(Edit(f"{_COMMAND}:_repeat", "recorded.content != _content(request)", "False"),),
        directed=f"{_TABLE}a_key_is_refused_for_another_acquire",
    ),
    Mutant(
        name="a key that serves any principal",
        breaks="a caller learns another principal's outcome (R8)",
        edits=(Edit(f"{_COMMAND}:_repeat", "recorded.principal != context.principal", "False"),),
        directed=f"{_TABLE}a_key_of_another_principal_is_forbidden",
    ),
    Mutant(
        name="a key's session that serves any principal",
        breaks="a caller acquires in another principal's session (R8)",
        edits=(Edit(f"{_COMMAND}:_in_session", "session.principal != context.principal", "False"),),
        directed=f"{_TABLE}a_key_of_another_principal_is_forbidden",
    ),
    Mutant(
        name="a cancel of an unknown key that is not remembered",
        breaks="a delayed acquire is granted to a caller that has left (R3)",
        edits=(Edit(f"{_COMMAND}:cancel_keyed", "state.keyed.add(request.nonce, outcome, state.stamp_us)", "pass"),),
    ),
    Mutant(
        name="a keyed cancel that leaves the grant",
        breaks="a lock stays with a caller that has left (R3)",
        edits=(Edit(f"{_COMMAND}:cancel_keyed", "recorded.status is _OK", "False"),),
    ),
    Mutant(
        name="a key whose session is ignored",
        breaks="a key that was used before the upgrade acquires again (R10)",
        edits=(Edit(f"{_COMMAND}:acquire_keyed", "state.sessions.by_nonce.get(request.nonce)", "0"),),
        directed=f"{_TABLE}a_key_from_before_the_upgrade_is_recognised",
    ),
    Mutant(
        name="a session for a key that has an outcome",
        breaks="a gateway that began before the upgrade acquires a second time (R10)",
        edits=(Edit("raftlock.locks.commands.sessions:open_session", "request.nonce in state.keyed.by_nonce", "False"),),
        directed=f"{_TABLE}a_late_open_session_does_not_let_a_key_acquire_again",
    ),
    Mutant(
        name="a key that is remembered from its first request",
        breaks="a caller that keeps retrying acquires again after a minute (R10)",
        edits=(Edit(f"{_COMMAND}:_repeat", "state.keyed.keep(request.nonce, state.stamp_us)", "pass"),),
        directed=f"{_TABLE}a_key_is_remembered_for_a_minute_after_its_last_request",
    ),
    Mutant(
        name="a page that is kept for a minute from its first key",
        breaks="its last key is forgotten early (R10)",
        edits=(Edit(f"{_STORE}.has_overdue", "PAGE_KEPT_US", "KEYED_TTL_MS * 1_000"),),
        directed=f"{_TABLE}a_key_is_remembered_for_a_minute_after_its_last_request",
    ),
    Mutant(
        name="an overtaken expiry that ends a key's session",
        breaks="a key is forgotten right after a request (R10)",
        edits=(Edit(f"{_COMMAND}:_in_session", "session.rev = state.applied_index", "pass"),),
        directed=f"{_TABLE}an_expiry_that_a_request_overtook_does_not_forget_its_key",
    ),
    Mutant(
        name="a keyed request that does not keep its session alive",
        breaks="a key that has waited is forgotten a minute after its first request (R10)",
        edits=(Edit(f"{_LEADER}.admit", "AcquireKeyed in frame.kinds", "False"),),
        directed=f"{_NODES}each_request_keeps_a_keys_session_for_another_minute",
    ),
    Mutant(
        name="a keyed grant during the wait after a recovery",
        breaks="a lock is granted while its old holder may still rely on it (T2)",
        edits=(Edit(f"{_COMMAND}:acquire_keyed", "acquire.table_refusal(state, request)", "None"),),
        directed=f"{_TABLE}a_keyed_acquire_waits_for_the_end_of_a_recovery",
    ),
    Mutant(
        name="a key that leaves its page under a snapshot",
        breaks="a node that loads the snapshot has forgotten the key, and diverges",
        edits=(Edit(f"{_STORE}._put", "old.stored = old.stored.copy()", "pass"),),
        directed=f"{_TABLE}a_snapshot_keeps_a_key_that_is_repeated_while_it_is_written",
    ),
    Mutant(
        name="an increment without the page that was open",
        breaks="a node that loads it lacks the keys that this page got later, and diverges",
        edits=(Edit(f"{_STORE}.copy_pages", "since - self.first", "since - self.first + bool(since)"),),
        directed=f"{_TABLE}an_increment_has_only_the_pages_that_got_keys",
    ),
)  # fmt: skip
