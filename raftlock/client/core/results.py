"""How an acquire ended, and the exceptions that callers get for it."""

from collections.abc import Iterable
from dataclasses import dataclass

from raftlock.client.core.handles import Handle
from raftlock.client.errors import Deadlock, NotAcquired, Unavailable
from raftlock_wire.cycles import Wait, in_words
from raftlock_wire.status import Status


@dataclass(frozen=True, slots=True, kw_only=True)
class AcquireResult:
    """Why `try_acquire` did not return a lock."""

    status: Status
    """The protocol status, usually `HELD`, `TIMEOUT` or `DEADLOCK`."""
    resource: str = ""
    """The name that was in the way, if known."""
    handle: Handle | None = None
    """Internal: the grant. It is None in every result that a caller sees."""
    holder: str = ""
    """The owner label of its oldest holder, if known."""
    holder_token: int = 0
    """That holder's token, or 0."""
    held_since_wall_us: int = 0
    """With `HELD`: when the lock was granted, in microseconds since the Unix epoch."""
    why: str = ""
    """With `TIMEOUT`: why the cluster did not accept the last attempt, if it did not. With
    `DEADLOCK`: the cycle in words."""
    overloaded: str = ""
    """With `TIMEOUT`: the cause of backpressure, such as `disk` or `restore`, if any."""
    retry_after: float = 0.0
    """With `overloaded`: the suggested delay before a retry, in seconds."""
    cycle: tuple[Wait, ...] = ()
    """With `DEADLOCK`: the steps of the cycle, as in `Deadlock`."""


def deadlocked(cycle: Iterable[Wait], advice: str = "") -> AcquireResult:
    """Return the result for a cycle whose first step is the caller's."""
    steps = tuple(cycle)
    return AcquireResult(
        status=Status.DEADLOCK,
        resource=steps[0].resource,
        holder=steps[0].other,
        holder_token=steps[0].token,
        why=in_words(steps) + advice,
        cycle=steps,
    )


def not_acquired(result: AcquireResult) -> NotAcquired:
    """Return the exception that a block raises for a result."""
    if result.status is Status.DEADLOCK:
        return Deadlock(result.resource, result.cycle, result.why)
    why = result.why
    if result.status is Status.HELD and not result.holder_token:
        why = "an earlier acquire is waiting for it"
    return NotAcquired(result.resource, result.status, result.holder, result.holder_token, why)


def check_taken(result: AcquireResult) -> None:
    """Raise unless the lock is known to be taken, which is what returning None means."""
    if result.status is Status.DEADLOCK:
        raise not_acquired(result)
    contended = result.status in (Status.HELD, Status.TIMEOUT)
    why = result.why or ("" if contended else result.status.name)
    if why and not result.holder_token:
        raise Unavailable(f"the cluster did not accept the acquire: {why}")
