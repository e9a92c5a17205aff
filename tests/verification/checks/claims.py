"""An independent record of holders and queues, and the rules of fit and order (P1 to P5).

Claims are taken from the acquires in the log, never from the table's own records.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from raftlock_wire.requests import Claim
from tests.verification.checks.invariants import Violation

type Key = tuple[int, int, int]
"""(session, slot, n)"""


class Asked(NamedTuple):
    """What an acquire asked for."""

    key: Key
    claims: dict[str, Claim]
    """By resource."""
    in_session: bool
    holding: tuple[int, ...] = ()
    """The tokens that it said it keeps while it waits."""


def fit(claims: Iterable[Claim]) -> bool:
    """Return whether claims on one resource may be held together (P1)."""
    claims = list(claims)
    weight = sum(claim.weight for claim in claims)
    return all(weight <= claim.limit for claim in claims if claim.limit)


class Holdings:
    """Who holds and who waits, at the newest command of the log."""

    def __init__(self) -> None:
        self.token = 0
        """The last one that was issued."""
        self.grants: dict[int, Asked] = {}
        """By token. Those of ended sessions stay until they are swept."""
        self.waiters: dict[Key, Asked] = {}
        """In log order. Those of ended sessions stay until they are swept."""
        self.ending: set[int] = set()
        """The tokens whose leases an administrator has left to run out."""
        self.ended_sessions: set[int] = set()

    # Reading

    def is_held(self, token: int) -> bool:
        """Return whether reads show a grant."""
        asked = self.grants.get(token)
        if asked is None:
            return False
        return not asked.in_session or asked.key[0] not in self.ended_sessions

    def is_waiting(self, key: Key) -> bool:
        """Return whether an acquire is queued and its session is alive."""
        return key in self.waiters and key[0] not in self.ended_sessions

    def holders(self, resource: str) -> list[int]:
        """Return the tokens of a resource's grants, oldest first."""
        return [token for token, asked in self.grants.items() if resource in asked.claims]

    def fits(self, claim: Claim, tokens: Iterable[int]) -> bool:
        """Return whether a claim fits beside those of these grants that hold its resource."""
        held = (self.grants[token].claims.get(claim.resource) for token in tokens)
        return fit([claim, *filter(None, held)])

    def ahead_of(self, asked: Asked) -> Iterator[Asked]:
        """Yield the earlier waiters for any of an acquire's names."""
        for other in self.waiters.values():
            if other.key == asked.key:
                return
            if not other.claims.keys().isdisjoint(asked.claims):
                yield other

    def servable(self) -> Iterator[Asked]:
        """Yield the waiters that are first in all their queues, and whose claims all fit."""
        taken: set[str] = set()
        for key, asked in self.waiters.items():
            if (
                taken.isdisjoint(asked.claims)
                and self.is_waiting(key)
                and all(self.fits(claim, self.grants) for claim in asked.claims.values())
            ):
                yield asked
            taken.update(asked.claims)

    # Changes

    def grant(self, token: int, asked: Asked) -> None:
        """Record a grant or an offer, and check its token, its turn and its fit."""
        if token <= self.token:
            raise Violation("tokens grow", f"token {token} comes after {self.token}")
        for other in self.ahead_of(asked):
            if self.is_waiting(other.key):
                raise Violation(
                    "first in first out", f"{asked} gets {token}, but {other} has waited longer"
                )
        for resource, claim in asked.claims.items():
            if not self.fits(claim, self.grants):
                holders = {held: self.grants[held] for held in self.holders(resource)}
                raise Violation("claims fit", f"{asked} gets {token} beside {holders}")
        self.token = token
        self.waiters.pop(asked.key, None)
        self.grants[token] = asked

    def let_run_out(self, token: int, *, detached: bool) -> None:
        """Record that a grant is ending. A `detached` one outlives its session."""
        self.ending.add(token)
        if detached:
            self.grants[token] = self.grants[token]._replace(in_session=False)

    def end(self, token: int) -> Asked:
        """Record the end of a grant, and return what it was."""
        if token not in self.grants:
            raise Violation("all or nothing", f"token {token} ends, but is not held")
        self.ending.discard(token)
        return self.grants.pop(token)

    def check_refusal(self, asked: Asked, holder_token: int) -> None:
        """Check that a waiter or a live holder is in the way of an acquire that was told HELD (P4)."""
        live = [token for token in self.grants if self.is_held(token)]
        if holder_token and holder_token not in live:
            raise Violation("queue served", f"{asked} is refused by {holder_token}, which is gone")
        fits = all(self.fits(claim, live) for claim in asked.claims.values())
        if fits and next(self.ahead_of(asked), None) is None:
            raise Violation("queue served", f"{asked} is refused, but nobody is in its way")
