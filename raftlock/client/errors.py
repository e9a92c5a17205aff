"""The exceptions that the client raises.

Task queues rebuild an exception from its `args` after a trip through JSON, which turns enums into
numbers and tuples into lists. So the constructors convert their arguments back.
"""

from typing import Any, NamedTuple

from msgspec.structs import astuple

from raftlock_wire import answers, quotas
from raftlock_wire.cycles import Wait
from raftlock_wire.reading import details_of
from raftlock_wire.status import Status


class Forcing(NamedTuple):
    """Who force-released a grant, and why. `str()` gives it in words."""

    token: int
    """The grant's token."""
    owner: str
    """The label of the holder that was forced out."""
    principal: str
    """The authenticated name of whoever forced it out, or an empty string."""
    address: str
    """Their network address."""
    reason: str
    """The reason that they gave."""
    time: float
    """When, in seconds since the Unix epoch. For display only."""

    def __str__(self) -> str:
        who = f"{self.principal!r} at {self.address}" if self.principal else self.address
        return f"force-released by {who}: {self.reason!r}"


def forcing_of(forcing: answers.Forcing) -> Forcing:
    """Convert the protocol's forcing."""
    *same, wall_us = astuple(forcing)
    return Forcing._make((*same, wall_us / 1e6))


class RaftlockError(Exception):
    """The base class of the client's errors."""


class LockLost(RaftlockError):
    """The lock has ended, or can no longer be confirmed. Stop the work that it protects.

    It has `resource`, `token` and `why`. After a force-release, `forcing` says by whom and why.
    """

    def __init__(self, resource: str, token: int, why: str, forcing: Forcing | None = None) -> None:
        super().__init__(resource, token, why, forcing)
        self.resource, self.token, self.why = resource, token, why
        self.forcing = forcing and Forcing(*forcing)

    def __str__(self) -> str:
        return f"lock {self.resource!r} (token {self.token}) was lost: {self.why}"


class NotAcquired(RaftlockError):
    """The lock on `resource` was not acquired in time.

    `holder` and `token` identify the current holder, if known. `status` is the protocol status, and
    `why` is set if the cluster could not accept the request.
    """

    def __init__(
        self, resource: str, status: Status, holder: str, token: int, why: str = ""
    ) -> None:
        super().__init__(resource, status, holder, token, why)
        self.resource, self.holder, self.token, self.why = resource, holder, token, why
        self.status = Status(status)

    def __str__(self) -> str:
        held = f": held by {self.holder!r} (token {self.token})" if self.token else ""
        reason = held or (self.why and f": {self.why}")
        return f"lock {self.resource!r} was not acquired ({self.status.name}){reason}"


class Deadlock(NotAcquired):
    """The lock on `resource` can never be granted while the caller keeps the locks that it holds.

    `why` has the cycle in words. Each step of `cycle` has `resource`, `owner` (who waits), `other`
    (for whom) and `token` (the other's grant, or 0 if the other is ahead in the queue). Leave the
    enclosing blocks before trying again.
    """

    def __init__(self, resource: str, cycle: tuple[Wait, ...], why: str) -> None:
        self.cycle = tuple(Wait(*step) for step in cycle)
        first = self.cycle[0]
        super().__init__(resource, Status.DEADLOCK, first.other, first.token, why)
        self.args = (resource, cycle, why)

    def __str__(self) -> str:
        return f"lock {self.resource!r} was not acquired because of a deadlock: {self.why}"


class Refused(RaftlockError):
    """The cluster rejected the request. `status` and `details` give the reason."""

    def __init__(self, status: Status, details: tuple[Any, ...]) -> None:
        super().__init__(status, details)
        self.status, self.details = Status(status), tuple(details)

    def __str__(self) -> str:
        details = ", ".join(map(str, self.details))
        return f"{self.status.name}: {details}" if details else self.status.name


class BadRequest(Refused):
    """The cluster found the request invalid. `field` and `problem` say where and why."""

    def __init__(self, status: Status, details: tuple[Any, ...]) -> None:
        super().__init__(status, details)
        self.field = str(details[0]) if details else ""
        self.problem = str(details[1]) if len(details) > 1 else ""


class Forbidden(Refused):
    """The caller is not allowed to make this request."""


class Unauthenticated(Forbidden):
    """The API key or JWT is missing or was refused. It is raised as soon as every endpoint has been tried."""


class QuotaExceeded(Refused):
    """A limit of the cluster or of this principal has been reached. `quota` names it, and `limit` is its value."""

    def __init__(self, status: Status, details: tuple[Any, ...]) -> None:
        super().__init__(status, details)
        self.quota = str(details[0]) if details else ""
        self.limit = int(details[1]) if len(details) > 1 else 0

    def __str__(self) -> str:
        if why := quotas.explain(self.quota, self.limit):
            return f"{self.status.name}: {why}"
        if self.quota == quotas.JOBS:
            return (
                f"{self.status.name}: this principal has used up its share of the {self.limit} jobs whose "
                "periods the cluster remembers. A job is forgotten two periods after its last run"
            )
        if self.details[:1] == ("table_size",):
            return (
                f"{super().__str__()}: the cluster's lock table is full. Release locks, look for leaked ones "
                "with `raftlock list`, or raise the setting table_size_max"
            )
        return super().__str__()


class Overloaded(Refused):
    """The cluster is applying backpressure. Retry later."""


class ChangeRefused(Refused):
    """The cluster cannot make this change now. `cause` is a code, and `why` is a message."""

    def __init__(self, status: Status, details: tuple[Any, ...]) -> None:
        super().__init__(status, details)
        self.cause = str(details[0]) if details else ""
        self.why = str(details[1]) if len(details) > 1 else ""

    def __str__(self) -> str:
        return self.why or super().__str__()


class Unavailable(RaftlockError):
    """No node accepted the request in time. It had no effect, and is safe to retry."""


class OutcomeUnknown(RaftlockError):
    """The request timed out, and may or may not have taken effect.

    In the background, the client keeps cancelling an acquire or retrying the release of its lock.
    """


class ClientClosed(RaftlockError):
    """The client was closed before or during the call."""


class TooManyRequests(RaftlockError):
    """This client already has 4,096 acquires or 16,384 requests pending."""


_TYPES = {
    Status.BAD_REQUEST: BadRequest,
    Status.TOO_LARGE: BadRequest,
    Status.FORBIDDEN: Forbidden,
    Status.UNAUTHENTICATED: Unauthenticated,
    Status.QUOTA_EXCEEDED: QuotaExceeded,
    Status.OVERLOADED: Overloaded,
    Status.REFUSED: ChangeRefused,
}


def refusal(status: Status, details: tuple[Any, ...]) -> Refused:
    """Return the exception for a refusal's status."""
    if status is Status.OVERLOADED and details[1:2] == (quotas.RATE,):
        return QuotaExceeded(Status.QUOTA_EXCEEDED, details[1:3])
    return _TYPES.get(status, Refused)(status, details)


def refusal_of(answer: answers.Answer) -> Refused:
    """Return the exception for an answer that refuses its request."""
    return refusal(Status(answer.status), details_of(answer))
