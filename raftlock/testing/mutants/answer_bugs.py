"""Bugs that only show in what a client is told, or in when something ends: the model has to catch them."""

from raftlock.testing.mutants.planting import Edit, Mutant

_READS = "raftlock.locks.reads"
_LEADING = "raftlock.server.leading:Leading"

BUGS: tuple[Mutant, ...] = (
    Mutant(
        name="a check that accepts a token of another resource",
        breaks="a token is current only for the resource that it was granted for",
        edits=(
            Edit(
                f"{_READS}:check_answer",
                "grant = table.lookup(resource)",
                "table.empty_nursery()\n"
                "    held = [table.lookup(name) for bucket in table.buckets for name in bucket]\n"
                "    grant = next((g for g in held if g and g.token == token), table.lookup(resource))",
            ),
        ),
    ),
    Mutant(
        name="a list of a session answered without a quorum",
        breaks="a leader that is cut off lists locks that its successor has taken away (L4, L9)",
        edits=(
            Edit(
                f"{_LEADING}._other",
                "self.reads.add(Read(origin, request, receipt_us))",
                "at_once = code == Op.LIST and request[2] == 2\n"
                "        (self._confirmed.append if at_once else self.reads.add)(Read(origin, request, receipt_us))",
            ),
        ),
    ),
    Mutant(
        name="a client that reads the clock after it has written",
        breaks="a process that stalls after the write counts its lease from too late (guarantee 10)",
        edits=(
            Edit(
                "raftlock.client.link:Link.flush",
                "outbox.clear()",
                "for ask in filter(None, [self._core.asking._attempts.get(r[1]) for r in outbox]):\n"
                "            ask.sent_us = client_now_us()\n"
                "        outbox.clear()",
            ),
        ),
    ),
    Mutant(
        name="a Sweep that forgets a waiter behind dead ones",
        breaks="the resource stays free while a live waiter is in its queue (guarantee 5)",
        edits=(
            Edit(
                "raftlock.locks.handover:sweep_resource",
                "hand_on(table, request[2], applied, STEPS_PER_COMMAND_MAX)",
                "hand_on(table, request[2], applied, STEPS_PER_COMMAND_MAX)\n"
                "        table.handing_on.pop(request[2], None)",
            ),
        ),
    ),
)
