"""What adding, rotating and revoking change in an access file."""

import difflib
from collections.abc import Mapping, Sequence

from raftlock.admin.access.document import Document
from raftlock.replica.access.authorization import MEMBERS, Access
from raftlock.replica.access.principals import digest_of
from raftlock.server.config.access_keys import entry_of, key_id, read_entry


class EditError(Exception):
    """The access file was left as it is, for this reason."""


def add(
    document: Document,
    access: Access,
    name: str,
    key: str,
    *,
    may: Sequence[str],
    prefixes: Sequence[str],
    quota: Mapping[str, int | str],
) -> None:
    """Add a key, a rule and perhaps a quota. Without prefixes, the rule is for all locks."""
    if name in access.names:
        raise EditError(
            f"{name!r} is already in the file: `raftlock access rotate` gives it a new key"
        )
    locks = {"locks": list(prefixes)} if prefixes else {}
    document.add_table("allow", {"who": [name], "may": list(may), **locks})
    if quota:
        document.add_table("quota", {"who": [name], **quota})
    document.keys[name] = entry_of(digest_of(key))


def rotate(
    document: Document, access: Access, name: str, key: str, *, now_s: float, until_s: float
) -> None:
    """Add a key, and let the name's others expire by `until_s`. Those that have expired are removed."""
    _check_known(name, access.names)
    entries = _entries(document, name)
    for at, entry in reversed(list(enumerate(entries))):
        digest, expires_s = read_entry(entry)
        if min(expires_s, until_s) <= now_s:
            del entries[at]
        elif until_s < expires_s:
            entries[at] = entry_of(digest, until_s)
    entries.append(entry_of(digest_of(key)))
    _store(document, name, entries)


def revoke_key(document: Document, access: Access, name: str, wanted: str) -> None:
    """Remove the key whose hash begins with `wanted`."""
    _check_known(name, access.names)
    digests = access.keys_of(name)
    found = [digest for digest in digests if digest.startswith(wanted)]
    if len(found) != 1:
        ids = ", ".join(map(key_id, digests)) or "none"
        raise EditError(f"--key must match exactly one key of {name!r}, which has {ids}")
    entries = _entries(document, name)
    for at, entry in reversed(list(enumerate(entries))):
        if read_entry(entry)[0] in found:
            del entries[at]
    _store(document, name, entries)


def revoke_team(document: Document, access: Access, name: str) -> None:
    """Remove a name's keys, rules and quotas."""
    limited = [one for rule in access.quotas.rules for one in rule.who] if access.quotas else []
    _check_known(name, [*access.names, *limited])
    document.remove_from_tables(name)
    # This also keeps the file from becoming empty, which nodes would refuse.
    document.keys.pop(name, None)


def locks_out(before: Access, after: Access) -> bool:
    """Return whether an edit removes the last administrator's rule, or the last key that stays valid."""
    has_rule = [any(MEMBERS in r.may and r.who for r in one.rules) for one in (before, after)]
    had_key = any(before.rights(name).members for name in before.key_owners)
    has_key = any(
        after.rights(name).members and after.keys_of(name).keys() - after.expiries_s.keys()
        for name in after.key_owners
    )
    return has_rule == [True, False] or (had_key and not has_key and _lost_key(before, after))


def _lost_key(before: Access, after: Access) -> bool:
    return any(
        before.rights(name).members and before.keys_of(name) != after.keys_of(name)
        for name in before.key_owners
    )


def _check_known(name: str, names: Sequence[str]) -> None:
    if name not in names:
        hint = "".join(f": did you mean {n!r}?" for n in difflib.get_close_matches(name, names, 1))
        raise EditError(f"{name!r} is not in the file{hint}")


def _entries(document: Document, name: str) -> list[str]:
    """Return a name's keys. An array is the file's own, so that the comments in it stay."""
    value = document.keys.get(name, [])
    return [str(value)] if isinstance(value, str) else value


def _store(document: Document, name: str, entries: list[str]) -> None:
    if not entries:
        del document.keys[name]
    elif document.keys.get(name) is not entries:
        document.keys[name] = entries[0] if len(entries) == 1 else entries
