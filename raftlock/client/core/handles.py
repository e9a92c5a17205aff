"""The client's record of a grant, with the deadline until which it can rely on it."""

from collections.abc import Callable
from enum import Enum, auto
from typing import Any

from msgspec import Struct, field

from raftlock.client.errors import Forcing, forcing_of
from raftlock_wire.answers import ForcedEvent, ForcedOut, LeaseEnding, LeaseForcedOut, Record
from raftlock_wire.limits import TTL_MS_MIN

type Claims = tuple[tuple[str, int, int], ...]
"""Each is (resource, weight, limit), as on the wire. A limit of 0 means none."""


def margin_us(ttl_us: int) -> int:
    """Return the safety margin to subtract from a TTL: 1% for clock drift, plus 5 ms."""
    return ttl_us // 100 + 5_000


class HandleState(Enum):
    """Whether a grant is still held, and if not, how it ended."""

    HELD = auto()
    RELEASED = auto()
    LOST = auto()


class Hold:
    """A minimum hold. Until it is over, no request may make the lease end before it does."""

    __slots__ = ("ttl_ms", "until_us")

    def __init__(self, until_us: int, ttl_ms: int) -> None:
        self.until_us = until_us
        self.ttl_ms = ttl_ms
        """The TTL that the lease has after the hold."""

    def covering_ms(self, now_us: int, ttl_ms: int = TTL_MS_MIN) -> int:
        """Return `ttl_ms`, or the rest of the hold if that is longer."""
        return max(ttl_ms, -((now_us - self.until_us) // 1_000))


class Handle(Struct, eq=False):
    """One grant of this client. Times are in microseconds on the client's clock."""

    resource: str
    """The first of its names."""
    token: int
    owner: str
    ttl_us: int
    """The shortest TTL that the lease may have, or 0 if the lock is tied to its session."""
    session: int
    rev: int
    own_deadline_us: int
    """The deadline of its own lease, or the session's deadline at the time it was frozen (L9)."""
    renews: bool = True
    """False for a lease that is left to expire."""
    state: HandleState = HandleState.HELD
    why_lost: str = ""
    release_owed: bool = False
    """The lock is lost locally, but the server may keep it until it is released or expires."""
    known_ttl_us: int = 0
    """The TTL that the server last reported."""
    changes: list[int] = field(default_factory=list)
    """The TTLs of changes in flight. Any of them may already be in force (L8)."""
    unconfirmed_ttl_us: int = 0
    """The shortest TTL among changes that timed out and may still take effect, or 0."""
    frozen: bool = False
    """The grant is ENDING, so its deadline can no longer be extended."""
    next_renew_us: int = 0
    renewing: bool = False
    """Whether a renewal is in flight."""
    on_lost: Callable[[Handle], None] | None = None
    claims: Claims = ()
    """By default, one exclusive claim on `resource`."""
    hold: Hold | None = None
    serial: int = 0
    """The number of the latest change of metadata that was sent."""
    forcing: Forcing | None = None
    channel: Any = None
    """The driver's note of which core the handle belongs to. No core reads it."""

    def __post_init__(self) -> None:
        self.known_ttl_us = self.ttl_us
        self.claims = self.claims or ((self.resource, 1, 1),)

    def learn_forcing(self, news: Record) -> None:
        """Record who forced the grant out, if this answer or event says."""
        if isinstance(news, ForcedOut | ForcedEvent | LeaseEnding | LeaseForcedOut):
            self.forcing = forcing_of(news.forcing)

    @property
    def stretched(self) -> bool:
        """Whether the TTL is set to cover a minimum hold, which a renewal would start again."""
        return self.hold is not None and self.known_ttl_us != self.hold.ttl_ms * 1_000

    def learn(self, rev: int, ttl_us: int) -> None:
        """Record the revision and TTL that the server reports."""
        if rev > self.rev:
            # A change is conditional on the revision it was sent with, so those that timed out can
            # no longer take effect.
            self.unconfirmed_ttl_us = 0
        if rev >= self.rev:
            self.rev, self.known_ttl_us = rev, ttl_us
        self.update_ttl()

    def update_ttl(self) -> None:
        """Set `ttl_us` to the shortest TTL that the lease may have."""
        unconfirmed = [self.unconfirmed_ttl_us] if self.unconfirmed_ttl_us else []
        self.ttl_us = min([self.known_ttl_us, *unconfirmed, *self.changes])

    @property
    def in_session(self) -> bool:
        """Whether the lock is tied to its session instead of having its own lease."""
        return self.ttl_us == 0
