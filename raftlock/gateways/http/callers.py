"""Determines who sends a request."""

import secrets
from collections.abc import Callable
from typing import cast

from raftlock.gateways.http.parsing import bodies
from raftlock.gateways.local.model import Caller
from raftlock.gateways.net.guard import Guard
from raftlock.gateways.net.http1 import Connection, Request
from raftlock.transport.hosts import Networks
from raftlock.transport.proxies import forwarded_for


class ApiConnection(Connection):
    """A connection to the HTTP port. It remembers its last caller, whose session can serve its next request."""

    def __init__(
        self,
        guard: Guard,
        *,
        serve: Callable[[Request], None],
        proxies: Networks,
        caller_left: Callable[[Caller], None],
    ) -> None:
        super().__init__(guard)
        self.serve = serve  # type: ignore[assignment, method-assign]
        self.proxies = proxies
        self._caller_left = caller_left
        self.caller: Caller | None = None

    def connection_lost(self, exc: Exception | None) -> None:
        """See Connection."""
        super().connection_lost(exc)
        self.remember(None)

    def remember(self, caller: Caller | None) -> None:
        """Replace the last caller, and let go of what is kept for it."""
        if self.caller is not None:
            self._caller_left(self.caller)
        self.caller = caller


def forwarded_address(request: Request) -> str:
    """Return the client's address if a trusted proxy states one in this request, and otherwise ""."""
    if (header := request.header(b"x-forwarded-for")) is None:
        return ""
    connection = cast("ApiConnection", request.connection)
    return forwarded_for(connection.guard.address, [header], connection.proxies)


def caller_of(request: Request) -> Caller:
    """Identify the caller, whose bearer token is its API key or JWT. A proxy may send many on one connection."""
    connection = cast("ApiConnection", request.connection)
    credentials = bodies.bearer(request.header(b"authorization"))
    forwarded = forwarded_address(request)
    address = forwarded or connection.guard.address
    # The certificate of a connection that forwards requests is the proxy's, not the caller's.
    name = "" if forwarded else connection.guard.certificate_name
    caller = connection.caller
    if not (
        caller is not None
        and (caller.address, caller.principal) == (address, name)
        # Behind a proxy, the time that this takes must not tell one caller about another's key.
        and secrets.compare_digest(caller.credentials or "", credentials or "")
    ):
        stays = request.is_open
        caller = Caller(address=address, principal=name, credentials=credentials, stays=stays)
        connection.remember(caller)
    request.caller = caller
    return caller
