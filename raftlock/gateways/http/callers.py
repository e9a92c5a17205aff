"""Determines who sends a request."""

from collections.abc import Awaitable, Callable
from typing import cast

from raftlock.gateways.backend import Backend
from raftlock.gateways.callers import Caller
from raftlock.gateways.http.parsing import bodies
from raftlock.gateways.net.guard import Guard
from raftlock.gateways.net.http1 import Connection, Request
from raftlock.transport.hosts import Networks
from raftlock.transport.proxies import forwarded_for


class ApiConnection(Connection):
    """A connection to the HTTP port. A proxy may send the requests of many callers on it."""

    def __init__(
        self, guard: Guard, *, serve: Callable[[Request], None], proxies: Networks, backend: Backend
    ) -> None:
        super().__init__(guard)
        self.serve = serve  # type: ignore[assignment, method-assign]
        self.proxies = proxies
        self.backend = backend
        # Closing a proxy's pooled connection could cut off a request that it has just sent, and must not repeat.
        self.may_idle = guard.address.rpartition(":")[0] in proxies


def forwarded_address(request: Request) -> str:
    """Return the client's address if a trusted proxy states one in this request, and otherwise ""."""
    if (header := request.header(b"x-forwarded-for")) is None:
        return ""
    connection = cast("ApiConnection", request.connection)
    return forwarded_for(connection.guard.address, [header], connection.proxies)


def caller_of(request: Request) -> Awaitable[Caller]:
    """Identify the caller, whose bearer token is its API key or JWT."""
    connection = cast("ApiConnection", request.connection)
    credential = bodies.bearer(request.header(b"authorization"))
    # The certificate of a connection that forwards requests is the proxy's, not the caller's.
    if forwarded := forwarded_address(request):
        return connection.backend.caller(forwarded, "", credential)
    guard = connection.guard
    return connection.backend.caller(guard.address, guard.certificate_name, credential)
