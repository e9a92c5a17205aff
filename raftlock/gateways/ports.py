"""The priorities by which a gateway sheds requests."""

from enum import Enum, auto


class Priority(Enum):
    """What a request is for. A busy node sheds requests in this order, and never sheds health probes."""

    WAIT = auto()
    """A blocking acquire or a watch, which may keep its connection for an hour or more."""
    ORDINARY = auto()
    HOLDER = auto()
    """Renews, checks or ends a grant. Refusing it would lose a lock, or keep waiters from getting one."""
