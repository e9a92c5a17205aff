"""Decides when a client asks its `access_key` function for a new token.

The function may be slow, so it is not called on the way to another node while the last token is
good: a failover must not wait for an identity provider.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable

from raftlock.client.access_keys import AccessKey, checked
from raftlock.client.clock import client_now_us
from raftlock.transport.threads import in_thread
from raftlock_wire.answers import Welcome
from raftlock_wire.messages import TOKEN_EXPIRES_IN

THREAD_NAME = "raftlock-token"
ASK_PAUSE_S = 0.5
"""The least time between calls while the function gives nothing that a node accepts."""
ASK_WAIT_S = 1.0
"""After this long, a connection is attempted with the previous token, while the call continues."""
ASK_TIMEOUT_S = 30.0


def lifetime_s(welcome: Welcome) -> float:
    """Return how long the node will accept the credential of a hello, by its own clock."""
    return float(welcome.limits.get(TOKEN_EXPIRES_IN, math.inf)) / 1_000


def _now_s() -> float:
    return client_now_us() / 1e6


class Credential:
    """The API key or token of one link."""

    def __init__(self, source: AccessKey) -> None:
        self._source = source if callable(source) else None
        self._key = None if callable(source) else source
        self._is_accepted = False
        self._good_until_s = -math.inf
        self._askable_s = -math.inf
        self._asking: asyncio.Task[None] | None = None
        self._latest: str | None = None
        """What the function last returned."""
        self.last_error = ""
        """Why the function has given no key, or ""."""

    @property
    def is_missing(self) -> bool:
        """Whether there is a function that has not yet returned any key."""
        return self._source is not None and self._key is None

    @property
    def can_be_refreshed(self) -> bool:
        """Whether the key expires, and there is a function to replace it."""
        return self._source is not None and self._good_until_s < math.inf

    @property
    def key(self) -> str | None:
        """The key that was last used."""
        return self._key

    def adopt(self, other: Credential) -> None:
        """Start with the key of another link, if a node has accepted it."""
        if other._is_accepted:
            self._key = self._latest = other._key
            self._is_accepted, self._good_until_s = True, other._good_until_s

    async def current(self) -> str | None:
        """Return the key for a new connection."""
        if self._source is not None and _now_s() >= self._good_until_s:
            if self._is_accepted or _now_s() >= self._askable_s:
                self._is_accepted = False
                await asyncio.wait({self._ask(self._source)}, timeout=ASK_WAIT_S)
            self._key = self._latest
        return self._key

    async def successor(self) -> str:
        """Wait for a different token, asking whenever half of the remaining lifetime has passed."""
        assert self._source is not None
        while True:
            await asyncio.sleep(max((self._good_until_s - _now_s()) / 2, ASK_PAUSE_S))
            await asyncio.wait({self._ask(self._source)})
            if self._latest is not None and self._latest != self._key:
                return self._latest

    def accepted(self, key: str | None, welcome: Welcome) -> None:
        """Record that a node has accepted a key."""
        self._key, self._is_accepted = key, True
        if self._source is not None:
            self._good_until_s = _now_s() + lifetime_s(welcome)

    def rejected(self) -> bool:
        """Record that a node has rejected the key. Return whether it may merely be out of date."""
        self._good_until_s = -math.inf
        return self._source is not None and self._is_accepted

    def close(self) -> None:
        """Abandon the call in progress."""
        if self._asking is not None:
            self._asking.cancel()

    def _ask(self, source: Callable[[], str | Awaitable[str]]) -> asyncio.Task[None]:
        if self._asking is None or self._asking.done():
            self._asking = asyncio.get_running_loop().create_task(self._call(source))
        return self._asking

    async def _call(self, source: Callable[[], str | Awaitable[str]]) -> None:
        self.last_error = self.last_error or "the access_key function has not returned yet"
        try:
            async with asyncio.timeout(ASK_TIMEOUT_S):
                result = await in_thread(source, THREAD_NAME)
                key = await result if isinstance(result, Awaitable) else result
            self._latest, self.last_error = checked(key, "its result"), ""
        except Exception as error:  # noqa: BLE001 - the caller's code must not end the renewals
            self.last_error = f"the access_key function failed: {type(error).__name__}: {error}"
        self._askable_s = _now_s() + ASK_PAUSE_S
