"""Parses and reloads the access file, which holds API key hashes, token issuers and access rules.

[keys]
billing = "sha256:…"      # the key's hash
orders = ["sha256:… until 2030-01-31T12:00:00Z", "sha256:…"]  # during a rotation

[[allow]]
who = ["billing"]         # key names, certificate names, "jwt:ISSUER:*", or "*"
may = ["lock"]
locks = ["billing/"]      # name prefixes; all locks if omitted
"""

import json
import logging
import math
import re
import secrets
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from raftlock.replica.access.authorization import BACKUP, GATEWAY, MAY, Access, Rule
from raftlock.replica.access.principals import (
    PRINCIPAL,
    SUBJECT,
    digest_of,
    is_pattern,
    issuer_and_subject,
)
from raftlock.server.config.access_fields import (
    Wrong,
    only_known,
    problem_of_name,
    tables_of,
    texts_of,
    who_of,
)
from raftlock.server.config.access_keys import KEY_PREFIX, key_id, read_entry
from raftlock.server.config.access_quotas import quotas_of
from raftlock.server.config.schema import ConfigError
from raftlock.server.config.toml_file import FILE_SIZE_MAX, parse
from raftlock.server.config.watched_files import WatchedFiles
from raftlock.server.identity.issuer_tables import issuers_of
from raftlock.telemetry import logs

log = logging.getLogger("raftlock.node")

KEY_SIZE = 32
"""Random bytes in a key. That is too many to guess, so a fast hash is as safe as a slow one."""
FINGERPRINT_SIZE = 12
_RULE_FIELDS = ("who", "may", "locks")


class AccessFile:
    """The access file of a running node."""

    def __init__(
        self,
        path: str,
        *,
        clock: Callable[[], float] = time.monotonic,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        """Read the file, or raise ConfigError."""
        self._path = path
        self._watched = WatchedFiles([path], clock=clock)
        self._wall_clock = wall_clock
        self.access = read_access(path).at(wall_clock())

    @property
    def reload_failed(self) -> bool:
        """Return whether the file has changed and cannot be used, so that the previous rules are still in force."""
        return self._watched.is_stale

    def read_again(self) -> bool:
        """Reload the file if it has changed, and drop expired keys. Return whether `access` was replaced."""
        before, now_s = self.access, self._wall_clock()
        self.access = before.at(now_s)
        for digest in before.expiries_s:
            if (owner := before.owner_of(digest)) and not self.access.owner_of(digest):
                logs.event(log, "access_key_expired", principal=owner, key_id=key_id(digest))
        if self._watched.changed():
            self._reload(now_s)
        return self.access is not before

    def _reload(self, now_s: float) -> None:
        try:
            self.access = read_access(self._path).at(now_s)
        except ConfigError as error:
            logs.event(log, "access_unreadable", level=logging.WARNING, why=error.problem)
            return
        self._watched.mark_in_use()
        logs.event(log, "access_read_again", file=self._path)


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
    only_known(content, ("keys", "jwt", "allow", "quota"), "the file", wrong)
    keys = content.get("keys", {})
    if not isinstance(keys, dict):
        raise wrong("keys", 'expected a table: write [keys], and below it NAME = "sha256:…"')
    allow = tables_of(content, "allow", wrong)
    owners: dict[str, str] = {}
    expiries_s: dict[str, float] = {}
    for name, raw in keys.items():
        if problem := problem_of_name(name):
            raise wrong(f"keys.{name}", problem)
        for one in raw if isinstance(raw, list) else [raw]:
            try:
                digest, expires_s = read_entry(one)
            except ValueError as error:
                raise wrong(f"keys.{name}", str(error)) from None
            if expires_s < expiries_s.get(digest, math.inf):
                expiries_s[digest] = expires_s
            if owners.setdefault(digest, name) != name:
                raise wrong(f"keys.{name}", f"{owners[digest]} has the same key")
    rules = [_rule(rule, f"allow {number}", wrong) for number, rule in enumerate(allow, 1)]
    issuers = issuers_of(content, Path(where).parent, wrong)
    quotas = quotas_of(content, wrong)
    # Comments and layout do not count.
    fingerprint = digest_of(json.dumps(content, sort_keys=True))[:FINGERPRINT_SIZE]
    return Access(
        owners,
        rules,
        issuers=issuers,
        quotas=quotas,
        expiries_s=expiries_s,
        fingerprint=fingerprint,
    )


def _rule(raw: Mapping[str, Any], place: str, wrong: Wrong) -> Rule:
    only_known(raw, _RULE_FIELDS, place, wrong)
    for field in ("who", "may"):
        if field not in raw:
            raise wrong(place, f"{field} is missing")
    fields = {field: texts_of(value, f"{place}, {field}", wrong) for field, value in raw.items()}
    who = who_of(fields["who"], f"{place}, who", wrong)
    may = [word.strip().lower() for word in fields["may"]]
    for word in may:
        if word not in MAY:
            raise wrong(f"{place}, may", f"{word!r} is not one of {', '.join(MAY)}")
    locks = tuple(fields.get("locks", ("",)))
    if BACKUP in may and "" not in locks:
        problem = "a backup holds every etcd key: allow it in a rule without `locks`"
        raise wrong(f"{place}, may", problem)
    if GATEWAY in may and "" not in locks:
        problem = "a gateway can act as any client: allow it in a rule without `locks`"
        raise wrong(f"{place}, may", problem)
    if GATEWAY in may and (pattern := min(filter(is_pattern, who), default="")):
        problem = f"a gateway can act as any client: name each gateway instead of {pattern!r}"
        raise wrong(f"{place}, who", problem)
    for prefix in locks:
        if problem := _problem_of_prefix(prefix, who):
            raise wrong(f"{place}, locks", f"{prefix!r} {problem}")
    return Rule(who, frozenset(may), locks)


def _problem_of_prefix(prefix: str, who: frozenset[str]) -> str:
    if "*" in prefix:
        return "contains a *: write a plain prefix, without wildcards"
    _, *afters = re.split(f"{re.escape(PRINCIPAL)}|{re.escape(SUBJECT)}", prefix)
    if len(afters) > 1:
        return "has more than one placeholder"
    if afters and (not afters[0] or afters[0][0].isalnum()):
        return "needs a separator such as / after its placeholder, or ann would get anna's locks"
    issuers = {issuer_and_subject(entry)[0] for entry in who}
    if SUBJECT in prefix and (len(issuers) > 1 or issuers & {"", "*"}):
        return f"needs a `who` with tokens of one issuer only, since subjects are unique only there. {PRINCIPAL} works for any client"
    return ""
