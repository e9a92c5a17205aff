"""The statuses of an answer, with their numbers in the protocol."""

from enum import IntEnum


class Status(IntEnum):
    """How an operation ended, or that it has not ended yet."""

    OK = 0
    OFFERED = 1
    """A waiting acquire came to its turn: renew the token within min(ttl, 2 s) to hold it (L10)."""
    QUEUED = 2
    """The acquire waits; an event, or the same key sent again, tells how it ends."""
    HELD = 3
    """Another grant is in the way; for change_ttl: the lease has another rev."""
    NOT_HELD = 4
    """The token is not the current grant of the resource."""
    ENDING = 5
    """An administrator lets this lease run out: it cannot be renewed."""
    SESSION_EXPIRED = 6
    TIMEOUT = 7
    CANCELLED = 8
    NO_QUORUM = 9
    """This attempt was not appended: no leader is known, or it cannot reach a majority."""
    UNKNOWN = 10
    """This attempt may or may not take effect: ask again."""
    OVERLOADED = 11
    QUOTA_EXCEEDED = 12
    UNAUTHENTICATED = 13
    FORBIDDEN = 14
    BAD_REQUEST = 15
    TOO_LARGE = 16
    UNSUPPORTED_VERSION = 17
    REFUSED = 18
    """The cluster's current state does not allow it; the answer says why."""
    DEADLOCK = 19
    """The wait closed a cycle of waits, which the answer lists (P6)."""

    @classmethod
    def _missing_(cls, value: object) -> Status | None:
        """Return a newer server's status as one that is not `known`."""
        if not isinstance(value, int):
            return None
        later = int.__new__(cls, value)
        later._name_, later._value_ = f"STATUS_{value}", value
        return later

    @property
    def known(self) -> bool:
        """Return whether this version defines it. Otherwise only `final` tells what to do."""
        return self._name_ in type(self).__members__
