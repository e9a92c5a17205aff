"""Escapes user-supplied text in JSON and CSV, so that terminals and spreadsheets do not act on it."""

import json
from typing import Any

from raftlock.cli.output import printable

_NEEDS_APOSTROPHE = (*"=+-@'", *"\uff1d\uff0b\uff0d\uff20")
"""What starts a formula, also in its full-width form, and the apostrophe itself: readers can always strip the first one."""
FIELDS_KEPT_MAX = 4_096
_ENCODERS = {sort: json.JSONEncoder(ensure_ascii=False, sort_keys=sort) for sort in (False, True)}


def json_text(value: Any, *, sort_keys: bool = False) -> str:
    """Return a value as one line of JSON. Letters of any script stay readable; control characters are escaped."""
    text = _ENCODERS[sort_keys].encode(value)
    if text.isprintable():
        return text
    # JSON itself only escapes the characters below the space: not DEL, C1 controls or direction overrides.
    return "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in text)


def csv_cell(value: Any) -> Any:
    """Return a value for a CSV cell. Text that a spreadsheet would evaluate gets an apostrophe before it."""
    if not isinstance(value, str):
        return json_text(value) if isinstance(value, (dict, list)) else value
    text = printable(value)
    return f"'{text}" if text.lstrip().startswith(_NEEDS_APOSTROPHE) else text


def csv_field(value: Any) -> str:
    """Return a value's `csv_cell` as it stands between commas (RFC 4180)."""
    # A cell has no line breaks, which would need quotes too.
    text = str(csv_cell(value))
    return '"' + text.replace('"', '""') + '"' if "," in text or '"' in text else text


class CsvFields(dict[str, str]):
    """The `csv_field` of any text. Most texts recur, and this is faster than `lru_cache`."""

    def __missing__(self, text: str) -> str:
        if len(self) >= FIELDS_KEPT_MAX:
            self.clear()
        field = self[text] = csv_field(text)
        return field


def without_empty(row: dict[str, Any]) -> dict[str, Any]:
    """Return a row without its empty fields."""
    return {name: value for name, value in row.items() if value is not None and value != ""}
