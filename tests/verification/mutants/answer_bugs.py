"""Planted bugs that show only in answers, or in when something ends. The model must catch them."""

from tests.verification.mutants.planting import Edit, Mutant

_READS = "raftlock.locks.queries"
_LEASES = "raftlock.replica.leases.deadlines:Deadlines"
_LEADING = "raftlock.replica.leader.leadership:Leadership"

BUGS: tuple[Mutant, ...] = (
    Mutant(
        name="a check that accepts a token of another resource",
        breaks="a check accepts a token that was granted for a different resource",
        edits=(
            Edit(
                f"{_READS}:check",
                "grant = state.lookup(request.resource, request.token)",
                "held = [g for g in state.grants if g.token == request.token]\n"
                "    grant = state.lookup(held[0].resource if held else request.resource, request.token)",
            ),
        ),
    ),
    Mutant(
        name="a list of a session answered without a quorum",
        breaks="a partitioned leader lists locks that its successor has ended (L4, L9)",
        edits=(
            Edit(
                f"{_LEADING}._admit_unlogged",
                "self.reads.add(Read(origin, request, receipt_us))",
                "at_once = type(request) is List and request.by == 2\n"
                "        add = self._confirmed.append if at_once else self.reads.add\n"
                "        add(Read(origin, request, receipt_us))",
            ),
        ),
    ),
    Mutant(
        name="a client that reads the clock after it has written",
        breaks="a process that stalls after the write counts its lease from too late (guarantee 10)",
        edits=(
            Edit(
                "raftlock.client.net.reconnect:Link.flush",
                "outbox.clear()",
                "for call in filter(None, [self._core.calls._attempts.get(r[1]) for r in outbox]):\n"
                "            call.sent_us = client_now_us()\n"
                "        outbox.clear()",
            ),
        ),
    ),
    Mutant(
        name="a Sweep that forgets a waiter behind dead ones",
        breaks="the resource stays free while a live waiter is in its queue (guarantee 5)",
        edits=(
            Edit(
                "raftlock.locks.commands.sweeps:sweep_resource",
                "return Answer(id=0)",
                "state.queues.pending_handoff.pop(request.resource, None)\n    return Answer(id=0)",
            ),
        ),
        directed="unit/locks/commands/test_table_sweeps.py::test_a_handover_stays_pending_until_a_sweep_reaches_the_live_waiter",
    ),
    Mutant(
        name="a check that calls an offer held",
        breaks="a check reports an offer as held before it is accepted (L10)",
        edits=(
            Edit(
                f"{_READS}:check",
                "Status.OFFERED if grant.offer else Status.OK",
                "Status.OK",
            ),
        ),
    ),
    Mutant(
        name="an attach that ignores the principal",
        breaks="a client can attach to another principal's session (R8)",
        edits=(
            Edit(
                "raftlock.replica.leader.queries:session_answer",
                "if session.principal != principal:",
                "if False:",
            ),
        ),
    ),
    Mutant(
        name="a refused attach that takes the events",
        breaks="a client without the nonce receives a session's events",
        edits=(
            Edit(
                f"{_LEADING}._answer",
                "self._forbidden(read.origin, answer)",
                "self._forbidden(read.origin, answer)\n"
                "                self.routes.lead(request.session, read.origin)",
            ),
        ),
    ),
    Mutant(
        name="a renewal group that ignores the resource",
        breaks="a renewal that names another resource extends the lease",
        edits=(
            Edit(
                "raftlock.replica.leader.renewals:Renewals._ordinary", "name == resource and ", ""
            ),
        ),
    ),
    Mutant(
        name="a wait that lasts twice as long",
        breaks="a wait times out long after wait_ms (R5)",
        edits=(Edit(f"{_LEASES}.waits_changed", "wait_ms * 1_000", "wait_ms * 2_000"),),
    ),
    Mutant(
        name="a wait that ends early",
        breaks="a wait times out before wait_ms (R5)",
        edits=(Edit(f"{_LEASES}.waits_changed", "wait_ms * 1_000", "wait_ms * 900"),),
    ),
    Mutant(
        name="an offer that lasts for its whole ttl",
        breaks="an unaccepted offer blocks the queue for longer than 2 s (L10)",
        edits=(
            Edit(
                "raftlock.replica.leases.lease_end:lease_end_us",
                "min(ttl_ms, OFFER_MS_MAX)",
                "ttl_ms",
            ),
        ),
    ),
    Mutant(
        name="a get that keeps a lease alive",
        breaks="reading a lock extends its lease (guarantee 4)",
        edits=(
            Edit(
                f"{_LEASES}.shown_ms",
                "left_ms = self.expires_in_ms(token, now_us)",
                "left_ms = self.expires_in_ms(token, now_us)\n    if left_ms and (grant := table.lookup(resource)) and not grant.offer:\n        self.locks.extend(token, now_us + grant.ttl_ms * 1_000)",
            ),
        ),
    ),
    Mutant(
        name="a deposed leader that drops its reads",
        breaks="clients wait for a timeout instead of retrying on the next leader (R4)",
        edits=(Edit(f"{_LEADING}.end", "*self.reads.drain()", "*self.reads.drain()[:0]"),),
        profiles=("network",),
    ),
)
