"""AWS credentials that follow a rotation.

botocore refreshes credentials that come with an expiry, such as those of a role. Keys from a credentials file it reads
only once, and a shipper runs for months.
"""

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from botocore.credentials import Credentials, RefreshableCredentials
from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError

RELOAD_EVERY_S = 60.0
_REJECTED = frozenset(
    {
        "AccessDenied",
        "ExpiredToken",
        "InvalidAccessKeyId",
        "InvalidToken",
        "SignatureDoesNotMatch",
        "TokenRefreshRequired",
        # The answer to a HEAD has no body, so its code is its status.
        "400",
        "401",
        "403",
    }
)
_RETRIED = "raftlock_reloaded_credentials"


class ReloadingCredentials(Credentials):  # type: ignore[misc]
    """Looks credentials up again when the store rejects them, and static ones every minute. Thread-safe."""

    def __init__(self, look_up: Callable[[], Credentials | None]) -> None:
        """`look_up` runs botocore's provider chain afresh, without cached files."""
        super().__init__("", "", method="reloading")
        self._look_up = look_up
        self._lock = threading.Lock()
        self._current: Credentials | None = None
        self._loaded_s = 0.0
        self._rejected = False

    def load_credentials(self) -> Credentials:
        """Act as the credential provider of a botocore session."""
        return self

    def get_frozen_credentials(self) -> Any:
        """Return the keys to sign one request with. Raise BotoCoreError or ClientError if there are none."""
        with self._lock:
            if self._current is not None and not self._is_stale():
                # A role's refresh fails once the keys that assume it are revoked. A new lookup finds their successors.
                with suppress(BotoCoreError, ClientError):
                    return self._current.get_frozen_credentials()
            return self._reload().get_frozen_credentials()

    def retry_if_rejected(self, response: Any, request_dict: Any, **_: object) -> float | None:
        """Handle botocore's `needs-retry`: send a rejected request once more, after 0 seconds, with reloaded keys."""
        if response is None or response[1].get("Error", {}).get("Code") not in _REJECTED:
            return None
        if request_dict["context"].get(_RETRIED):
            return None
        request_dict["context"][_RETRIED] = True
        with self._lock:
            self._rejected = True
        return 0.0

    def _is_stale(self) -> bool:
        static = not isinstance(self._current, RefreshableCredentials)
        return self._rejected or (static and time.monotonic() - self._loaded_s >= RELOAD_EVERY_S)

    def _reload(self) -> Credentials:
        self._loaded_s, self._rejected = time.monotonic(), False
        try:
            # A file that is being rewritten may be empty or malformed for a moment: the previous keys stay.
            self._current = self._look_up() or self._current
        except BotoCoreError:
            if self._current is None:
                raise
        if self._current is None:
            raise NoCredentialsError
        return self._current
