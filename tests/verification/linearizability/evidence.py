"""What a history reveals about each grant, whatever the order of its operations."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from tests.verification.linearizability.history import NEVER_NS, Claim, Operation, Outcome

NO_EFFECT = frozenset(
    ("BAD_REQUEST", "FORBIDDEN", "QUOTA_EXCEEDED", "UNAUTHENTICATED", "OVERLOADED", "NO_QUORUM")
)
"""Refusals that a client reports as final only when no attempt took effect (R4)."""


@dataclass(slots=True)
class Evidence:
    """What is known of one token."""

    claims: dict[str, Claim] = field(default_factory=dict)
    """Its claims, by name."""
    answered: bool = False
    """Whether an acquire returned it. If not, its acquire has an unknown outcome, or it was only offered."""
    held_until_ns: int = 0
    """The lease did not expire before this time, because a later request found the grant."""
    last_shown_ns: int = 0
    """When the last response that shows the grant arrived, other than that of its acquire."""
    given_up_ns: int = NEVER_NS
    """From this time on, a request whose answer was lost may have ended the grant before its deadline."""


def is_placed(op: Operation) -> bool:
    """Return whether an operation is known to have changed or revealed the state between its call and its return."""
    if op.f == "cancel" or op.outcome is Outcome.INFO:
        # The effect of a cancel appears in the outcome of its acquire.
        return False
    if op.outcome is Outcome.FAIL and op.status in NO_EFFECT:
        return False
    if op.f == "acquire":
        return op.outcome is Outcome.OK or op.status == "HELD"
    return not (op.f == "get" and op.asked.get("stale"))


def ends_at_once(op: Operation) -> bool:
    """Return whether an operation asks to end a grant without waiting for its lease."""
    return op.f == "release" or (op.f == "force_release" and bool(op.asked.get("now")))


def unheard_grants(op: Operation) -> int:
    """Return how many grants or offers an acquire may have received without its client learning of them.

    That is one for each request key that it abandoned, and one for its last key unless the response
    rules it out.
    """
    if op.f != "acquire":
        return 0
    ruled_out = op.outcome is Outcome.OK or (
        op.outcome is Outcome.FAIL and op.status in (*NO_EFFECT, "HELD")
    )
    return max(0, int(op.told.get("keys", 1)) - ruled_out)


def shown_tokens(op: Operation) -> tuple[int, ...]:
    """Return the tokens that a response shows to hold `shown_name(op)`."""
    if op.outcome is Outcome.INFO:
        return ()
    if op.f == "get":
        tokens = op.told.get("holder_tokens") or [op.holder_token or op.told.get("token")]
    elif op.outcome is Outcome.OK or (op.f != "acquire" and op.status in ("ENDING", "HELD")):
        tokens = [op.token]
    else:
        tokens = [op.holder_token]
    return tuple(sorted(int(token) for token in tokens if token))


def shown_name(op: Operation) -> str:
    """Return the name that a response is about: for a refused acquire, the one in its way."""
    return str(op.told.get("resource", op.resource))


def gather(operations: Sequence[Operation]) -> dict[int, Evidence]:
    """Return the evidence for every token that was granted or shown, in the order of the tokens."""
    found: dict[int, Evidence] = defaultdict(Evidence)
    placed = list(filter(is_placed, operations))
    for op in placed:
        if op.f == "acquire" and op.outcome is Outcome.OK:
            found[op.token] = Evidence({c.resource: c for c in op.claims}, answered=True)
    weakest = _weakest_claims(c for op in operations if op.f == "acquire" for c in op.claims)
    for op in placed:
        name = shown_name(op)
        released = ends_at_once(op) and op.outcome is Outcome.OK
        for token in shown_tokens(op):
            grant = found[token]
            grant.held_until_ns = max(grant.held_until_ns, NEVER_NS if released else op.call_ns)
            if op.f != "acquire" or op.outcome is not Outcome.OK:
                grant.last_shown_ns = max(grant.last_shown_ns, op.return_ns)
            if not grant.answered:
                grant.claims[name] = weakest.get(name, Claim(name))
    for op in operations:
        if op.token in found:
            found[op.token].given_up_ns = min(found[op.token].given_up_ns, _given_up_ns(op))
    return dict(sorted(found.items()))


def _weakest_claims(claims: Iterable[Claim]) -> dict[str, Claim]:
    """Return, for each name, a claim that fits wherever one of `claims` does."""
    found: dict[str, Claim] = {}
    for claim in claims:
        name, weight, limit = found.get(claim.resource, claim)
        found[name] = Claim(name, min(weight, claim.weight), max(limit, claim.limit))
    return found


def _given_up_ns(op: Operation) -> int:
    """Return from when an attempt of `op` whose answer was lost may have ended its grant."""
    retried = op.status == "NOT_HELD" and op.told.get("attempts", 2) > 1
    if op.outcome is not Outcome.INFO and not retried:
        return NEVER_NS
    if op.f == "change_ttl":
        # The new TTL counts from the sending (L8), less the client's margin of 1% and 5 ms.
        ttl_ns = int(op.asked.get("ttl_ms") or 0) * 1_000_000
        return op.call_ns + max(0, ttl_ns - ttl_ns // 100 - 5_000_000)
    return op.call_ns if ends_at_once(op) else NEVER_NS
