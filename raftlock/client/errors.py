"""What a client's caller may be told. Each refusal is a type with its fields; a lock that is merely held is none."""

from typing import Any

from raftlock_wire.status import Status


class RaftlockError(Exception):
    """Base of all errors of the client."""


class LockLost(RaftlockError):
    """The lock is over, or can no longer be known to be held. Stop what it protected."""

    def __init__(self, resource: str, token: int, why: str) -> None:
        super().__init__(resource, token, why)
        self.resource, self.token, self.why = resource, token, why

    def __str__(self) -> str:
        return f"lock {self.resource!r} (token {self.token}) is lost: {self.why}"


class NotAcquired(RaftlockError):
    """The lock was not acquired in time. `holder` says who has it, `why` what the cluster lacks, if that is known."""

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
    """The cluster refused a request; `status` and `details` say why."""

    def __init__(self, status: Status, details: tuple[Any, ...]) -> None:
        super().__init__(status, details)
        self.status, self.details = status, details

    def __str__(self) -> str:
        details = ", ".join(map(str, self.details))
        return f"{self.status.name}: {details}" if details else self.status.name


class BadRequest(Refused):
    """A field is not what is allowed: `field` and `problem` say which and why."""

    def __init__(self, status: Status, details: tuple[Any, ...]) -> None:
        super().__init__(status, details)
        self.field = str(details[0]) if details else ""
        self.problem = str(details[1]) if len(details) > 1 else ""


class Forbidden(Refused):
    """The principal may not do this."""


class Unauthenticated(Forbidden):
    """The nodes do not know the access key, or the request needs one and none was given."""


class QuotaExceeded(Refused):
    """A limit of the cluster is reached."""

    def __str__(self) -> str:
        if self.details[:1] == ("table_size",):
            return (
                f"{super().__str__()}: the cluster's lock table is full. Release locks, look for leaked ones "
                "with `raftlock list`, or raise the setting table_size_max"
            )
        return super().__str__()


class Overloaded(Refused):
    """The cluster takes no more for now; it was tried again until the time was up."""


class ChangeRefused(Refused):
    """The cluster is in no state for that change of its members: `cause` says why for programs, `why` for people."""

    def __init__(self, status: Status, details: tuple[Any, ...]) -> None:
        super().__init__(status, details)
        self.cause = str(details[0]) if details else ""
        self.why = str(details[1]) if len(details) > 1 else ""

    def __str__(self) -> str:
        """Return why."""
        return self.why or super().__str__()


class Unavailable(RaftlockError):
    """No node could take the request in time: nothing was done."""


class OutcomeUnknown(RaftlockError):
    """The time was up before the outcome was known. An acquire goes on being cancelled in the background."""


class ClientClosed(RaftlockError):
    """The client was closed, before or while it was asked. Its locks are released, or run out by themselves."""


class TooManyRequests(RaftlockError):
    """This client has as many requests under way as it may."""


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
    """Return the exception for a refusal."""
    return _TYPES.get(status, Refused)(status, details)
