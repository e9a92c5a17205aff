"""`raftlock access show`: what an access file allows, and its likely mistakes."""

import difflib
import math
import time
from collections.abc import Sequence
from pathlib import Path

import click

from raftlock.cli.output import emit, printable, warn
from raftlock.cli.params import UserPath, json_option
from raftlock.replica.access.authorization import Access, Rights
from raftlock.replica.access.principals import (
    EVERYBODY,
    Issuer,
    is_pattern,
    issuer_and_subject,
)
from raftlock.replica.access.quotas import UNLIMITED, QuotaRule
from raftlock.server.config.access_file import read_access
from raftlock.server.config.access_keys import key_id, utc
from raftlock.server.config.schema import ConfigError


@click.command(name="show")
@click.argument("file", type=UserPath(exists=True, dir_okay=False, path_type=Path))
@json_option
def access_show(file: Path, as_json: bool) -> None:
    """Validate an access file and list its token issuers and each client's permissions and quota.

    \b
    Examples:
      raftlock access show /etc/raftlock/access.toml

    \b
    Exit codes:
      0   the file is valid
      2   the file is invalid or unreadable
    """
    try:
        access = read_access(str(file))
    except ConfigError as error:
        raise click.UsageError(error.problem) from error
    issuers = {f"{issuer.prefix}*": issuer for issuer in access.issuers}
    limited = {name for rule in _quota_rules(access) for name in rule.who} - {EVERYBODY}
    rights = {
        name: access.granted_to(name) if is_pattern(name) else access.rights(name)
        for name in [*sorted({*access.names, *issuers, *limited}), EVERYBODY]
    }
    described = {name: found._asdict() for name, found in rights.items()}
    lines = []
    for name, found in rights.items():
        lines.append("everybody else" if name == EVERYBODY else printable(name))
        if name in issuers:
            lines += [f"  {printable(line)}" for line in _describe_issuer(issuers[name])]
            described[name]["jwt"] = issuers[name]._asdict()
        lines += [f"  {printable(line)}" for line in _describe(found)]
        keys = access.keys_of(name)
        if len(keys) > 1 or keys.keys() & access.expiries_s.keys():
            lines += [f"  key     {key_id(one)}{_describe_expiry(at)}" for one, at in keys.items()]
            described[name]["keys"] = listed_keys(access, name)
        if limits := _limits_of(access, name):
            lines.append(
                "  quota   " + ", ".join(f"{key} {most:,}" for key, most in limits.items())
            )
            described[name]["quota"] = limits
    emit(as_json, described, "\n".join(lines))
    for warning in _likely_typos(access) + _names_without_effect(access):
        warn(warning)


def listed_keys(access: Access, name: str) -> list[dict[str, str | None]]:
    """Return a name's keys as JSON."""
    return [
        {"id": key_id(digest), "expires": None if at_s == math.inf else utc(at_s)}
        for digest, at_s in access.keys_of(name).items()
    ]


def _describe_expiry(at_s: float) -> str:
    if at_s == math.inf:
        return ""
    return f" {'expires' if time.time() < at_s else 'expired'} at {utc(at_s)}"


def _quota_rules(access: Access) -> Sequence[QuotaRule]:
    return access.quotas.rules if access.quotas else ()


def _limits_of(access: Access, name: str) -> dict[str, int]:
    """Return the quota of a principal, or that of each principal that a pattern matches."""
    quota = access.quotas.of(name) if access.quotas else UNLIMITED
    return {field: most for field, most in quota._asdict().items() if most is not None}


def _names_without_effect(access: Access) -> list[str]:
    """Return warnings for entries that are meant for tokens, and match none.

    These are not errors, so that removing an issuer takes effect even if its rules are left behind.
    """
    known = {"", "*", *(issuer.name for issuer in access.issuers)}
    warnings = []
    for name in sorted(
        {*access.names, *(n for rule in _quota_rules(access) for n in rule.who)} - {EVERYBODY}
    ):
        issuer, _ = issuer_and_subject(name)
        if issuer not in known:
            warnings.append(f"a rule names {name!r}, but no [[jwt]] table has the name {issuer!r}")
        elif name.endswith("*") and not is_pattern(name):
            warnings.append(
                f"the * in {name!r} is literal: only names that begin with jwt: match by prefix"
            )
    return warnings


def _likely_typos(access: Access) -> list[str]:
    """Return warnings for names in rules that resemble an unused key's name.

    These are not errors, because a name may also come from a certificate.
    """
    named = {name for rule in access.rules for name in rule.who}
    unnamed = {name.casefold(): name for name in sorted(access.key_owners - named)}
    known = {*access.names, EVERYBODY}
    limited = {name for rule in _quota_rules(access) for name in rule.who}
    return [
        f"a quota names {name!r}, which has no key and no rule: did you mean {near!r}?"
        for name in sorted(limited - known)
        if not is_pattern(name) and not issuer_and_subject(name)[0]
        for near in difflib.get_close_matches(name, sorted(known), 1, 0.8)
    ] + [
        f"a rule names {name!r}, which has no key: did you mean {unnamed[near]!r}?"
        for name in sorted(named - access.key_owners)
        for near in difflib.get_close_matches(name.casefold(), unnamed, 1, 0.8)
    ]


def _describe_issuer(issuer: Issuer) -> list[str]:
    audiences = " or ".join(issuer.audience)
    return [
        f"tokens  from {issuer.issuer} for {audiences}, named by {issuer.claim}",
        f"keys    {issuer.jwks}",
    ]


def _describe(rights: Rights) -> list[str]:
    """Describe a client's permissions, one per line."""
    words = {"lock": rights.lock, "read": rights.read, "force": rights.force}
    lines = [
        f"{word:<8}{'all names' if '' in begins else ', '.join(f'{b}…' for b in begins)}"
        for word, begins in words.items()
        if begins
    ]
    if rights.members:
        lines.append("members")
    if rights.backup:
        lines.append("backup")
    if rights.gateway:
        lines.append("gateway (can act as any client)")
    return lines or ["nothing"]
