"""Checks the acquires of gateways' callers against the log. Each has an owner of its own."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from raftlock.locks import Grant
from raftlock_wire import limits
from tests.verification.checks.invariants import Violation
from tests.verification.checks.model import ModelChecks
from tests.verification.model.records import Acquire
from tests.verification.sim.profiles import RATE_SPREAD
from tests.verification.sim.world.world import World


@dataclass(slots=True)
class _Asked:
    """One acquire without an idempotency key, or all requests of one key."""

    principal: str
    forgotten_us: int | None
    """The true time until which its key is certain to be remembered, if it has one."""
    addresses: set[str] = field(default_factory=set)
    serving: int = 0
    """How many of its requests are in progress at gateways."""
    token: int = 0
    closed_by: str = ""
    """The invariant that a grant would violate from now on."""


class CallerChecks:
    """What each caller has asked for, and what its gateway has decided."""

    def __init__(self, world: World, models: ModelChecks) -> None:
        self._world = world
        self._models = models
        self._asked: dict[str, _Asked] = {}

    def asks(self, owner: str, principal: str, *, is_keyed: bool) -> None:
        """Record an acquire, before its first request."""
        until_us = self._world.now_us + int(limits.KEYED_TTL_MS * 1_000 / (1 + RATE_SPREAD))
        self._asked[owner] = _Asked(principal, until_us if is_keyed else None)

    def sends(self, owner: str, address: str) -> None:
        """Record the address of a request."""
        self._asked[owner].addresses.add(address)

    @contextmanager
    def serving(self, owner: str) -> Iterator[None]:
        """Count a request as in progress at a gateway."""
        asked = self._asked[owner]
        if asked.serving:
            self._world.saw("a key is repeated while its first request is in progress")
        asked.serving += 1
        try:
            yield
        finally:
            asked.serving -= 1

    def granted(self, grant: Grant) -> None:
        """Check a grant that the newest entry has made or changed."""
        asked = self._asked.get(grant.owner)
        if asked is None or grant.token <= asked.token:
            return
        if grant.principal != asked.principal or grant.address not in asked.addresses:
            raise Violation("logged as asked", f"{grant} does not show its caller: {asked}")
        if self._is_forgotten(asked):
            if asked.token:
                self._world.saw("a key that was forgotten is granted again")
        elif asked.closed_by:
            raise Violation(asked.closed_by, f"{grant} is made after its acquire has ended")
        elif asked.token and (asked.forgotten_us or len(self._left(grant.owner)) > 1):
            raise Violation("same key same grant", f"{grant} follows token {asked.token}")
        asked.token = grant.token

    def holds_nothing(self, owner: str, invariant: str) -> None:
        """Check that an acquire has no grant and no waiter, and will get none."""
        asked = self._asked[owner]
        if not self._is_forgotten(asked) and (left := self._left(owner)):
            raise Violation(invariant, f"the gateway is done with {owner}, but {left} is left")
        asked.closed_by = invariant

    def token_of(self, owner: str) -> int:
        """Return the token of an acquire whose caller is not told it."""
        return self._asked[owner].token

    def still_has(self, token: int, metadata: dict[str, str]) -> None:
        """Check a grant that a Redis client relies on."""
        grants = self._models.model.state.grants.values()
        grant = next((one for one in grants if one.token == token), None)
        if grant is None or not metadata.items() <= (grant.metadata or {}).items():
            raise Violation("acknowledged leases last", f"{token} with {metadata} is now {grant}")

    def withdrawn(self, owner: str) -> None:
        """Check an abandoned acquire that its gateway has finished."""
        self.holds_nothing(owner, "abandoned acquires end")
        had_grant = self._asked[owner].token
        self._world.saw(f"an abandoned acquire is withdrawn {'after' if had_grant else 'before'} its grant")  # fmt: skip

    def cancelled(self, owner: str) -> None:
        """Check a keyed acquire whose cancel was confirmed."""
        self.holds_nothing(owner, "abandoned acquires end")
        if self._asked[owner].serving:
            self._world.saw("a key is cancelled while its request is in progress")

    def left_late(self, owner: str) -> None:
        """Record a hang-up that came after the outcome. A grant is then released, or expires."""
        if self._left(owner):
            self._world.saw("a hang-up comes between a grant and its response")

    def _is_forgotten(self, asked: _Asked) -> bool:
        return asked.forgotten_us is not None and self._world.now_us >= asked.forgotten_us

    def _left(self, owner: str) -> list[Acquire]:
        state = self._models.model.state
        waiters = [one for one in state.waiters if one.session in state.sessions]
        acquires = (*state.grants.values(), *waiters)
        return [one for one in acquires if one.owner == owner and not one.ending]
