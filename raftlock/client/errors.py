"""The exceptions that the client raises."""

from typing import Any

from raftlock_wire.status import Status


class RaftlockError(Exception):
    """The base class of the client's errors."""


class LockLost(RaftlockError):
    """The lock has ended, or can no longer be confirmed. Stop the work that it protects.

    It has `resource`, `token` and `why`.
    """

    def __init__(self, resource: str, token: int, why: str) -> None:
        super().__init__(resource, token, why)
        self.resource, self.token, self.why = resource, token, why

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
        self.resource, self.status, self.holder, self.token = resource, status, holder, token
        self.why = why

    def __str__(self) -> str:
        held = f": held by {self.holder!r} (token {self.token})" if self.token else ""
        reason = held or (self.why and f": {self.why}")
        return f"lock {self.resource!r} was not acquired ({self.status.name}){reason}"


class Refused(RaftlockError):
    """The cluster rejected the request. `status` and `details` give the reason."""

    def __init__(self, status: Status, details: tuple[Any, ...]) -> None:
        super().__init__(status, details)
        self.status, self.details = status, details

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
    """The API key is missing or unknown. It is raised as soon as every endpoint has been tried."""


class QuotaExceeded(Refused):
    """A limit of the cluster has been reached, such as the size of the lock table."""

    def __str__(self) -> str:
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
    return _TYPES.get(status, Refused)(status, details)
