"""Checks what etcd's clients rely on: their leases, one holder for each lock, and growing revisions."""

from dataclasses import dataclass

from tests.verification.checks.invariants import Violation
from tests.verification.checks.leases import ROUNDING_US
from tests.verification.checks.model import ModelChecks
from tests.verification.sim.profiles import RATE_SPREAD
from tests.verification.sim.world.world import World


@dataclass(slots=True, eq=False)
class Reliance:
    """A client's belief in a lease."""

    client: str
    ttl_ms: int
    until_us: int = 0
    """In true time."""
    held: tuple[bytes, int] | None = None
    """The key with which it holds a lock, and that key's create_revision."""


class KeyChecks:
    """The leases and the locks that the clients of gateways believe they have."""

    def __init__(self, world: World, models: ModelChecks) -> None:
        self._world = world
        self._models = models
        self._reliances: dict[int, Reliance] = {}
        self._holders: dict[bytes, Reliance] = {}
        self._tokens: dict[bytes, int] = {}
        """By lock: the revision with which it was last held."""

    def relies(self, lease: int, reliance: Reliance, sent_us: int) -> None:
        """Record that a grant or a keep-alive, sent at this time, was acknowledged."""
        lasts_us = int(reliance.ttl_ms * 1_000 / (1 + RATE_SPREAD)) - ROUNDING_US
        reliance.until_us = sent_us + lasts_us
        self._reliances[lease] = reliance
        self.check_leases()

    def check_leases(self) -> None:
        """Check that the newest state has every lease, and every lock's key, that a client still relies on."""
        for lease, reliance in list(self._reliances.items()):
            left_us = reliance.until_us - self._world.now_us
            if left_us <= 0:
                del self._reliances[lease]
            elif lease not in self._models.model.state.keys.leases:
                text = f"key lease {lease} is over, but {reliance.client} has {left_us} us left"
                raise Violation("never early", text)
            elif reliance.held:
                self._check_key(reliance, *reliance.held)

    def _check_key(self, reliance: Reliance, key: bytes, token: int) -> None:
        if not token or self.created(key) != token:
            text = f"{key!r} was deleted, but {reliance.client} holds its lock"
            raise Violation("never early", text)

    def created(self, key: bytes) -> int:
        """Return a key's create_revision in the newest state, or 0."""
        pair = self._models.model.state.keys.pairs.get(key)
        return pair.create if pair else 0

    def holds(self, name: bytes, token: int, reliance: Reliance, key: bytes = b"") -> None:
        """Check a lock that a recipe has acquired, with the revision that created its key."""
        if reliance.until_us <= self._world.now_us:
            return
        if key:
            reliance.held = key, token
            self._check_key(reliance, key, token)
        other = self._holders.get(name)
        if other is not None and other.until_us > self._world.now_us:
            raise Violation("one holder", f"{other.client} and {reliance.client} hold {name!r}")
        if token <= (last := self._tokens.get(name, 0)):
            raise Violation("revisions grow", f"{name!r} is held with {token} after {last}")
        self._holders[name], self._tokens[name] = reliance, token

    def releases(self, name: bytes, reliance: Reliance) -> None:
        """Record that a client no longer relies on a lock."""
        reliance.held = None
        if self._holders.get(name) is reliance:
            del self._holders[name]
