"""How many requests a gateway has in progress before it sheds some."""

from enum import Enum, auto

PROBE_RESERVE = 32
"""Connections that are kept for health probes."""


class Priority(Enum):
    """What a request is for. A busy gateway sheds requests in this order, and never sheds health probes."""

    WAIT = auto()
    """A blocking acquire or a watch, which may keep its connection for an hour or more."""
    ORDINARY = auto()
    HOLDER = auto()
    """Renews, checks or ends a grant. Refusing it would lose a lock, or keep waiters from getting one."""


def requests_max(connections_max: int) -> dict[Priority, int]:
    """Return the numbers of requests in progress at which those of each priority are refused."""
    return {
        Priority.WAIT: connections_max // 2,
        Priority.ORDINARY: connections_max * 3 // 4,
        # Without a quorum even these take seconds, and a liveness probe must still get through.
        Priority.HOLDER: connections_max - min(PROBE_RESERVE, connections_max // 8),
    }
