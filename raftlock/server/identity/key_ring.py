"""The keys of one issuer, kept up to date in the background."""

import asyncio
import logging
import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from raftlock.replica.access.principals import Issuer
from raftlock.server.identity.jwks import JwksError, Keys, load_keys
from raftlock.telemetry import logs
from raftlock.transport.threads import in_thread

if TYPE_CHECKING:
    from jwt import PyJWK

log = logging.getLogger("raftlock.node")

URL_EVERY_S, FILE_EVERY_S = 300.0, 10.0
URL_PAUSE_S, FILE_PAUSE_S = 5.0, 0.5
"""The least time between loads that unknown key IDs and bad signatures ask for. Anybody can send those."""
RETRY_S = 5.0
KEY_IDS_MAX = 1_024
"""Unknown key IDs that are remembered, both before and after a load has failed to bring them."""


@dataclass(slots=True, eq=False)
class Key:
    """A public key. What it has verified stays valid only while it is `trusted`."""

    jwk: PyJWK
    trusted: bool = True


class KeyRing:
    """The last keys that were loaded. A load that fails changes nothing."""

    def __init__(
        self, issuer: Issuer, *, clock: Callable[[], float], loaded: Callable[[], None]
    ) -> None:
        """`clock` is monotonic, and `loaded` is called after each successful load."""
        self.issuer = issuer
        self._clock = clock
        self._loaded = loaded
        self._keys: dict[tuple[str | None, ...], Key] = {}
        self._loading: asyncio.Future[Keys] | None = None
        self._due_s = self._askable_s = -math.inf
        self._asked: set[int] = set()
        self._absent: set[int] = set()
        """Hashes of the key IDs that a load was asked for, and did not bring."""
        self.failure = ""
        """Why the last load failed, or ""."""

    def __len__(self) -> int:
        return len(self._keys)

    @property
    def expects_keys(self) -> bool:
        """Return whether a load is in progress, and the previous one did not fail."""
        return self._loading is not None and not self.failure

    def keys_for(self, key_id: str | None) -> list[Key]:
        """Return the keys that may have signed a token. The ID is optional on both sides."""
        keys = self._keys.values()
        named = [key for key in keys if key.jwk.key_id == key_id]
        return named or [key for key in keys if key_id is None or key.jwk.key_id is None]

    def ask_for(self, key_id: str | None) -> bool:
        """Load the keys again as soon as allowed. Return False if that was tried in vain for this ID."""
        if len(self._asked) < KEY_IDS_MAX:
            self._asked.add(hash(key_id))
        self.poll()
        return hash(key_id) not in self._absent

    def poll(self) -> None:
        """Start a load if one is due."""
        now_s = self._clock()
        is_asked = bool(self._asked) and now_s >= self._askable_s
        if self._loading is not None or not (is_asked or now_s >= self._due_s):
            return
        if self._asked:
            self._askable_s = now_s + (URL_PAUSE_S if self.issuer.has_url else FILE_PAUSE_S)
        asked, self._asked = self._asked, set()
        self._loading = in_thread(partial(load_keys, self.issuer), "raftlock-jwks")
        self._loading.add_done_callback(partial(self._load_ended, asked))

    def inherit(self, earlier: KeyRing) -> None:
        """Start with the keys of a ring whose table was edited, in case the first load fails."""
        self._keys = {name: Key(key.jwk) for name, key in earlier._keys.items()}

    def close(self) -> None:
        """Stop loading, and distrust every key."""
        if self._loading is not None:
            self._loading.cancel()
        self._replace({})

    def _load_ended(self, asked: set[int], loading: asyncio.Future[Keys]) -> None:
        self._loading = None
        if loading.cancelled():
            return
        if (error := loading.exception()) is not None:
            self._due_s = self._clock() + RETRY_S
            self._failed(str(error) if isinstance(error, JwksError) else repr(error))
            return
        self._due_s = self._clock() + (URL_EVERY_S if self.issuer.has_url else FILE_EVERY_S)
        keys = loading.result()
        if self.failure or keys.keys() != self._keys.keys():
            logs.event(log, "jwks_loaded", issuer=self.issuer.name, keys=len(keys))
        self.failure = ""
        self._replace(keys)
        if len(self._absent) + len(asked) > KEY_IDS_MAX:
            self._absent.clear()
        self._absent |= asked - {hash(key.key_id) for key in keys.values()}
        self._loaded()

    def _failed(self, why: str) -> None:
        if why != self.failure:
            logs.event(log, "jwks_failed", level=logging.WARNING, issuer=self.issuer.name, why=why)
        self.failure = why

    def _replace(self, keys: Keys) -> None:
        for name, key in self._keys.items():
            key.trusted = name in keys
        self._keys = {name: self._keys.get(name) or Key(jwk) for name, jwk in keys.items()}
