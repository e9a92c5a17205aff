"""Who may do what: whose an access key is, and what the rules say of a client's request.

It owns the rights and the words of a refusal. It must not know connections, nor files.
"""

import hashlib
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, NamedTuple

from raftlock_wire.messages import ListBy, Op

type Request = tuple[Any, ...]

EVERYBODY = "*"
"""In a rule: whoever is let in, also without a name."""
LOCK, READ, FORCE, MEMBERS = "lock", "read", "force", "members"
MAY = (LOCK, READ, FORCE, MEMBERS)


class Rule(NamedTuple):
    """One `[[allow]]` of the file."""

    who: frozenset[str]
    may: frozenset[str]
    locks: tuple[str, ...]
    """What the names of locks begin with; an empty text is the beginning of all."""


class Rights(NamedTuple):
    """What one client may do, each with the beginnings of the names of locks that it is for."""

    lock: tuple[str, ...]
    read: tuple[str, ...]
    force: tuple[str, ...]
    members: bool

    @property
    def locks_all(self) -> bool:
        """Return whether no acquire is refused."""
        return "" in self.lock


class Access:
    """What an access file says. It never changes: a new file makes a new one."""

    def __init__(self, keys: Mapping[str, str], rules: Sequence[Rule]) -> None:
        """`keys`: the hash of each key, in hex digits, and whose it is."""
        self._keys = keys
        self.rules = rules

    @property
    def names(self) -> list[str]:
        """Return all names that the file has, in order, those of certificates included."""
        named = {name for rule in self.rules for name in rule.who} - {EVERYBODY}
        return sorted(self.key_owners | named)

    @property
    def key_owners(self) -> set[str]:
        """Return the names that have a key."""
        return set(self._keys.values())

    def owner_of(self, digest: str) -> str | None:
        """Return whose key has this hash; None: nobody's."""
        return self._keys.get(digest)

    def rights(self, name: str) -> Rights:
        """Return what a client of this name may do; of an empty one, what everybody may."""
        mine = [rule for rule in self.rules if name in rule.who or EVERYBODY in rule.who]

        def begin(*words: str) -> tuple[str, ...]:
            found = [b for rule in mine if not rule.may.isdisjoint(words) for b in rule.locks]
            return tuple(dict.fromkeys(found))

        return Rights(
            lock=begin(LOCK),
            # Who may take a lock, or end it, may also see it.
            read=begin(LOCK, READ, FORCE),
            force=begin(FORCE),
            members=any(MEMBERS in rule.may for rule in mine),
        )


def digest_of(key: str) -> str:
    """Return the hash of a key, in hex digits: the file has no key itself."""
    return hashlib.sha256(key.encode()).hexdigest()


# what is refused


def denied(
    request: Request, rights: Rights, attached: Collection[int], *, named: bool = True
) -> str:
    """Return why a well-formed request is not allowed, in one of few texts, or empty text. `attached`: its own sessions.

    What a lock's holder does with it is not asked for here: that is for whoever acquired it, whatever the file says by
    then (rule R8). That tells names apart: who is not `named` needs the rule for it.
    """
    checks = _DENIED if named else _DENIED_UNNAMED
    return checks.get(request[0], _unlisted)(request, rights, attached)


_NO_SUCH_LOCK = "the access file does not allow this client to acquire this lock"


def _unlisted(_: Request, __: Rights, ___: Collection[int]) -> str:
    return "no access rule covers this operation"


def _anybody(_: Request, __: Rights, ___: Collection[int]) -> str:
    return ""


def _open_session(_: Request, rights: Rights, __: Collection[int]) -> str:
    return "" if rights.lock else "the access file does not allow this client to acquire any lock"


def _acquire(request: Request, rights: Rights, _: Collection[int]) -> str:
    return "" if request[5].startswith(rights.lock) else _NO_SUCH_LOCK


def _of_holder(request: Request, rights: Rights, _: Collection[int]) -> str:
    return "" if request[2].startswith(rights.lock) else _NO_SUCH_LOCK


def _renew(request: Request, rights: Rights, _: Collection[int]) -> str:
    fine = all(resource.startswith(rights.lock) for resource, _ in request[2])
    return "" if fine else _NO_SUCH_LOCK


def _read(request: Request, rights: Rights, _: Collection[int]) -> str:
    fine = request[2].startswith(rights.read)
    return "" if fine else "the access file does not allow this client to read this lock"


def _list(request: Request, rights: Rights, attached: Collection[int]) -> str:
    _, _, by, what, *_ = request
    if by == ListBy.PREFIX:
        fine = what.startswith(rights.read)
    else:
        fine = "" in rights.read or (by == ListBy.SESSION and what in attached)
    return "" if fine else "the access file does not allow this client to read all of these locks"


def _audit_read(request: Request, rights: Rights, _: Collection[int]) -> str:
    _, _, _, _, resource, prefix, *_ = request
    # A record fits only if it fits both.
    fine = any((asked or "").startswith(rights.read) for asked in (resource, prefix))
    return "" if fine else "the access file does not allow this client to read all of these locks"


def _force_release(request: Request, rights: Rights, _: Collection[int]) -> str:
    fine = request[2].startswith(rights.force)
    return "" if fine else "the access file does not allow this client to force-release this lock"


def _members(_: Request, rights: Rights, __: Collection[int]) -> str:
    return (
        "" if rights.members else "the access file does not allow this client to change the members"
    )


def _settings(_: Request, rights: Rights, __: Collection[int]) -> str:
    return (
        ""
        if rights.members
        else "the access file does not allow this client to change the settings"
    )


def _recovery_wait(_: Request, rights: Rights, __: Collection[int]) -> str:
    why = "the access file does not allow this client to shorten the wait after a recovery"
    return "" if rights.members else why


_DENIED: dict[int, Callable[[Request, Rights, Collection[int]], str]] = {
    # These say nothing about any lock.
    int(Op.HELLO): _anybody,
    int(Op.NODE_STATUS): _anybody,
    int(Op.MEMBERS): _anybody,
    int(Op.SETTINGS): _anybody,
    # These act only on the client's own sessions and locks (rule R8).
    int(Op.ATTACH): _anybody,
    int(Op.KEEP_ALIVE): _anybody,
    int(Op.CLOSE_SESSION): _anybody,
    int(Op.CANCEL): _anybody,
    int(Op.RENEW): _anybody,
    int(Op.CHANGE_TTL): _anybody,
    int(Op.RELEASE): _anybody,
    # These need a rule.
    int(Op.OPEN_SESSION): _open_session,
    int(Op.ACQUIRE): _acquire,
    int(Op.CHECK): _read,
    int(Op.GET): _read,
    int(Op.LIST): _list,
    int(Op.AUDIT_READ): _audit_read,
    int(Op.FORCE_RELEASE): _force_release,
    int(Op.ADD_MEMBER): _members,
    int(Op.PROMOTE_MEMBER): _members,
    int(Op.REMOVE_MEMBER): _members,
    int(Op.CHANGE_SETTING): _settings,
    int(Op.SHORTEN_RECOVERY_WAIT): _recovery_wait,
}
"""The check of every operation. One that is missing here is denied to everybody."""
_DENIED_UNNAMED = _DENIED | {
    int(Op.RENEW): _renew,
    int(Op.CHANGE_TTL): _of_holder,
    int(Op.RELEASE): _of_holder,
}
