"""Names of principals, and how the access file names groups of them.

The principal of a JWT is `jwt:ISSUER:SUBJECT`. An issuer's name has no colon, and no API key or
certificate gets a name with this prefix, so a token can never stand for anybody else.
"""

import hashlib
from collections.abc import Iterable
from typing import NamedTuple

from raftlock_wire.ids import JWT_PRINCIPAL_PREFIX

EVERYBODY = "*"
"""In `who`: any client that is accepted, even one without a name."""
UNKNOWN_KEY, EXPIRED_KEY = "the API key is not in the access file", "the API key has expired"
PRINCIPAL, SUBJECT = "{principal}", "{subject}"
"""In a prefix of `locks`: the client's whole name, and the part that its token's claim gave."""


class Issuer(NamedTuple):
    """One `[[jwt]]` of the access file."""

    name: str
    issuer: str
    audience: tuple[str, ...]
    claim: str
    jwks: str
    """A URL, or an absolute path."""
    jwks_ca: str = ""
    jwks_token_file: str = ""

    @property
    def prefix(self) -> str:
        """Return how the names of its principals begin."""
        return f"{JWT_PRINCIPAL_PREFIX}{self.name}:"

    @property
    def has_url(self) -> bool:
        """Return whether its keys are fetched, rather than read from a file."""
        return not self.jwks.startswith("/")


class TokenVerdict(NamedTuple):
    """What the server has found out about the JWT in a hello. It has a principal or a reason."""

    principal: str = ""
    expires_in_ms: int = 0
    reason: str = ""
    why: str = ""


def issuer_and_subject(principal: str) -> tuple[str, str]:
    """Split the name of a token's principal. Any other name gives two empty strings."""
    if not principal.startswith(JWT_PRINCIPAL_PREFIX):
        return "", ""
    issuer, _, subject = principal.removeprefix(JWT_PRINCIPAL_PREFIX).partition(":")
    return issuer, subject


def is_pattern(entry: str) -> bool:
    """Return whether an entry of `who` matches by prefix. In a certificate's name, `*` is literal."""
    return entry == EVERYBODY or (entry.startswith(JWT_PRINCIPAL_PREFIX) and entry.endswith("*"))


class WhoIndex[T]:
    """Finds the tables whose `who` matches a principal, without visiting the others."""

    def __init__(self, tables: Iterable[tuple[Iterable[str], T]]) -> None:
        self._exact: dict[str, list[T]] = {}
        self._by_prefix: dict[str, list[T]] = {}
        for who, value in tables:
            for entry in who:
                if is_pattern(entry):
                    self._by_prefix.setdefault(entry[:-1], []).append(value)
                else:
                    self._exact.setdefault(entry, []).append(value)
        self._lengths = sorted({len(prefix) for prefix in self._by_prefix}, reverse=True)

    def lookup(self, principal: str) -> list[T]:
        """Return a value for each entry that matches: exact ones first, then by falling length of prefix."""
        found = list(self._exact.get(principal, ()))
        for length in self._lengths:
            if length <= len(principal):
                found += self._by_prefix.get(principal[:length], ())
        return found


def own_prefixes(prefixes: tuple[str, ...], principal: str) -> tuple[str, ...]:
    """Fill in the placeholders of lock prefixes, and leave out those that this principal cannot have."""
    found = []
    for prefix in prefixes:
        placeholder = PRINCIPAL if PRINCIPAL in prefix else SUBJECT
        before, present, after = prefix.partition(placeholder)
        if not present:
            found.append(prefix)
            continue
        name = principal if placeholder == PRINCIPAL else issuer_and_subject(principal)[1]
        # With "users/{subject}/", the subject "ann/x" would get locks that belong to "ann".
        if name and after[:1] not in name:
            found.append(before + name + after)
    return tuple(found)


def digest_of(key: str) -> str:
    """Return the hexadecimal hash of a key. The access file stores only hashes."""
    return hashlib.sha256(key.encode()).hexdigest()
