"""Why an operation failed. Each API translates these into its own errors.

`Refused` is the cluster's final answer. `NotServed` means that there was no final answer.
"""

from typing import ClassVar, NamedTuple

from raftlock.client import errors as client_errors
from raftlock.client.core.results import AcquireResult
from raftlock.client.core.retry import Call
from raftlock.client.errors import RaftlockError
from raftlock_wire import answers, quotas
from raftlock_wire.answers import Answer, Forcing
from raftlock_wire.messages import Op
from raftlock_wire.reading import read_answer
from raftlock_wire.shards import explained
from raftlock_wire.status import Status

STOPPING = "this node is being stopped"
REPLACED = "its cluster was replaced"
UNCONFIRMED = "the cluster did not confirm the request in time"
_ENDING = "the lock was force-released, and is freed when its lease expires"
_NOT_HELD = "the token does not hold the lock; stop any work that relies on it"


class Holder(NamedTuple):
    """The grant that kept an acquire from succeeding."""

    owner: str
    token: int
    since_us: int


class NotServed(RaftlockError):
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


class WaitUnconfirmed(NotServed):
    """The wait of an acquire with an idempotency key is over, but the cluster has not said how it ended."""


class WatchClosed(Exception):
    """The node has ended a watch."""

    def __init__(self, cause: str, why: str) -> None:
        super().__init__(f"{cause}: {why}")
        self.cause = cause
        self.why = why


class Refused(RaftlockError):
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
        if forcing is not None:
            by = f"{forcing.principal!r} at " if forcing.principal else ""
            why += f" (force-released by {by}{forcing.address}: {forcing.reason!r})"
        super().__init__(why)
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


def expect[A: Answer](answer: Answer, kind: type[A]) -> A:
    """Return an answer of this type, and raise the error for any other."""
    if isinstance(answer, kind) and (kind is not Answer or answer.status == Status.OK):
        return answer
    raise refusal_of(answer)


def refusal_of(answer: Answer) -> Refused | NotServed:
    """Return the error for an answer that refuses a request, or one attempt of it."""
    match answer:
        case answers.QuotaExceeded():
            return QuotaExceeded(answer.quota, answer.limit)
        case answers.RateLimited():
            return QuotaExceeded(answer.reason, answer.limit, answer.retry_after_ms)
        case answers.Forbidden(status=Status.UNAUTHENTICATED):
            return Unauthenticated(answer.why)
        case answers.Forbidden():
            return Forbidden(answer.why)
        case answers.BadRequest(field="n"):
            return KeyReused("the idempotency key was already used for a different acquire")
        case answers.BadRequest(field="code"):
            return NotServed(unknown=False, why="a node has not been upgraded yet")
        case answers.BadRequest():
            return InvalidRequest(f"{answer.field}: {answer.problem}", answer.field)
        case answers.Refused(cause="no_audit"):
            return AuditDisabled(answer.why)
        case answers.Refused():
            return NotServed(unknown=False, why=answer.why)
        case Answer(status=Status.ENDING):
            return ForceReleased(_ENDING)
    return InvalidRequest(f"refused with {Status(answer.status).name}")


def failure_of(result: AcquireResult | RaftlockError, wait_ms: int) -> Refused | NotServed:
    """Return the error for an acquire that the client's core has ended without a lock."""
    if isinstance(result, Refused | NotServed):
        return result
    if isinstance(result, client_errors.Refused):
        return refusal_of(read_answer(0, (0, int(result.status), True, *result.details)))
    if isinstance(result, RaftlockError):
        return NotServed(unknown=True, why=str(result))
    match result.status:
        case Status.HELD:
            return _held(result)
        case Status.NOT_HELD:
            why = "the lock that this request acquired has since been released or has expired"
            return GrantLost(why, result.holder_token)
        case Status.ENDING:
            return ForceReleased(_ENDING)
        case Status.TIMEOUT:
            return WaitTimedOut(f"not granted within {wait_ms / 1_000:g} s")
        case Status.SESSION_EXPIRED:
            return Cancelled("the request's session expired before the lock was granted; try again")
    return Cancelled("the acquire was cancelled")


def _held(result: AcquireResult) -> Held:
    owner, name = result.holder, result.resource or None
    holder = Holder(owner, result.holder_token, result.held_since_wall_us)
    if name is None:
        if not holder.token:
            return Held("the lock is being handed over to the next waiter")
        return Held(f"held by {owner!r}", holder)
    if not holder.token:
        return Held(f"others are already waiting for {name!r}", None, name)
    return Held(f"{name!r} is held by {owner!r}", holder, name)


def not_served(call: Call) -> NotServed:
    """Return the error for a call that has timed out. It has no reason if nothing was sent."""
    if call.attempts > call.refused_attempts:
        return NotServed(unknown=True, why=UNCONFIRMED)
    return _not_taken(call.refusal)


def _not_taken(refusal: Answer | None) -> NotServed:
    if isinstance(refusal, answers.Overloaded):
        why = f"overloaded ({explained(refusal.reason)})"
        return NotServed(unknown=False, why=why, retry_after_ms=refusal.retry_after_ms)
    return NotServed(
        unknown=False, why=refusal.why if isinstance(refusal, answers.NoQuorum) else ""
    )


def early_failure(call: Call, answer: Answer, now_us: int) -> Refused | NotServed | None:
    """Return the error for a call that has had no effect, if this refusal makes it pointless to wait."""
    if not isinstance(answer, answers.Overloaded) or may_have_effect(call, answer):
        return None
    if isinstance(answer, answers.RateLimited):
        return refusal_of(answer)
    is_late = call.until_us is not None and now_us + answer.retry_after_ms * 1_000 >= call.until_us
    return _not_taken(answer) if is_late else None


def may_have_effect(call: Call, answer: Answer) -> bool:
    """Return whether a refusal concerns only the last attempt, while an earlier one may still take effect (R4)."""
    return not answer.final and call.attempts > call.refused_attempts + 1


class MaybeReleased(answers.NotHeld, kw_only=True):
    """A repeated RELEASE found its grant gone, which an attempt without an answer may have caused."""


class MaybeChanged(Answer, kw_only=True):
    """A repeated CHANGE_TTL found another rev or no lease, although an attempt without an answer may have succeeded."""


def outcome_of(call: Call, answer: Answer) -> Answer | NotServed:
    """Return what the last attempt's refusal says about the whole call."""
    if may_have_effect(call, answer):
        return NotServed(unknown=True, why=refusal_of(answer).why)
    is_repeated = call.attempts > call.refused_attempts + 1
    is_outdated = answer.status in (Status.HELD, Status.NOT_HELD, Status.ENDING)
    if is_repeated and is_outdated and call.code == Op.CHANGE_TTL:
        return MaybeChanged(id=answer.id, status=answer.status)
    if is_repeated and isinstance(answer, answers.NotHeld):
        if call.code == Op.FORCE_RELEASE:
            return NotServed(unknown=True, why="the lock has ended, perhaps by this request")
        if call.code == Op.RELEASE and not isinstance(answer, answers.ForcedOut):
            return MaybeReleased(id=answer.id, token=answer.token)
    return answer


def not_held(answer: answers.NotHeld) -> NotHeld:
    """Return the error for a NOT_HELD answer to a request that names a grant."""
    return NotHeld(_NOT_HELD, answer.token, getattr(answer, "forcing", None))


def renewal_refusal_of(item: answers.LeaseAnswer) -> Refused:
    """Return the error for one refused lease in the answer to a renewal."""
    forcing = getattr(item, "forcing", None)
    match item:
        case answers.LeaseNotHeld():
            return NotHeld(_NOT_HELD, item.token, forcing)
        case answers.LeaseForbidden():
            return Forbidden(item.why)
        case answers.LeaseState(status=Status.ENDING):
            why = "the lock was force-released and cannot be renewed; stop before its lease expires"
            return ForceReleased(why, forcing)
    return InvalidRequest(f"refused with {Status(item.status).name}")
