"""Who sent a request to a gateway, and the interface through which the gateway finds out."""

import math
from collections.abc import Hashable
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Protocol

import msgspec

if TYPE_CHECKING:
    from raftlock.replica.access.authorization import Rights


class Caller(msgspec.Struct, frozen=True):
    """An authenticated client. It holds a secret, so keep it no longer than its request or stream."""

    principal: str
    """The name of its API key, JWT or certificate, or "" if it is anonymous."""
    address: str
    """HOST:PORT."""
    certificate: str = ""
    """The name in its certificate, or ""."""
    credential: str | None = None
    """The API key or JWT that it sent."""
    key: Hashable = None
    """What the authenticator trusted, and may revoke. None if the credential played no part."""
    expires_s: float = math.inf
    """When its JWT expires, as Unix time."""

    def __repr__(self) -> str:
        return f"Caller({self.principal!r}, {self.address!r})"


class AuthenticationError(Exception):
    """A credential was not accepted. Neither field quotes any part of it."""

    def __init__(self, reason: str, why: str) -> None:
        super().__init__(why)
        self.reason = reason
        """A label of `raftlock_client_connections_refused_total`."""
        self.why = why


class InvalidCredentials(AuthenticationError):
    """The API key is unknown, or the JWT is invalid. HTTP answers 401."""


class VerificationUnavailable(AuthenticationError):
    """The JWT may be valid, but too many are waiting or its JWKS is not loaded. HTTP answers 503."""


class Authenticator(Protocol):
    """Maps certificates, API keys and JWTs to principals, by the same rules as a node."""

    @property
    def has_rules(self) -> bool:
        """Return whether there is an access file. Without one, API keys and JWTs are ignored."""

    def identify(self, address: str, certificate: str, credential: str | None) -> Caller | None:
        """Return the caller, or None if its JWT needs `verify` first. Raise InvalidCredentials."""

    async def verify(self, address: str, certificate: str, credential: str | None) -> Caller:
        """Return the caller, after verifying its JWT if that is new. Raise AuthenticationError."""

    def while_valid(
        self, caller: Caller, *, margin_s: float = 0.0
    ) -> AbstractAsyncContextManager[None]:
        """Cancel the block and raise InvalidCredentials when the credential expires or is revoked.

        As with `asyncio.timeout`, the code inside sees a CancelledError. With `margin_s`, the block ends
        that long before the expiry. It is not entered if it would end at once.
        """

    def rights(self, caller: Caller) -> Rights | None:
        """Return what the access file allows the caller, or None if there is no file."""
