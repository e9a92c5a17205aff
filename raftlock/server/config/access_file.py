"""Parses and reloads the access file, which holds API key hashes and access rules.

[keys]
billing = "sha256:…"      # the key's hash, or a list of hashes during a rotation

[[allow]]
who = ["billing"]         # key names, certificate names, or "*"
may = ["lock"]
locks = ["billing/"]      # name prefixes; all locks if omitted
"""

import difflib
import logging
import re
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from raftlock.replica.admission.authorization import MAY, Access, Rule, digest_of
from raftlock.server.config.schema import ConfigError
from raftlock.server.config.toml_file import FILE_SIZE_MAX, parse
from raftlock.server.config.watched_files import WatchedFiles
from raftlock.telemetry import logs
from raftlock_wire.limits import PRINCIPAL_SIZE_MAX

log = logging.getLogger("raftlock.node")

KEY_PREFIX = "raftlock_"
"""Lets secret scanners recognize a leaked key."""
KEY_SIZE = 32
"""Random bytes in a key. That is too many to guess, so a fast hash is as safe as a slow one."""
_DIGEST = re.compile(r"\s*sha256:\s*([0-9a-f]{64})(\s+\*?-)?\s*", re.IGNORECASE)
"""Also accepts PowerShell's upper case, and the trailing `-` that `sha256sum` prints for stdin."""
_EMPTY_DIGESTS = (digest_of(""), digest_of("\n"))
"""The result of hashing an unset shell variable."""
_RULE_FIELDS = ("who", "may", "locks")


class AccessFile:
    """The access file of a running node."""

    def __init__(self, path: str, *, clock: Callable[[], float] = time.monotonic) -> None:
        """Read the file, or raise ConfigError."""
        self._path = path
        self._watched = WatchedFiles([path], clock=clock)
        self.access = read_access(path)

    @property
    def reload_failed(self) -> bool:
        """Return whether the file has changed and cannot be used, so that the previous rules are still in force."""
        return self._watched.is_stale

    def read_again(self) -> bool:
        """Reload the file if it has changed. Return whether `access` was replaced."""
        if not self._watched.changed():
            return False
        try:
            self.access = read_access(self._path)
        except ConfigError as error:
            logs.event(log, "access_unreadable", level=logging.WARNING, why=error.problem)
            return False
        self._watched.mark_in_use()
        logs.event(log, "access_read_again", file=self._path)
        return True


def new_key() -> str:
    """Return a new random key."""
    return KEY_PREFIX + secrets.token_urlsafe(KEY_SIZE)


def read_access(path: str) -> Access:
    """Read an access file, or raise a ConfigError that locates the mistake."""
    try:
        with Path(path).open("rb") as file:
            data = file.read(FILE_SIZE_MAX + 1)
        return access_of(parse(data, where=path), where=path)
    except OSError as error:
        raise ConfigError("access", f"{path}: {error.strerror}") from error
    except ConfigError as error:
        raise ConfigError("access", error.problem) from error


def access_of(content: Mapping[str, Any], *, where: str) -> Access:
    """Convert a decoded file to rules, or raise ConfigError."""

    def wrong(place: str, problem: str) -> ConfigError:
        return ConfigError("access", f"{where}: {place}: {problem}")

    if not content:
        # A file is briefly empty while it is rewritten. Accepting that would disconnect every client with a key.
        raise wrong("the file", "it is empty")
    _only_known(content, ("keys", "allow"), "the file", wrong)
    keys, allow = content.get("keys", {}), content.get("allow", [])
    if not isinstance(keys, dict):
        raise wrong("keys", 'expected a table: write [keys], and below it NAME = "sha256:…"')
    if not isinstance(allow, list) or not all(isinstance(rule, dict) for rule in allow):
        raise wrong("allow", "expected an array of tables: begin each rule with [[allow]]")
    owners: dict[str, str] = {}
    for name, raw in keys.items():
        _check_name(name, f"keys.{name}", wrong)
        for one in raw if isinstance(raw, list) else [raw]:
            digest = _digest(one, f"keys.{name}", wrong)
            if owners.setdefault(digest, name) != name:
                raise wrong(f"keys.{name}", f"{owners[digest]} has the same key")
    rules = [_rule(rule, f"allow {number}", wrong) for number, rule in enumerate(allow, 1)]
    return Access(owners, rules)


_Wrong = Callable[[str, str], ConfigError]


def _digest(raw: Any, place: str, wrong: _Wrong) -> str:
    """Return a key's hash in lower case. Errors never quote the value, which may be the key itself."""
    if isinstance(raw, dict):
        raise wrong(place, 'a name with dots needs quotes, as in "a.b" = "sha256:…"')
    if isinstance(raw, str) and KEY_PREFIX in raw:
        problem = "this is the key itself: use the hash that `raftlock access key` prints"
        raise wrong(place, problem)
    found = _DIGEST.fullmatch(raw) if isinstance(raw, str) else None
    if found is None:
        problem = "expected sha256: and 64 hex digits, as printed by `raftlock access key`"
        raise wrong(place, problem)
    digest = found[1].lower()
    if digest in _EMPTY_DIGESTS:
        raise wrong(place, "this is the hash of an empty key")
    return digest


def _rule(raw: Mapping[str, Any], place: str, wrong: _Wrong) -> Rule:
    _only_known(raw, _RULE_FIELDS, place, wrong)
    for field in ("who", "may"):
        if field not in raw:
            raise wrong(place, f"{field} is missing")
    fields = {}
    for field, value in raw.items():
        texts = [value] if isinstance(value, str) else value
        if not isinstance(texts, list) or not all(isinstance(text, str) for text in texts):
            raise wrong(f"{place}, {field}", 'expected a list of strings, such as ["billing"]')
        fields[field] = texts
    for name in fields["who"]:
        _check_name(name, f"{place}, who", wrong)
    may = [word.strip().lower() for word in fields["may"]]
    for word in may:
        if word not in MAY:
            raise wrong(f"{place}, may", f"{word!r} is not one of {', '.join(MAY)}")
    for prefix in fields.get("locks", ()):
        if "*" in prefix:
            problem = f"{prefix!r} contains a *: write a plain prefix, without wildcards"
            raise wrong(f"{place}, locks", problem)
    locks = tuple(fields.get("locks", ("",)))
    return Rule(frozenset(fields["who"]), frozenset(may), locks)


def _only_known(raw: Mapping[str, Any], known: Sequence[str], place: str, wrong: _Wrong) -> None:
    for field, value in raw.items():
        if field not in known:
            if isinstance(value, str) and _DIGEST.fullmatch(value):
                raise wrong(place, f"the key of {field!r} is misplaced: move its line below [keys]")
            near = difflib.get_close_matches(field, known, 1)
            hint = f"did you mean {near[0]}?" if near else f"the fields are {', '.join(known)}"
            raise wrong(place, f"{field!r} is not known; {hint}")


def _check_name(name: str, place: str, wrong: _Wrong) -> None:
    if problem := problem_of_name(name):
        raise wrong(place, problem)


def problem_of_name(name: str) -> str:
    """Return why a principal cannot have this name, or "" if it can."""
    fits = 1 <= len(name.encode()) <= PRINCIPAL_SIZE_MAX
    return "" if fits else f"a name must be 1 to {PRINCIPAL_SIZE_MAX} bytes long"
