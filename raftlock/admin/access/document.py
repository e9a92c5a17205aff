"""An access file's text, edited so that all other lines stay as they are.

tomlkit gathers the tables of an array in one place, and counts the comment above a table as part of
the one before. So it gets each table as a document of its own, and the comments between them as others.
"""

import re
from collections.abc import Iterator, Mapping, MutableMapping
from typing import Any

import tomlkit
from tomlkit import TOMLDocument
from tomlkit.exceptions import ParseError
from tomlkit.items import AoT

_BOM = "\ufeff"
_HEADER = re.compile(r"^(?=[ \t]*\[)", re.MULTILINE)


class Document:
    """A file that the server's parser has accepted, or an empty one."""

    def __init__(self, data: bytes) -> None:
        text = data.decode()
        self._bom = _BOM if text.startswith(_BOM) else ""
        self._newline = "\r\n" if 0 < text.count("\n") == text.count("\r\n") else "\n"
        text = text.removeprefix(_BOM).replace(self._newline, "\n")
        self._parts = list(_parts_of(text if text.endswith("\n") or not text else text + "\n"))

    def encode(self) -> bytes:
        """Return the file, with its byte order mark and line endings."""
        text = "".join(part.as_string() for part in self._parts)
        return (self._bom + text.replace("\n", self._newline)).encode()

    @property
    def keys(self) -> MutableMapping[str, Any]:
        """Return the `[keys]` table, which is added if there is none."""
        if not any("keys" in part for part in self._parts):
            self._insert(len(self._parts), "[keys]\n")
        table: MutableMapping[str, Any] = next(p["keys"] for p in self._parts if "keys" in p)
        return table

    def add_table(self, kind: str, fields: Mapping[str, Any]) -> None:
        """Add an `[[allow]]` or `[[quota]]` after the last table other than `[keys]`."""
        for part in self._parts:
            if kind in part and not isinstance(part[kind], AoT):
                inline = tomlkit.inline_table()
                inline.update(fields)
                part[kind].append(inline)
                return
        tables = [at for at, part in enumerate(self._parts, 1) if part.keys() - {"keys"}]
        at = max(tables) if tables and self._is_table(max(tables) - 1) else len(self._parts)
        self._insert(at, f"[[{kind}]]\n{tomlkit.dumps(fields)}")

    def remove_from_tables(self, name: str) -> None:
        """Remove a name from every `who`, and the tables that were for it alone."""
        for at, part in enumerate(self._parts):
            for tables in (part.get("allow", []), part.get("quota", [])):
                for number, table in reversed(list(enumerate(tables))):
                    who = table["who"]
                    if set([who] if isinstance(who, str) else who) != {name}:
                        while not isinstance(who, str) and name in who:
                            del who[who.index(name)]
                    elif isinstance(tables, AoT):
                        self._drop(at)
                    else:
                        del tables[number]

    def _is_table(self, at: int) -> bool:
        return any(isinstance(value, AoT) for value in self._parts[at].values())

    def _insert(self, at: int, text: str) -> None:
        before = "".join(part.as_string() for part in self._parts[:at])
        gap = "\n" if before and not before.endswith("\n\n") else ""
        self._parts[at:at] = [tomlkit.parse(gap), tomlkit.parse(text)]

    def _drop(self, at: int) -> None:
        """Remove a table and the blank line above it, but not the lines that are comments."""
        lines = self._parts[at].as_string().splitlines(keepends=True)
        comments = "".join(line for line in lines if line.lstrip().startswith("#"))
        self._parts[at] = tomlkit.parse(comments)
        if at and not comments and not self._parts[at - 1].as_string().strip():
            self._parts[at - 1] = tomlkit.document()


def _parts_of(text: str) -> Iterator[TOMLDocument]:
    pending = ""
    for piece in _HEADER.split(text):
        pending += piece
        lines = [f"{line}\n" for line in pending.split("\n")[:-1]]
        end = len(lines)
        while end and lines[end - 1].lstrip()[:1] in ("", "#"):
            end -= 1
        try:
            parts = [tomlkit.parse("".join(some)) for some in (lines[:end], lines[end:])]
        except ParseError:
            continue  # The bracket was inside a string of several lines.
        pending = ""
        yield from parts
    if pending:
        yield tomlkit.parse(pending)
