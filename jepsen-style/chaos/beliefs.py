"""Which clients counted on one name at the same moment, and whether their claims allow that."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from tests.verification.linearizability import Claim, Operation, Outcome
from tests.verification.linearizability.lock_model import fit_together


class Belief(NamedTuple):
    """One claim of a grant, and the last moment at which its client is known to have counted on it."""

    acquire: Operation
    claim: Claim
    until_ns: int


def grants(ops: Sequence[Operation]) -> list[Operation]:
    """Return the acquires that were granted, in the order of their tokens."""
    found = [op for op in ops if op.f == "acquire" and op.outcome is Outcome.OK]
    return sorted(found, key=lambda op: op.token)


def forced_tokens(ops: Sequence[Operation]) -> set[int]:
    """Return the tokens that an administrator may have ended at once, while their holders counted on them."""
    return {
        op.token
        for op in ops
        if op.f == "force_release" and op.asked.get("now")
        # NOT_HELD may answer the retry of an attempt that worked.
        if op.outcome is not Outcome.FAIL or op.status == "NOT_HELD"
    }


def beliefs(ops: Sequence[Operation]) -> Iterator[Belief]:
    """Yield each claim that was granted, in the order of the tokens.

    A holder's time begins when it was told, and ends with `held_until_ns` of its release. Renewals in
    between show here, although a history has none of them.
    """
    # A holder that was deprived at once may count on the lock until it hears of that.
    forced = forced_tokens(ops)
    ends = {
        (op.resource, op.token): int(op.asked.get("held_until_ns") or 0)
        for op in ops
        if op.f == "release" and op.token not in forced
    }
    for op in grants(ops):
        until_ns = max(ends.get((name, op.token), 0) for name in op.names)
        yield from (Belief(op, claim, until_ns) for claim in op.claims)


def overlaps(ops: Sequence[Operation]) -> Iterator[list[Belief]]:
    """Yield, for each claim granted beside others, the earlier holders and then the new one."""
    earlier: dict[str, list[Belief]] = defaultdict(list)
    for new in beliefs(ops):
        held = earlier[new.claim.resource]
        # Later tokens were granted after this acquire was sent, so what ended before that is past.
        held[:] = [old for old in held if old.until_ns > new.acquire.call_ns]
        if others := [old for old in held if old.until_ns > new.acquire.return_ns]:
            yield [*others, new]
        held.append(new)


def no_two_believe(ops: Sequence[Operation]) -> list[str]:
    """Return each group of holders that counted on one name at once, although their claims do not fit."""
    problems = []
    for group in overlaps(ops):
        if not fit_together([belief.claim for belief in group]):
            *others, new = group
            overlap_ms = (min(old.until_ns for old in others) - new.acquire.return_ns) / 1e6
            who = "both" if len(others) == 1 else "all"
            holders = "; ".join(str(belief.acquire) for belief in group)
            problems.append(f"for {overlap_ms:.1f} ms {who} of these held it: {holders}")
    return problems
