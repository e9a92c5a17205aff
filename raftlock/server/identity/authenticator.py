"""Authenticates a gateway's callers by the rules that a node applies to a hello."""

import asyncio
import math
import time
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, NamedTuple

from raftlock.gateways.callers import Caller, InvalidCredentials, VerificationUnavailable
from raftlock.replica.access.principals import UNKNOWN_KEY, digest_of
from raftlock.server.identity.key_ring import Key
from raftlock.server.identity.tokens import ON_A_NODE, Budget, Samples, Tokens, Undecided, Verdict
from raftlock.server.identity.verifier import NOT_REFRESHED, REVOKED, Refusal, Verified
from raftlock_wire.ids import is_jwt
from raftlock_wire.limits import AUTH_SIZE_MAX

if TYPE_CHECKING:
    from raftlock.replica.access.authorization import Access, Rights

_UNKNOWN_KEY = Refusal("access_key", UNKNOWN_KEY)


class _ApiKey(NamedTuple):
    """A line of `[keys]`. Giving the key to another name revokes it too."""

    digest: str
    owner: str


class AccessAuthenticator:
    """The `Authenticator` of a gateway's worker. Create it inside the event loop."""

    def __init__(
        self, budget: Budget = ON_A_NODE, *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._tokens = Tokens(budget, clock=clock, review=self._end_revoked)
        self._access: Access | None = None
        self._blocks: dict[Hashable, set[asyncio.Timeout]] = {}
        """The open `while_valid` blocks by `Caller.key`, so that a review visits keys and not callers."""

    def allow(self, access: Access) -> None:
        """Apply an access file, and end the blocks of callers whose key or issuer it no longer has."""
        self._access = access
        self._tokens.trust(access.issuers)

    def stop(self) -> None:
        """Cancel the timers and forget the issuers. Call it once no more requests are accepted."""
        while self._tokens.pending:
            self._tokens.give_up(next(iter(self._tokens.pending)))
        self._tokens.stop()

    def samples(self) -> Samples:
        """Return the metrics of JWTs and JWKS, by name and labels."""
        return self._tokens.samples()

    @property
    def has_rules(self) -> bool:
        """Return whether there is an access file."""
        return self._access is not None

    def rights(self, caller: Caller) -> Rights | None:
        """Return what the access file allows the caller, or None if there is no file."""
        return None if self._access is None else self._access.rights(caller.principal)

    def identify(self, address: str, certificate: str, credential: str | None) -> Caller | None:
        """Return the caller, or None if its JWT needs `verify` first. Raise InvalidCredentials."""
        if credential is None or self._access is None:
            return Caller(certificate, address, certificate, credential)
        try:
            digest = digest_of(credential)
        except UnicodeEncodeError:
            raise InvalidCredentials(*_UNKNOWN_KEY) from None
        if (owner := self._access.owner_of(digest)) is not None:
            return Caller(owner, address, certificate, credential, _ApiKey(digest, owner))
        if (verdict := self._tokens.cached(digest)) is not None:
            return _bearer(verdict, address, certificate, credential)
        if is_jwt(credential) and len(credential) <= AUTH_SIZE_MAX:
            return None
        raise InvalidCredentials(_UNKNOWN_KEY.reason, self._access.why_refused(digest))

    async def verify(self, address: str, certificate: str, credential: str | None) -> Caller:
        """Return the caller, after verifying its JWT if that is new. Raise AuthenticationError."""
        if (caller := self.identify(address, certificate, credential)) is not None:
            return caller
        assert credential is not None
        verdict: asyncio.Future[Verdict] = asyncio.get_running_loop().create_future()

        def decided(outcome: Verdict) -> None:
            # A cancelled task withdraws its token only when it next runs.
            if not verdict.cancelled():
                verdict.set_result(outcome)

        pending = self._tokens.submit(credential, address, decided)
        try:
            return _bearer(await verdict, address, certificate, credential)
        finally:
            self._tokens.withdraw(pending)

    @asynccontextmanager
    async def while_valid(self, caller: Caller, *, margin_s: float = 0.0) -> AsyncIterator[None]:
        """Cancel the block and raise InvalidCredentials when the credential expires or is revoked."""
        key, left_s = caller.key, caller.expires_s - margin_s - time.time()
        if left_s > 0 and self._revocation(key) is None:
            timeout = asyncio.timeout(None if left_s == math.inf else left_s)
            blocks = self._blocks.setdefault(key, set())
            blocks.add(timeout)
            try:
                async with timeout:
                    yield
                return
            except TimeoutError:
                if not timeout.expired():
                    raise
            finally:
                blocks.remove(timeout)
                if not blocks:
                    del self._blocks[key]
        raise InvalidCredentials(*(self._revocation(key) or NOT_REFRESHED))

    def _revocation(self, key: Hashable) -> Refusal | None:
        if isinstance(key, Key) and not key.trusted:
            return REVOKED
        if isinstance(key, _ApiKey):
            assert self._access is not None
            if self._access.owner_of(key.digest) != key.owner:
                return Refusal(_UNKNOWN_KEY.reason, self._access.why_refused(key.digest))
        return None

    def _end_revoked(self) -> None:
        for key, blocks in self._blocks.items():
            if self._revocation(key) is not None:
                for timeout in blocks:
                    if not timeout.expired():
                        timeout.reschedule(-math.inf)


def _bearer(verdict: Verdict, address: str, certificate: str, token: str) -> Caller:
    if isinstance(verdict, Verified):
        return Caller(
            verdict.principal, address, certificate, token, verdict.key, verdict.expires_s
        )
    if isinstance(verdict, Undecided):
        raise VerificationUnavailable(*verdict)
    raise InvalidCredentials(*verdict)
