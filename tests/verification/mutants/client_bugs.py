"""Planted bugs in the client: deadlines, event counts, offers, cancels and orphaned grants."""

from tests.verification.mutants.planting import Edit, Mutant

_SESSION = "raftlock.client.core.core:ClientSession"
_SESSIONS = "raftlock.client.core.session:Sessions"
_LEASES = "raftlock.client.core.leases:Leases"
_ACQUIRE = "raftlock.client.core.acquire:Acquire"

BUGS: tuple[Mutant, ...] = (
    Mutant(
        name="a client that counts from the answer",
        breaks="the client's deadline ignores the time that the response spent in transit (guarantee 10)",
        edits=(
            Edit(
                f"{_LEASES}._renewed",
                "deadline = sent_us + handle.ttl_us",
                "deadline = self._calls.now_us + handle.ttl_us",
            ),
        ),
        profiles=("network", "clock"),
    ),
    Mutant(
        name="counted from the arrival of the grant",
        breaks="a waiter's deadline ignores the time that its grant spent in transit (L10)",
        edits=(
            Edit(
                f"{_ACQUIRE}.event",
                "self._granted(event.token, event.rev)",
                "self._call.first_us = now_us; self._granted(event.token, event.rev)",
            ),
        ),
        profiles=("network", "everything"),
    ),
    Mutant(
        name="a client that counts from its retry",
        breaks="the client counts from a retry, which returns the recorded grant without extending it (guarantee 10)",
        edits=(
            Edit(
                f"{_ACQUIRE}._granted",
                "deadline_us = call.first_us + ttl_us",
                "deadline_us = call.sent_us + ttl_us",
            ),
        ),
        directed="unit/client/core/test_client_deadlines.py::test_a_retried_acquire_counts_from_its_first_attempt",
    ),
    Mutant(
        name="a session counted from a retry",
        breaks="the client counts from a retried open_session, which does not extend the session (guarantee 10)",
        edits=(
            Edit(
                f"{_SESSIONS}.start",
                "call.first_us + ttl_us - margin_us(ttl_us)",
                "sent_us + ttl_us - margin_us(ttl_us)",
            ),
        ),
        directed="unit/client/core/test_client_deadlines.py::test_a_session_counts_from_the_first_attempt_to_open_it",
    ),
    Mutant(
        name="a client without a margin",
        breaks="the client does not allow for clock drift of up to 1% (guarantee 10)",
        edits=(Edit("raftlock.client.core.handles:margin_us", "ttl_us // 100 + 5_000", "0"),),
        profiles=("clock",),
    ),
    Mutant(
        name="the longer ttl counted until the answer",
        breaks="the client relies on the old TTL after sending a change to a shorter one (L8)",
        edits=(Edit(f"{_LEASES}.change_ttl", "if ttl_us < handle.ttl_us:", "if ttl_us < 0:"),),
        profiles=("default", "network", "everything"),
    ),
    Mutant(
        name="an offer entered without a renewal",
        breaks="the client uses an offered lock before its acceptance is confirmed (L10)",
        edits=(
            Edit(
                f"{_ACQUIRE}._accept_offer",
                "    self._state = State.ACCEPTING",
                "    self._state = State.ACCEPTING\n"
                "    self._make_handle(token, 0, now_us + self.ttl_ms * 1_000, now_us)\n"
                "    return",
            ),
        ),
    ),
    Mutant(
        name="an answer older than what is known makes a handle",
        breaks="a delayed response gives the client a lock that has since been detached from its session (L9)",
        edits=(Edit(f"{_ACQUIRE}._is_outdated", "count < self.session.hi", "count < 0"),),
        directed="unit/client/core/test_client_event_counts.py::test_grant_with_a_stale_event_count_makes_no_handle",
    ),
    Mutant(
        name="seen raised by any answer",
        breaks="a missed event is never noticed (L9)",
        edits=(
            Edit(
                f"{_SESSIONS}._note_count",
                "session.hi = max(session.hi, count)",
                "session.hi = session.seen = max(session.hi, count)",
            ),
        ),
        directed="unit/client/core/test_client_event_counts.py::test_event_gap_triggers_a_list_before_any_extension",
    ),
    Mutant(
        name="a keep-alive that extends before it looks",
        breaks="a keep-alive extends the client's deadline for a lock that was detached from the session (L9)",
        edits=(
            Edit(
                f"{_SESSIONS}._keep_alive",
                "        if answer.count != session.seen:",
                "        session.alive_us = max(session.alive_us, alive_us)\n        if answer.count != session.seen:",
            ),
        ),
        directed="unit/client/core/test_client_event_counts.py::test_event_gap_triggers_a_list_before_any_extension",
    ),
    Mutant(
        name="ENDING taken for OK",
        breaks="the client extends its deadline for a lease that can no longer be renewed (L9)",
        edits=(
            Edit(
                f"{_LEASES}._renewed",
                "and status == Status.OK:",
                "and status in (Status.OK, Status.ENDING):",
            ),
        ),
    ),
    Mutant(
        name="a deadline that passes unnoticed",
        breaks="the client relies on a lock after its deadline (guarantee 10)",
        edits=(
            Edit(
                f"{_LEASES}.deadline_us",
                "return handle.own_deadline_us",
                "return handle.own_deadline_us + 100_000",
            ),
        ),
        profiles=("default", "clock"),
    ),
    Mutant(
        name="an answer of an ended session makes a handle",
        breaks="the client uses a lock that was granted to a session whose deadline has passed (L9)",
        edits=(Edit(f"{_SESSION}.received", "self._sessions.tick(now_us)", "pass"),),
        directed="sim/test_directed.py::test_an_answer_after_the_sessions_deadline_makes_no_handle",
    ),
    Mutant(
        name="an answer believed after its cancel",
        breaks="the client uses a grant that it has already cancelled (R3)",
        edits=(
            Edit(
                f"{_ACQUIRE}._start",
                "self.client.calls.finish(self._call)",
                "pass",
            ),
        ),
        profiles=("default", "network", "everything"),
    ),
    Mutant(
        name="a limit without a cancel",
        breaks="an acquire is reported as failed while it can still be granted (R4)",
        edits=(
            Edit(
                f"{_ACQUIRE}._at_limit",
                "self._cancel(report, self.client.now_us)",
                "self._finish(report)",
            ),
        ),
    ),
    Mutant(
        name="a refused retry reported as final",
        breaks="a refused retry is reported as final while an earlier attempt can still take effect (R4)",
        edits=(Edit(f"{_ACQUIRE}._refused", "if answer.final or call.attempts == 1:", "if True:"),),
        directed="unit/client/core/test_client_event_counts.py::test_a_refusal_of_a_second_attempt_is_cancelled_before_it_is_reported",
    ),
    Mutant(
        name="OVERLOADED reported while another attempt is open",
        breaks="OVERLOADED is reported as final while another attempt can still take effect (R4)",
        edits=(
            Edit(
                f"{_ACQUIRE}._answered",
                "    if status in _RETRY",
                "    if status is Status.OVERLOADED:\n"
                "        self._finish(AcquireResult(status=status))\n"
                "        return True\n"
                "    if status in _RETRY",
            ),
        ),
        directed="sim/test_directed.py::test_non_final_refusal_is_not_reported_to_the_caller",
    ),
    Mutant(
        name="UNKNOWN reported as not acquired",
        breaks="an acquire is reported as failed while its log entry can still commit (R4)",
        edits=(
            Edit(
                f"{_ACQUIRE}._answered",
                "    if status in _RETRY",
                "    if status is Status.UNKNOWN:\n"
                "        self._finish(AcquireResult(status=status))\n"
                "        return True\n"
                "    if status in _RETRY",
            ),
        ),
        directed="sim/test_directed.py::test_non_final_refusal_is_not_reported_to_the_caller",
    ),
    Mutant(
        name="SESSION_EXPIRED reported without looking",
        breaks="a grant with its own lease is orphaned when the session expires (R9)",
        edits=(
            Edit(
                f"{_ACQUIRE}._find_orphan",
                "    self._state = State.FINDING_ORPHAN",
                "    self._finish(self._report or AcquireResult(status=Status.SESSION_EXPIRED))\n"
                "    return\n"
                "    self._state = State.FINDING_ORPHAN",
            ),
        ),
        directed="unit/client/core/test_client_event_counts.py::test_an_acquire_whose_session_expired_looks_for_its_grant",
    ),
    Mutant(
        name="another key's grant released by the look",
        breaks="after its session expires, the client releases a grant from a different acquire (R9)",
        edits=(
            Edit(f"{_ACQUIRE}._find_orphan", "(info.session, info.slot, info.n) == key and ", ""),
        ),
        directed="sim/test_directed.py::test_orphan_search_releases_no_grant_of_another_key",
    ),
    Mutant(
        name="a new acquire in a slot that is still open",
        breaks="the client reuses a slot, so the server forgets an unfinished acquire (R1)",
        edits=(
            Edit(
                "raftlock.client.core.slots:Slots.take",
                "    if self._free:",
                "    if self._last_n:\n        slot = 0\n    elif self._free:",
            ),
        ),
    ),
)
