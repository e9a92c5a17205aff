"""The errors of the local client, which each gateway translates into its own protocol.

`Refused` is the cluster's final answer. `NotServed` means that there was no final answer.
"""

from typing import Any, ClassVar

from raftlock.gateways.local.model import Forcing, Holder
from raftlock_wire import answers, quotas
from raftlock_wire.status import Status

_NOT_HELD = "the token does not hold the lock; stop any work that relies on it"


class NotServed(Exception):
    """There was no final answer in time."""

    def __init__(self, *, unknown: bool, why: str, retry_after_ms: int = 0) -> None:
        super().__init__(why)
        self.unknown = unknown
        """Whether the request may still take effect. If not, it changed nothing."""
        self.why = why
        self.retry_after_ms = retry_after_ms


class Overloaded(NotServed):
    """The gateway's own node has no room for the request."""


class InvalidCredentials(NotServed):
    """The node refused the caller's API key or token, or the token expired during a wait."""


class KeySessionExpired(NotServed):
    """The session of an idempotency key has expired, and with it the record of the acquire's outcome."""


class WaitUnconfirmed(NotServed):
    """The wait of an acquire with an idempotency key is over, but the cluster has not said how it ended."""


class WatchClosed(Exception):
    """The node has ended a watch."""

    def __init__(self, cause: str, why: str) -> None:
        super().__init__(f"{cause}: {why}")
        self.cause = cause
        self.why = why


class Refused(Exception):
    """The cluster refused the request."""

    code: ClassVar[str]
    """A stable name for the kind of refusal."""

    def __init__(self, why: str) -> None:
        super().__init__(f"{self.code}: {why}")
        self.why = why


class Contended(Refused):
    """Another grant was in the way."""

    def __init__(self, why: str, holder: Holder | None = None, resource: str | None = None) -> None:
        super().__init__(why)
        self.resource = resource
        """The name that was in the way, if it is known."""
        self.holder = holder
        """None if it is unknown, or if the lock is between two holders."""


class Held(Contended):
    """The lock is held, and the acquire did not wait."""

    code = "held"


class WaitTimedOut(Contended):
    """The lock was not granted within the wait."""

    code = "timeout"


class GrantRefused(Refused):
    """A grant cannot be used any longer."""

    def __init__(self, why: str, forcing: Forcing | None = None) -> None:
        super().__init__(why if forcing is None else f"{why} ({forcing})")
        self.forcing = forcing
        """None unless it was force-released, and the cluster remembers by whom."""


class NotHeld(GrantRefused):
    """The token does not hold the lock."""

    code = "not-held"

    def __init__(self, why: str, current_token: int, forcing: Forcing | None = None) -> None:
        super().__init__(why, forcing)
        self.current_token = current_token
        """0 if the lock is free."""


class GrantLost(NotHeld):
    """An earlier attempt of this acquire succeeded, but its grant has since ended."""


class ForceReleased(GrantRefused):
    """The grant was force-released and lasts only until its lease expires."""

    code = "ending"


class SeveralHolders(Refused):
    """A force-release does not say which of several holders it means."""

    code = "several-holders"


class StaleSerial(Refused):
    """A change of metadata with this serial or a later one has already been made."""

    code = "stale-serial"

    def __init__(self, serial: int) -> None:
        super().__init__(f"the metadata was not changed, because it already has serial {serial}")
        self.serial = serial


class Cancelled(Refused):
    """The acquire was cancelled, or its session expired, before the lock was granted."""

    code = "cancelled"


class QuotaExceeded(Refused):
    """A limit of the cluster or of the caller's principal was reached."""

    code = "quota"

    def __init__(self, quota: str, limit: int, retry_after_ms: int = 0) -> None:
        super().__init__(quotas.explain(quota, limit) or f"{quota}: {limit}")
        self.quota = quota
        self.limit = limit
        self.retry_after_ms = retry_after_ms


class Unauthenticated(Refused):
    """The request requires a valid API key."""

    code = "unauthenticated"


class Forbidden(Refused):
    """The access rules do not allow the request."""

    code = "forbidden"


class KeyReused(Refused):
    """The idempotency key was already used for a different acquire."""

    code = "key-reused"


class AuditDisabled(Refused):
    """This node keeps no audit log."""

    code = "no-audit"


class InvalidRequest(Refused):
    """The cluster does not accept the request as it is."""

    code = "bad-request"

    def __init__(self, why: str, field: str | None = None) -> None:
        super().__init__(why)
        self.field = field


def refusal_of(answer: tuple[Any, ...]) -> Refused:
    """Return the error for an answer that refuses a request, or one attempt of it."""
    match status := Status(answers.Answer.from_array(answer).status):
        case Status.HELD:
            return _held(answer)
        case Status.NOT_HELD:
            why = "the lock that this request acquired has since been released or has expired"
            return GrantLost(why, answers.GrantOver.from_array(answer).token)
        case Status.ENDING:
            return ForceReleased("the lock was force-released, and is freed when its lease expires")
        case Status.TIMEOUT:
            return WaitTimedOut("the timeout passed before the lock became free")
        case Status.CANCELLED:
            return Cancelled("the acquire was cancelled before the lock was granted; try again")
        case Status.QUOTA_EXCEEDED:
            exceeded = answers.QuotaExceeded.from_array(answer)
            return QuotaExceeded(exceeded.quota, exceeded.limit)
        case Status.OVERLOADED if quotas.RATE in answer:
            limited = answers.RateLimited.from_array(answer)
            return QuotaExceeded(limited.reason, limited.limit, limited.retry_after_ms)
        case Status.UNAUTHENTICATED:
            return Unauthenticated(answers.Forbidden.from_array(answer).why)
        case Status.FORBIDDEN:
            return Forbidden(answers.Forbidden.from_array(answer).why)
        case Status.BAD_REQUEST:
            bad = answers.BadRequest.from_array(answer)
            if bad.field == "n":
                return KeyReused("the idempotency key was already used for a different acquire")
            return InvalidRequest(f"{bad.field}: {bad.problem}", bad.field)
        case _:
            return InvalidRequest(f"refused with {status.name}")


def _held(answer: tuple[Any, ...]) -> Held:
    held = answers.Held.from_array(answer)
    holder = Holder(held.owner, held.token, held.since_wall_us) if held.token else None
    if len(answer) < len(answers.ClaimHeld.__struct_fields__):
        if holder is None:
            return Held("the lock is being handed over to the next waiter")
        return Held(f"held by {held.owner!r}", holder)
    resource = answers.ClaimHeld.from_array(answer).resource
    if holder is None:
        return Held(f"others are already waiting for {resource!r}", None, resource)
    return Held(f"{resource!r} is held by {held.owner!r}", holder, resource)


def not_held(answer: tuple[Any, ...]) -> NotHeld:
    """Return the error for a NOT_HELD answer to a request that names a grant."""
    token = answers.NotHeld.from_array(answer).token
    return NotHeld(_NOT_HELD, token, Forcing.within(answer, answers.ForcedOut))


def renewal_refusal_of(item: tuple[Any, ...]) -> Refused:
    """Return the error for one refused lease in the answer to a renewal."""
    match status := Status(answers.LeaseAnswer.from_array(item).status):
        case Status.NOT_HELD:
            token = answers.LeaseNotHeld.from_array(item).token
            return NotHeld(_NOT_HELD, token, Forcing.within(item, answers.LeaseForcedOut))
        case Status.ENDING:
            return ForceReleased(
                "the lock was force-released and cannot be renewed; stop before its lease expires",
                Forcing.within(item, answers.LeaseEnding),
            )
        case Status.FORBIDDEN:
            return Forbidden(answers.LeaseForbidden.from_array(item).why)
        case _:
            return InvalidRequest(f"refused with {status.name}")
