"""The values of the access file's `[keys]` table: a key's hash, and perhaps when it expires.

The expiry is part of the string, so that it survives tools that rewrite TOML, such as Helm.
"""

import math
import re
from datetime import UTC, datetime
from typing import Any

from raftlock.replica.access.principals import digest_of

KEY_PREFIX = "raftlock_"
"""Lets secret scanners recognize a leaked key."""
KEY_ID_SIZE = 8
_ENTRY = re.compile(
    r"\s*sha256:\s*([0-9a-f]{64})(?:\s+\*?-)?(?:\s+until\s+(.*))?\s*", re.IGNORECASE
)
"""Also accepts PowerShell's upper case, and the trailing `-` that `sha256sum` prints for stdin."""
_EMPTY_DIGESTS = (digest_of(""), digest_of("\n"))
"""The result of hashing an unset shell variable."""


def entry_of(digest: str, expires_s: float = math.inf) -> str:
    """Return a key as the file lists it."""
    return f"sha256:{digest}" + ("" if expires_s == math.inf else f" until {utc(expires_s)}")


def key_id(digest: str) -> str:
    """Return what commands call a key: the start of its hash."""
    return digest[:KEY_ID_SIZE]


def utc(time_s: float) -> str:
    """Return a Unix time as RFC 3339 text."""
    return f"{datetime.fromtimestamp(time_s, UTC):%Y-%m-%dT%H:%M:%SZ}"


def read_entry(raw: Any) -> tuple[str, float]:
    """Return a key's hash in lower case, and the Unix time of its expiry or infinity.

    Raise a ValueError that never quotes the value, which may be the key itself.
    """
    if isinstance(raw, dict):
        raise ValueError('a name with dots needs quotes, as in "a.b" = "sha256:…"')
    if isinstance(raw, str) and KEY_PREFIX in raw:
        raise ValueError("this is the key itself: use the hash that `raftlock access key` prints")
    found = _ENTRY.fullmatch(raw) if isinstance(raw, str) else None
    if found is None:
        raise ValueError("expected sha256: and 64 hex digits, as printed by `raftlock access key`")
    digest = found[1].lower()
    if digest in _EMPTY_DIGESTS:
        raise ValueError("this is the hash of an empty key")
    return digest, math.inf if found[2] is None else _time_s(found[2])


def _time_s(text: str) -> float:
    try:
        time = datetime.fromisoformat(text.strip().upper())
        # Nodes in different zones would disagree about a local time.
        if time.tzinfo is not None:
            return time.astimezone(UTC).timestamp()
    except ValueError, OverflowError:
        pass
    raise ValueError("`until` needs a time with its zone, such as 2030-01-31T12:00:00Z")
