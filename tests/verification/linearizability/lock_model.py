"""The sequential specification of locks, against which a history is checked.

A state is the holders with their deadlines, and the largest token so far. A grant has one token
and one lease for all its names (P3), and is made only if each of its claims fits (P1).

Leases expire without an operation, so a step may also remove the holders that are in its way, but
only those whose deadlines may have passed. No step allows a lease to end before its client's own
deadline (guarantees 3 and 10). A token that no acquire returned is granted as late as possible.
"""

import bisect
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from tests.verification.linearizability.evidence import (
    ends_at_once,
    gather,
    shown_name,
    shown_tokens,
)
from tests.verification.linearizability.history import Claim, Operation, Outcome

WAYS_MAX = 2_000
"""How many sets of expired leases one grant may have to choose from."""


class TooManyWays(Exception):
    """A grant has more than WAYS_MAX ways to make room, so the history cannot be decided."""


class Holder(NamedTuple):
    """A grant that has not ended."""

    token: int
    deadline_ns: int = 0
    """Until when its client may rely on it, or 0 if it was promised nothing."""


class LockState(NamedTuple):
    """A group of names between two operations."""

    holders: tuple[Holder, ...] = ()
    """Oldest first."""
    token_max: int = 0
    not_before_ns: int = 0
    """When a lease was assumed to have expired. Later operations must take effect after this."""


def fit_together(claims: Sequence[Claim]) -> bool:
    """Return whether claims on one name may all be held at once (P1)."""
    weight = sum(claim.weight for claim in claims)
    return all(weight <= claim.limit for claim in claims)


def may_act_later(op: Operation) -> bool:
    """Return whether an operation that leaves a state unchanged could allow more if it came later."""
    return op.f == "change_ttl" and op.outcome is Outcome.OK


class LockModel:
    """The steps that are possible in one history."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._grants = gather(operations)
        self._tokens = list(self._grants)

    def step(self, state: LockState, op: Operation) -> tuple[LockState, ...]:
        """Return the possible states after `op`, or none if it is impossible in `state`."""
        if op.return_ns < state.not_before_ns:
            return ()
        # If this operation began after that time, real-time order already implies the constraint.
        return tuple(
            s._replace(not_before_ns=0) if s.not_before_ns <= op.call_ns else s
            for s in self._step(state, op)
        )

    def _step(self, state: LockState, op: Operation) -> Iterable[LockState]:
        if op.f == "acquire" and op.outcome is Outcome.OK:
            return self._acquired(state, op)
        states = self._showing(state, op)
        if op.f == "acquire":
            # A refusal needs no holder in its way: there may be waiters.
            return states
        if op.f == "get":
            return [after for s in states for after in self._listed(s, op)]
        if op.outcome is Outcome.FAIL and op.status not in ("ENDING", "HELD"):
            return [after for s in states for after in self._not_held(s, op)]
        if op.outcome is Outcome.OK and ends_at_once(op):
            return [_without(s, {op.token}) for s in states]
        return [_renewed(s, op) for s in states]

    # grants

    def _acquired(self, state: LockState, op: Operation) -> Iterator[LockState]:
        if op.token > state.token_max:
            for before in self._caught_up(state, op, op.token - 1):
                yield from self._granted(before, op, Holder(op.token, op.deadline_ns))

    def _caught_up(self, state: LockState, op: Operation, token: int) -> set[LockState]:
        """Return the states after all grants up to `token`, or none if one needs its own acquire first."""
        states = {state}
        first = bisect.bisect(self._tokens, state.token_max)
        for position in range(first, bisect.bisect(self._tokens, token)):
            holder = Holder(self._tokens[position])
            if self._grants[holder.token].answered:
                return set()
            states = {after for s in states for after in self._granted(s, op, holder)}
        return states

    def _granted(self, state: LockState, op: Operation, new: Holder) -> Iterator[LockState]:
        """Yield the state after a grant, for each way to make room for it."""
        # Leases that are over and are never seen again would only multiply the states.
        over = {
            h.token
            for h in state.holders
            if max(self._expiry_ns(h), self._grants[h.token].last_shown_ns) < op.call_ns
        }
        claims = self._grants[new.token].claims.values()
        states = {_without(state, over)}
        while states:
            fewer: set[LockState] = set()
            for s in states:
                in_the_way = next(filter(None, (self._in_the_way(s, op, c) for c in claims)), [])
                if not in_the_way:
                    yield LockState((*s.holders, new), new.token, s.not_before_ns)
                fewer.update(after for h in in_the_way for after in self._expired(s, op, [h]))
            if len(fewer) > WAYS_MAX:
                raise TooManyWays
            states = fewer

    def _in_the_way(self, state: LockState, op: Operation, claim: Claim) -> list[Holder]:
        """Return holders of which one must go before `claim` can fit, or none if it fits."""
        held = {
            h: self._grants[h.token].claims[claim.resource]
            for h in self._holders(state, claim.resource)
        }
        if fit_together([claim, *held.values()]):
            return []
        for holder, other in held.items():
            if not fit_together([claim, other]):
                return [holder]
        # Of holders with equal claims that are never seen again, the first to expire stands for all.
        choices: dict[object, Holder] = {}
        for holder in sorted(held, key=self._expiry_ns):
            grant = self._grants[holder.token]
            seen_again = grant.last_shown_ns >= op.call_ns
            choices.setdefault(holder if seen_again else tuple(grant.claims.values()), holder)
        return list(choices.values())

    # expiry

    def _expiry_ns(self, holder: Holder) -> int:
        """Return the earliest time at which a grant can end without an answered release."""
        grant = self._grants[holder.token]
        return max(min(holder.deadline_ns, grant.given_up_ns), grant.held_until_ns)

    def _expired(self, state: LockState, op: Operation, gone: list[Holder]) -> list[LockState]:
        """Return the state in which `gone` ended before `op` returned, or none if one cannot have."""
        ended_ns = max([state.not_before_ns, *map(self._expiry_ns, gone)])
        if op.return_ns < ended_ns:
            return []
        return [_without(state, {h.token for h in gone})._replace(not_before_ns=ended_ns)]

    # what a response shows

    def _holders(self, state: LockState, name: str) -> list[Holder]:
        return [h for h in state.holders if name in self._grants[h.token].claims]

    def _showing(self, state: LockState, op: Operation) -> list[LockState]:
        """Return the states in which every token that the response shows holds its name."""
        shown = shown_tokens(op)
        return [
            s
            for s in self._caught_up(state, op, max(shown, default=0))
            if {h.token for h in self._holders(s, shown_name(op))}.issuperset(shown)
        ]

    def _listed(self, state: LockState, op: Operation) -> list[LockState]:
        """Return the state without the holders that a get would have shown."""
        shown = shown_tokens(op)
        gone = [h for h in self._holders(state, op.resource) if h.token not in shown]
        if shown and "holder_tokens" not in op.told:
            gone = [h for h in gone if h.token < shown[0]]
        return self._expired(state, op, gone)

    def _not_held(self, state: LockState, op: Operation) -> list[LockState]:
        """Return the state in which the token that `op` names does not hold its name."""
        token = op.asked.get("token")
        gone = [h for h in self._holders(state, op.resource) if h.token == token]
        return [] if token == op.holder_token else self._expired(state, op, gone)


def _without(state: LockState, tokens: set[int]) -> LockState:
    return state._replace(holders=tuple(h for h in state.holders if h.token not in tokens))


def _renewed(state: LockState, op: Operation) -> LockState:
    """Apply the deadline in a response. Only a change of the TTL can shorten a lease."""
    changed = op.f == "change_ttl" and op.outcome is Outcome.OK
    holders = (
        Holder(h.token, op.deadline_ns if changed else max(h.deadline_ns, op.deadline_ns))
        if h.token == op.token
        else h
        for h in state.holders
    )
    return state._replace(holders=tuple(holders))
