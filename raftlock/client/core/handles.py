"""The client's record of a grant, with the deadline until which it can rely on it."""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, auto


def margin_us(ttl_us: int) -> int:
    """Return the safety margin to subtract from a TTL: 1% for clock drift, plus 5 ms."""
    return ttl_us // 100 + 5_000


class HandleState(Enum):
    """Whether a grant is still held, and if not, how it ended."""

    HELD = auto()
    RELEASED = auto()
    LOST = auto()


@dataclass(slots=True, eq=False)
class Handle:
    """One grant of this client. Times are in microseconds on the client's clock."""

    resource: str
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

    def __post_init__(self) -> None:
        self.known_ttl_us = self.ttl_us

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
