"""Authorization: whose an access key is, and which requests the access file's rules allow."""

import copy
import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from raftlock.locks.operations import OPERATIONS, Permission
from raftlock.replica.access.principals import (
    EVERYBODY,
    EXPIRED_KEY,
    UNKNOWN_KEY,
    Issuer,
    WhoIndex,
    own_prefixes,
)
from raftlock.replica.access.quotas import Quotas
from raftlock_wire.answers import Forbidden
from raftlock_wire.keys import NO_END, Delete, Put, parts_of
from raftlock_wire.limits import CLAIMS_MAX
from raftlock_wire.messages import ListBy
from raftlock_wire.requests import (
    AcquireClaims,
    AuditRead,
    CompactKeys,
    KeyedRequest,
    List,
    NodeDetails,
    ReadKeys,
    Renew,
    Request,
    Top,
    Watch,
    WatchKeys,
    WriteKeys,
)
from raftlock_wire.status import Status

LOCK, READ, FORCE, MEMBERS = "lock", "read", "force", "members"
BACKUP, GATEWAY = "backup", "gateway"
MAY = (LOCK, READ, FORCE, MEMBERS, BACKUP, GATEWAY)


class Rule(NamedTuple):
    """One `[[allow]]` of the file."""

    who: frozenset[str]
    may: frozenset[str]
    locks: tuple[str, ...]
    """Prefixes of lock names and of etcd keys. The empty prefix matches all."""


class Rights(NamedTuple):
    """What one client may do, as the prefixes of the locks that each right covers."""

    lock: tuple[str, ...]
    read: tuple[str, ...]
    force: tuple[str, ...]
    members: bool
    backup: bool = False
    gateway: bool = False
    """Whether it may open a link, and so send requests in the name of any other principal."""

    @property
    def locks_all(self) -> bool:
        """Return whether the client may acquire any lock."""
        return "" in self.lock

    @property
    def reads_all(self) -> bool:
        """Return whether the client may read any lock."""
        return "" in self.read


class Access:
    """The contents of an access file. It is immutable: a reload creates a new one."""

    def __init__(
        self,
        keys: Mapping[str, str],
        rules: Sequence[Rule],
        *,
        issuers: Sequence[Issuer] = (),
        quotas: Quotas | None = None,
        expiries_s: Mapping[str, float] | None = None,
        fingerprint: str = "",
    ) -> None:
        """`keys` maps the hexadecimal hash of each key to its owner's name."""
        self._keys = keys
        self.expiries_s = expiries_s or {}
        """By hash, the Unix times at which keys expire. They are valid until `at` removes them."""
        self.fingerprint = fingerprint
        """The same for files with the same contents."""
        self.rules = rules
        self.issuers = issuers
        self.quotas = quotas
        self._who = WhoIndex((rule.who, number) for number, rule in enumerate(rules))
        self._confines_holders = any(LOCK in rule.may and "" not in rule.locks for rule in rules)
        self._granted: dict[tuple[int, ...], tuple[Rights, bool]] = {}
        """By the rules that match: their rights, and whether those may have placeholders. It has at
        most one item for each entry of a `who`, however many principals there are."""

    @property
    def names(self) -> list[str]:
        """Return all names in the file, sorted, including those of certificates, and patterns."""
        named = {name for rule in self.rules for name in rule.who} - {EVERYBODY}
        return sorted(self.key_owners | named)

    @property
    def key_owners(self) -> set[str]:
        """Return the names that have a key."""
        return set(self._keys.values())

    def owner_of(self, digest: str) -> str | None:
        """Return the owner of the key with this hash, or None."""
        return self._keys.get(digest)

    def keys_of(self, name: str) -> dict[str, float]:
        """Return the hashes of a name's keys, with the Unix time of their expiry or infinity."""
        mine = (digest for digest, owner in self._keys.items() if owner == name)
        return {digest: self.expiries_s.get(digest, math.inf) for digest in mine}

    def at(self, now_s: float) -> Access:
        """Return the rules without the keys that have expired by a Unix time, or this object if none has."""
        expired = {
            one for one, at_s in self.expiries_s.items() if at_s <= now_s and one in self._keys
        }
        if not expired:
            return self
        later = copy.copy(self)
        later._keys = {one: name for one, name in self._keys.items() if one not in expired}
        return later

    def why_refused(self, digest: str) -> str:
        """Return why the key with this hash is not valid, or no longer that of the same name."""
        return (
            EXPIRED_KEY if digest in self.expiries_s and digest not in self._keys else UNKNOWN_KEY
        )

    def rights(self, name: str) -> Rights:
        """Return what a client with this name may do. An empty name gets the rights of everybody."""
        numbers = tuple(self._who.lookup(name))
        if numbers not in self._granted:
            rights = self.granted_to(name)
            self._granted[numbers] = rights, any("{" in prefix for prefix in rights.read)
        rights, has_placeholders = self._granted[numbers]
        if not has_placeholders:
            return rights
        return rights._replace(
            lock=own_prefixes(rights.lock, name),
            read=own_prefixes(rights.read, name),
            force=own_prefixes(rights.force, name),
        )

    def hides_nothing_from(self, names: Iterable[str]) -> bool:
        """Return whether these clients, and all that may acquire a lock, may read every lock."""
        return not self._confines_holders and all(self.rights(name).reads_all for name in names)

    def granted_to(self, name: str) -> Rights:
        """Return the rights of a name or a pattern, with the placeholders as they are written."""
        mine = [self.rules[number] for number in sorted(self._who.lookup(name))]

        def prefixes(*words: str) -> tuple[str, ...]:
            found = [b for rule in mine if not rule.may.isdisjoint(words) for b in rule.locks]
            return tuple(dict.fromkeys(found))

        return Rights(
            lock=prefixes(LOCK),
            # A client that may acquire or force-release a lock may also read it.
            read=prefixes(LOCK, READ, FORCE),
            force=prefixes(FORCE),
            members=any(MEMBERS in rule.may for rule in mine),
            backup=any(BACKUP in rule.may for rule in mine),
            gateway=any(GATEWAY in rule.may for rule in mine),
        )


# Checking requests


def names_only(request: Any, prefixes: tuple[str, ...]) -> bool:
    """Return whether every lock that a request names has one of these prefixes."""
    if type(request) is Renew:
        return all(resource.startswith(prefixes) for resource, _ in request.leases)
    if isinstance(request, AcquireClaims | KeyedRequest):
        return all(claim.resource.startswith(prefixes) for claim in request.claims)
    if type(request) is NodeDetails:
        return all(resource.startswith(prefixes) for resource in request.resources)
    return bool(request.resource.startswith(prefixes))


def may_watch(request: Watch, rights: Rights) -> bool:
    """Return whether a client may read every name that a watch matches."""
    return request.name.startswith(rights.read)


def _may_list(request: List | Top | Watch, rights: Rights, attached: Collection[int]) -> bool:
    if isinstance(request, Watch):
        return may_watch(request, rights)
    if isinstance(request, Top):
        if request.prefixes:
            return all(prefix.startswith(rights.read) for prefix in request.prefixes)
        # Admission puts the client's prefixes in the request, so they must fit.
        return rights.reads_all or 0 < len(rights.read) <= CLAIMS_MAX
    if request.by in (ListBy.PREFIX, ListBy.HOLDERS_BY_PREFIX):
        return str(request.what).startswith(rights.read)
    if request.by == ListBy.SESSION:
        return rights.reads_all or request.what in attached
    # Admission narrows a list by owner or principal to these prefixes.
    return bool(rights.read)


def _may_audit(request: AuditRead, rights: Rights, _: Collection[int]) -> bool:
    # A record must match both filters, so it is enough that one of them is readable.
    return any((name or "").startswith(rights.read) for name in (request.resource, request.prefix))


def may_use_keys(request: WriteKeys | ReadKeys | CompactKeys | WatchKeys, rights: Rights) -> bool:
    """Return whether a client may lock what a request can change, and read what it can examine.

    Both paths of a transaction count, so the decision depends on no key's value.
    """
    if rights.locks_all:
        return True
    if isinstance(request, CompactKeys):
        # It ends other clients' watches.
        return False
    if isinstance(request, WatchKeys):
        return _covers(rights.read, request.key, request.range_end)
    return all(
        _covers(
            rights.lock if isinstance(part, Put | Delete) else rights.read,
            part.key,
            b"" if isinstance(part, Put) else part.range_end,
        )
        for part in parts_of(request.operation)
    )


def _covers(prefixes: tuple[str, ...], key: bytes, range_end: bytes) -> bool:
    """Return whether a range lies within one of these prefixes."""
    for prefix in map(str.encode, prefixes):
        if not key.startswith(prefix):
            continue
        if not prefix or not range_end:
            return True
        # No byte of UTF-8 is 0xFF, so the last one can be raised.
        if range_end != NO_END and range_end <= prefix[:-1] + bytes([prefix[-1] + 1]):
            return True
    return False


type _Check = Callable[[Any, Rights, Collection[int]], bool]

_LOCKS: tuple[_Check, str] = (
    lambda request, rights, _: names_only(request, rights.lock),
    "acquire this lock",
)
_ANY_LOCK: tuple[_Check, str] = (lambda _, rights, __: bool(rights.lock), "acquire any lock")
_OF_OWNER = (Permission.HOLDER, Permission.LEASE)
_CHECKS: Mapping[Permission, tuple[_Check, str]] = {
    Permission.NONE: (lambda _, __, ___: True, ""),
    Permission.HOLDER: _LOCKS,
    Permission.ANY_LOCK: _ANY_LOCK,
    Permission.LEASE: _ANY_LOCK,
    Permission.KEYS: (
        lambda request, rights, _: may_use_keys(request, rights),
        "use all of these keys",
    ),
    Permission.LOCK: _LOCKS,
    Permission.READ: (
        lambda request, rights, _: names_only(request, rights.read),
        "read this lock",
    ),
    Permission.LIST: (_may_list, "read all of these locks"),
    Permission.AUDIT: (_may_audit, "read all of these locks"),
    Permission.FORCE: (
        lambda request, rights, _: names_only(request, rights.force),
        "force-release this lock",
    ),
    Permission.MEMBERS: (lambda _, rights, __: rights.members, "change the members"),
    Permission.SETTINGS: (lambda _, rights, __: rights.members, "change the settings"),
    Permission.BACKUP: (lambda _, rights, __: rights.backup, "take a backup"),
    Permission.RECOVERY: (
        lambda _, rights, __: rights.members,
        "shorten the wait after a recovery",
    ),
}
"""The check of each permission, and the action that its refusal names."""


def denied(
    request: Request, rights: Rights, attached: Collection[int], *, named: bool = True
) -> str:
    """Return why a valid request is not allowed, or "". `attached` are the client's sessions.

    A holder may use its lock or lease whatever the file says by now, since apply checks the principal
    (R8). Clients that are not `named` all share one principal, so they still need the rule.
    """
    operation = OPERATIONS.get(type(request))
    permission = operation.permission if operation else None
    if permission is None or permission not in _CHECKS:
        return "no access rule covers this operation"
    allows, action = _CHECKS[permission]
    if (named and permission in _OF_OWNER) or allows(request, rights, attached):
        return ""
    return f"the access file does not allow this client to {action}"


def forbidden(request_id: int, why: str, *, named: bool) -> Forbidden:
    """Return the answer to a request that the rules do not allow."""
    status = int(Status.FORBIDDEN if named else Status.UNAUTHENTICATED)
    return Forbidden(id=request_id, status=status, final=False, why=why)
