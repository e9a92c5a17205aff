"""Locks seen as Redis keys, with buffered writes, and the one guarded command that those writes amount to."""

from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping
from contextlib import suppress
from hashlib import blake2b
from typing import NamedTuple

from raftlock.gateways.core.acquire import Terms
from raftlock.gateways.redis.replies import Refusal
from raftlock_wire.answers import LockInfo
from raftlock_wire.limits import CLAIMS_MAX, RESOURCE_SIZE_MAX, TTL_MS_MAX, TTL_MS_MIN
from raftlock_wire.messages import GrantState
from raftlock_wire.requests import ChangeTtl, Release

VALUE_SIZE_MAX = 735
"""In base64, it fits in a grant's metadata beside the digest of its names."""
VALUE_FIELD, NAMES_FIELD = "redis", "redis_keys"
NO_EXPIRY = -1


class Key(NamedTuple):
    """A key that exists."""

    value: bytes
    ttl_ms: int
    """The time that is left, or NO_EXPIRY."""
    token: int = 0
    """0 once a command has set the key's expiry, as is `rev`."""
    rev: int = 0
    names: str = ""
    """The digest of its grant's names, or "" if it is the only one."""
    is_native: bool = False


NATIVE = Key(b"(held by a native raftlock client)", NO_EXPIRY, is_native=True)
UNREAD = NATIVE._replace(value=b"")
"""A key of which only its existence is known."""

type Keys = Mapping[str, Key | None]
type Effect = Terms | Release | ChangeTtl | None


def unsupported(why: str) -> Refusal:
    """Return a refusal. Its code is not ERR, which phpredis reports as "not acquired"."""
    return Refusal(f"UNSUPPORTED {why}")


def name_of(key: bytes) -> str:
    """Return the name of a key's lock."""
    if 1 <= len(key) <= RESOURCE_SIZE_MAX:
        with suppress(UnicodeDecodeError):
            return key.decode()
    raise unsupported(f"a key is a lock's name: use 1 to {RESOURCE_SIZE_MAX} bytes of UTF-8")


def key_of(lock: LockInfo | None) -> Key | None:
    """Return the key that stands for a lock. A force-released one looks native, so its holder cannot extend it."""
    if lock is None:
        return None
    ttl_ms = lock.ttl_ms if lock.expires_in_ms is None else lock.expires_in_ms
    metadata = lock.metadata or {}
    if lock.state == GrantState.HELD and lock.ttl_ms:
        with suppress(KeyError, ValueError):
            value = b64decode(metadata[VALUE_FIELD], validate=True)
            return Key(value, ttl_ms, lock.token, lock.rev, metadata.get(NAMES_FIELD, ""))
    return NATIVE._replace(
        ttl_ms=ttl_ms if lock.ttl_ms else NO_EXPIRY, token=lock.token, rev=lock.rev
    )


def version_of(key: Key | None) -> tuple[int, int] | None:
    """Return what changes with every write of a key."""
    return None if key is None else (key.token, key.rev)


def digest_of(names: Iterable[str]) -> str:
    """Return what identifies the names of a grant, which no read of one of them shows."""
    ordered = sorted(names)
    return blake2b(repr(ordered).encode(), digest_size=8).hexdigest() if len(ordered) > 1 else ""


class View:
    """One run of a command, script or transaction. It assumes that a key which has not been read is absent."""

    def __init__(self, found: Keys) -> None:
        self._found = found
        self.used: dict[str, Key | None] = {}
        """The keys that the run depends on, as they were before it."""
        self.written: dict[str, Key | None] = {}
        self.has_guessed = False
        self._has_read_ttl = False

    def _current(self, name: str) -> Key | None:
        if name not in self.used:
            if len(self.used) >= CLAIMS_MAX:
                raise unsupported(f"use at most {CLAIMS_MAX} keys at a time")
            self.has_guessed |= name not in self._found
            self.used[name] = self._found.get(name)
        return self.written.get(name, self.used[name])

    def require(self, name: str) -> None:
        """Discard this run unless a key has been read. The executor then reads the declared keys."""
        if name not in self._found:
            self.has_guessed = True
            raise Refusal(f"TRYAGAIN {name!r} has not been read")

    def has(self, name: str) -> bool:
        """Return whether a key exists."""
        return self._current(name) is not None

    def get(self, name: str) -> Key | None:
        """Return a key. Use `ttl_ms` for its expiry."""
        key = self._current(name)
        self.has_guessed |= key is UNREAD
        return key

    def ttl_ms(self, name: str) -> int:
        """Return a key's remaining time as PTTL does."""
        if (key := self.get(name)) is None:
            return -2
        self._has_read_ttl |= bool(key.token)
        return key.ttl_ms

    def put(self, name: str, key: Key | None) -> None:
        """Set or delete a key."""
        if (before := self.get(name)) is not None and before.is_native:
            why = "is held by a native client or was force-released; wait until it is free"
            raise Refusal(f"LOCKED {name!r} {why}")
        self.written[name] = key

    def effect(self, owner: str) -> Effect:
        """Return the command that makes the writes, and fails if anything that the run has used has changed."""
        changed = {name: key for name, key in self.written.items() if key != self.used[name]}
        if not changed:
            return None
        if other := next((name for name in self.used if name not in changed), None):
            raise unsupported(
                f"a write cannot depend on {other!r}, which it leaves unchanged; use one command for each lock"
            )
        if len(set(changed.values())) > 1:
            raise unsupported("keys that are written together need the same value and expiry")
        name, after = next(iter(changed.items()))
        before, names = self.used[name], digest_of(changed)
        if len({version_of(key) for key in self.used.values()}) > 1 or (
            before is not None and before.names != names
        ):
            raise unsupported(
                "release or extend exactly the keys that were acquired together, with one command for each lock"
            )
        if before is None:
            assert after is not None
            return _acquire(changed, after, owner)
        if after is not None:
            if after.value != before.value:
                # A release names only the token, so the previous owner's would end the new owner's lock.
                raise unsupported("a held lock's value cannot change; delete it, then use SET NX")
            # Unlike a renewal this changes the rev, so an extension computed from an older TTL fails.
            return ChangeTtl(0, name, before.token, _lease_ms(after), before.rev)
        if self._has_read_ttl:
            # A release cannot name a rev, so it would miss an extension.
            raise unsupported("a delete cannot depend on the key's TTL; compare its value instead")
        return Release(0, name, before.token)


def _acquire(names: Keys, key: Key, owner: str) -> Terms:
    if len(key.value) > VALUE_SIZE_MAX:
        raise unsupported(f"only locks are stored; use a value of at most {VALUE_SIZE_MAX} bytes")
    metadata = {VALUE_FIELD: b64encode(key.value).decode()}
    if digest := digest_of(names):
        metadata[NAMES_FIELD] = digest
    return Terms(tuple([(name, 1, 1) for name in names]), owner, _lease_ms(key), 0, metadata)


def _lease_ms(key: Key) -> int:
    """Return a TTL that is at least the key's: its holder would never hear that a shorter lease has ended."""
    if not 0 < key.ttl_ms <= TTL_MS_MAX:
        raise unsupported(
            "a lock needs an expiry of at most 24 hours; give it a timeout, as in SET key value NX PX 30000"
        )
    return max(key.ttl_ms, TTL_MS_MIN)
