"""Parses the `[[jwt]]` tables of the access file."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from raftlock.replica.access.principals import Issuer
from raftlock.server.config.access_fields import Wrong, only_known, tables_of, texts_of
from raftlock.server.config.user_paths import expand
from raftlock.transport.hosts import is_loopback

ISSUERS_MAX = 32
"""Each has a label in the metrics, and may have a process that fetches its keys."""
_NAME = re.compile(r"[A-Za-z0-9_.-]{1,32}")
_DEFAULTS = {"name": "default", "claim": "sub"}
_REQUIRED = ("issuer", "audience", "jwks")
_FOR_URL = ("jwks_ca", "jwks_token_file")


def issuers_of(content: Mapping[str, Any], folder: Path, wrong: Wrong) -> tuple[Issuer, ...]:
    """Return the issuers of a decoded access file. Its paths are relative to `folder`."""
    tables = tables_of(content, "jwt", wrong)
    if len(tables) > ISSUERS_MAX:
        raise wrong("jwt", f"there are {len(tables)} tables; the limit is {ISSUERS_MAX}")
    issuers: list[Issuer] = []
    for number, raw in enumerate(tables, 1):
        place = f"jwt {number}"
        issuer = _issuer(raw, folder, place, wrong)
        if any(issuer.name == earlier.name for earlier in issuers):
            raise wrong(place, f"the name {issuer.name!r} is taken: give each table its own name")
        if any(issuer.issuer == earlier.issuer for earlier in issuers):
            problem = "an earlier table has the same issuer: list all its audiences there"
            raise wrong(place, problem)
        issuers.append(issuer)
    return tuple(issuers)


def _issuer(raw: Mapping[str, Any], folder: Path, place: str, wrong: Wrong) -> Issuer:
    only_known(raw, Issuer._fields, place, wrong)
    for field in _REQUIRED:
        if field not in raw:
            raise wrong(place, f"{field} is missing")
    audience = tuple(one.strip() for one in texts_of(raw["audience"], f"{place}, audience", wrong))
    if not audience or not all(audience):
        raise wrong(f"{place}, audience", 'it is empty: write one such as "raftlock"')
    texts = dict(_DEFAULTS)
    for field in raw.keys() - {"audience"}:
        if not isinstance(raw[field], str) or not raw[field].strip():
            raise wrong(f"{place}, {field}", "expected a string that is not empty")
        texts[field] = raw[field].strip()
    if not _NAME.fullmatch(texts["name"]):
        raise wrong(f"{place}, name", "expected 1 to 32 letters, digits, dots, - or _")
    has_url = "://" in texts["jwks"]
    for field in ("jwks", *_FOR_URL):
        try:
            if field == "jwks" and has_url:
                _check_url(texts[field])
            elif field in texts:
                texts[field] = _path(texts[field], folder)
        except ValueError as error:
            raise wrong(f"{place}, {field}", str(error)) from None
        if field in _FOR_URL and field in texts and not has_url:
            raise wrong(f"{place}, {field}", "it applies only if jwks is a URL")
    return Issuer(audience=audience, **texts)


def _path(text: str, folder: Path) -> str:
    # A secret that was pasted here would be quoted by the error about a missing file.
    if text.startswith(("{", "-----", "eyJ")):
        raise ValueError("expected the path of a file, not its contents")
    return str((folder / expand(text)).absolute())


def _check_url(text: str) -> None:
    url = urlsplit(text)
    if not re.fullmatch(r"[!-~]+", text) or not url.hostname or url.port == 0:
        raise ValueError("expected a URL such as https://login.example.com/jwks.json")
    if url.username is not None:
        raise ValueError("the URL must not contain a user or password: use jwks_token_file")
    if url.scheme != "https" and not (url.scheme == "http" and is_loopback(url.hostname)):
        raise ValueError("the URL must use https, or anybody on the network could replace the keys")
