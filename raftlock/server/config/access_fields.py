"""Checks that the tables of the access file share."""

import difflib
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from raftlock.server.config.schema import ConfigError
from raftlock_wire.ids import JWT_PRINCIPAL_PREFIX
from raftlock_wire.limits import PRINCIPAL_SIZE_MAX

type Wrong = Callable[[str, str], ConfigError]
"""Makes the error for a place in the file and a problem."""


def tables_of(content: Mapping[str, Any], name: str, wrong: Wrong) -> list[dict[str, Any]]:
    """Return the tables that begin with [[name]]."""
    tables = content.get(name, [])
    if not isinstance(tables, list) or not all(isinstance(table, dict) for table in tables):
        raise wrong(name, f"expected an array of tables: begin each with [[{name}]]")
    return tables


def only_known(raw: Mapping[str, Any], known: Sequence[str], place: str, wrong: Wrong) -> None:
    """Refuse a field that is not one of `known`."""
    for field, value in raw.items():
        if field not in known:
            if isinstance(value, str) and value.lstrip().lower().startswith("sha256:"):
                raise wrong(place, f"the key of {field!r} is misplaced: move its line below [keys]")
            near = difflib.get_close_matches(field, known, 1)
            hint = f"did you mean {near[0]}?" if near else f"the fields are {', '.join(known)}"
            raise wrong(place, f"{field!r} is not known; {hint}")


def texts_of(value: Any, place: str, wrong: Wrong) -> list[str]:
    """Return a list of strings, of which a single one may be written without brackets."""
    texts = [value] if isinstance(value, str) else value
    if not isinstance(texts, list) or not all(isinstance(text, str) for text in texts):
        raise wrong(place, 'expected a list of strings, such as ["billing"]')
    return texts


def who_of(value: Any, place: str, wrong: Wrong) -> frozenset[str]:
    """Return the names and patterns of a `who` field."""
    entries = texts_of(value, place, wrong)
    for entry in entries:
        if problem := _problem_of_size(entry):
            raise wrong(place, problem)
        if not entry.startswith(JWT_PRINCIPAL_PREFIX):
            continue
        if "*" in entry[:-1]:
            raise wrong(place, f"{entry!r}: a * may only stand at the end")
        if entry.count(":") < 2 and entry != f"{JWT_PRINCIPAL_PREFIX}*":
            raise wrong(place, f'{entry!r}: write "jwt:NAME:SUBJECT", or "jwt:NAME:*" for all')
    return frozenset(entries)


def problem_of_name(name: str) -> str:
    """Return why an API key cannot have this name, or "" if it can."""
    if name.startswith(JWT_PRINCIPAL_PREFIX):
        return f"names that begin with {JWT_PRINCIPAL_PREFIX} are reserved for tokens"
    return _problem_of_size(name)


def _problem_of_size(name: str) -> str:
    fits = 1 <= len(name.encode()) <= PRINCIPAL_SIZE_MAX
    return "" if fits else f"a name must be 1 to {PRINCIPAL_SIZE_MAX} bytes long"
