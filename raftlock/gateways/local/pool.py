"""Opens in-process connections, and keeps each caller's for its next request.

The node takes a connection's principal, rights and audit address from its hello. A connection therefore serves only the
`Caller` that it was opened for, and one operation at a time. At most one is kept for a caller, until that caller leaves.
"""

from collections.abc import Callable

from raftlock.gateways.local.connection import LocalConnection
from raftlock.gateways.local.model import Caller


class ConnectionPool:
    """The idle connections of a gateway's callers."""

    def __init__(
        self,
        connect: Callable[[Caller], LocalConnection],
        *,
        name: str,
        count_idle: Callable[[int], None],
        limits_sessions: Callable[[], bool],
    ) -> None:
        """`name` is sent in each hello. `count_idle` is told each change in the number of idle connections."""
        self._connect = connect
        self._name = name
        self._count_idle = count_idle
        self._limits_sessions = limits_sessions
        self._idle: dict[Caller, LocalConnection] = {}

    def __len__(self) -> int:
        return len(self._idle)

    def open(self, caller: Caller) -> LocalConnection:
        """Return a new connection, or raise `NotServed`."""
        connection = self._connect(caller)
        connection.open(self._name)
        caller.conn = connection.tag
        return connection

    def take(self, caller: Caller) -> LocalConnection:
        """Return the caller's idle connection, or a new one."""
        connection = self._idle.pop(caller, None)
        if connection is not None:
            self._count_idle(-1)
            # The node closes a connection whose API key is revoked.
            if connection.reusable:
                caller.conn = connection.tag
                return connection
            connection.finish()
        return self.open(caller)

    def give_back(self, caller: Caller, connection: LocalConnection) -> None:
        """Keep a connection for the caller's next request, or close it."""
        if caller.stays and connection.reusable and caller not in self._idle:
            connection.forget_events()
            connection.is_underway = False
            self._idle[caller] = connection
            self._count_idle(1)
        else:
            self.discard(connection)

    def discard(self, connection: LocalConnection) -> None:
        """Close a connection whose session no request will use again."""
        # It would expire by itself, which is cheaper, but count against a quota until then.
        if self._limits_sessions():
            connection.close_session()
        connection.finish()

    def caller_left(self, caller: Caller) -> None:
        """Close the caller's idle connection, and keep none for it from now on."""
        caller.stays = False
        connection = self._idle.pop(caller, None)
        if connection is not None:
            self._count_idle(-1)
            self.discard(connection)
