"""The state and the bounds of a lease world."""

from dataclasses import dataclass
from typing import NamedTuple


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseBounds:
    """Limits on the events that would otherwise make the state space infinite."""

    step_us: int
    steps: int
    """The number of time steps."""
    elections: int = 0
    moves: int = 0
    """The number of connections that may break."""
    slow: int = 0
    """The number of time steps that may pass while a frame, a commit or a timer is still pending."""
    session_ttl_ms: int = 60_000
    entry_wall_us: int = 0
    """How far each entry advances the wall clock, which makes waits long without steps of time."""

    def words(self) -> str:
        """Return the bounds as text."""
        return (
            f"{self.steps} steps of {self.step_us // 1_000} ms, {self.elections} failovers, "
            f"{self.moves} broken connections, {self.slow} steps with delayed events"
        )


class Line(NamedTuple):
    """A client and its connection. `up` and `down` are the frames in flight, in order."""

    part: int
    node: int
    conn: int
    up: tuple[bytes, ...]
    down: tuple[bytes, ...]
    done: int
    """The number of completed steps of its script."""


class LeaseState(NamedTuple):
    """One state of the world."""

    now_us: int
    term: int
    leader: int
    """The position of the most recently elected node."""
    nodes: tuple[int, ...]
    agreed: tuple[tuple[int, int], ...]
    """Per node: the index and round that a majority has acknowledged in its term, even if it does not know yet.
    """
    stable: int
    """The highest index that a majority has accepted. Every later leader has it."""
    lines: tuple[Line, ...]
    late: tuple[tuple[int, int, tuple[bytes, ...]], ...]
    """The node, the connection and the frames still in flight, for each broken connection."""
    elections: int
    moves: int
    slow: int
    conns: int
    tokens: tuple[tuple[str, tuple[int, int]], ...]
    """By resource, the largest token that any client has held, and the largest exclusive one."""
