"""Checks beyond per-lock linearizability: global token order, queue fairness and ended sessions.

Each check yields a description of every violation that it finds.
"""

import heapq
from collections import defaultdict
from collections.abc import Iterator, Sequence

from tests.verification.linearizability.evidence import shown_name, shown_tokens, unheard_grants
from tests.verification.linearizability.history import Operation, Outcome


def _acquired(operations: Sequence[Operation]) -> list[Operation]:
    found = [op for op in operations if op.f == "acquire" and op.outcome is Outcome.OK]
    return sorted(found, key=lambda op: op.call_ns)


def _by_name(operations: Sequence[Operation]) -> dict[str, list[Operation]]:
    found: dict[str, list[Operation]] = defaultdict(list)
    for op in operations:
        for name in op.names:
            found[name].append(op)
    return found


def tokens_grow(operations: Sequence[Operation]) -> Iterator[str]:
    """Yield each grant whose token does not exceed that of a grant completed before it was
    requested (guarantee 2).
    """
    returned: list[tuple[int, int, Operation]] = []
    largest: Operation | None = None
    holders: dict[int, Operation] = {}
    for op in _acquired(operations):
        while returned and returned[0][0] < op.call_ns:
            before = heapq.heappop(returned)[2]
            if largest is None or before.token > largest.token:
                largest = before
        if largest is not None and largest.token >= op.token:
            yield f"token {op.token} was given after token {largest.token} was known: {op}; before: {largest}"
        if op.token in holders:
            yield f"token {op.token} was given twice: {holders[op.token]}; and {op}"
        holders[op.token] = op
        heapq.heappush(returned, (op.return_ns, op.id, op))


def queues_are_fair(operations: Sequence[Operation]) -> Iterator[str]:
    """Yield each acquire that overtook a waiter known to be queued before it was requested (guarantee 5).

    `queued_ns` is when the client learned that it was queued. Without it, an acquire's position is
    unknown. The rule holds for every kind of claim, in the queue of each name (P2).
    """
    for acquires in _by_name(_acquired(operations)).values():
        queued: list[tuple[int, int, Operation]] = []
        for op in acquires:
            queued_ns = int(op.told.get("queued_ns") or 0)
            if queued_ns:
                queued.append((queued_ns, op.id, op))
        queued.sort()
        latest: Operation | None = None
        position = 0
        for op in acquires:
            while position < len(queued) and queued[position][0] < op.call_ns:
                before = queued[position][2]
                position += 1
                if latest is None or before.token > latest.token:
                    latest = before
            if latest is not None and latest.token > op.token:
                yield f"{op} was served before {latest}, which was in the queue before it asked"


def ended_sessions_get_nothing(operations: Sequence[Operation]) -> Iterator[str]:
    """Yield each grant to a session that was known to have ended before the request (R9)."""
    ended: dict[int, Operation] = {}
    for op in operations:
        session = op.asked.get("session")
        if isinstance(session, int) and op.status == "SESSION_EXPIRED":
            known = ended.get(session)
            if known is None or op.return_ns < known.return_ns:
                ended[session] = op
    for op in _acquired(operations):
        end = ended.get(op.asked.get("session") or 0)
        if end is not None and end.return_ns < op.call_ns:
            yield f"{op} was granted to a session that had ended: {end}"


def tokens_have_an_origin(operations: Sequence[Operation]) -> Iterator[str]:
    """Yield each token that was observed on a resource but that no acquire can have been granted.

    An acquire explains at most one such token per request key that yielded no handle, and only a
    token observed after it was invoked. A token that was force-released immediately is exempt: it
    may have been an offer whose client then retried.
    """
    forced = {op.token for op in operations if op.f == "force_release" and op.asked.get("now")}
    for name, resource_ops in _by_name(operations).items():
        known = forced | {op.token for op in _acquired(resource_ops)}
        first_seen: dict[int, Operation] = {}
        for op in resource_ops:
            for token in shown_tokens(op) if shown_name(op) == name else ():
                seen = first_seen.get(token)
                if token not in known and (seen is None or op.return_ns < seen.return_ns):
                    first_seen[token] = op
        silent = sorted(op.call_ns for op in resource_ops for _ in range(unheard_grants(op)))
        used = 0
        for token, op in sorted(first_seen.items(), key=lambda item: item[1].return_ns):
            if used >= len(silent) or silent[used] > op.return_ns:
                yield f"token {token} was never granted: {op}"
            else:
                used += 1


CHECKS = {
    "tokens grow": tokens_grow,
    "tokens have an origin": tokens_have_an_origin,
    "queues are fair": queues_are_fair,
    "ended sessions get nothing": ended_sessions_get_nothing,
}
"""The checks, by the names under which they are reported."""
