"""Escapes user-supplied text in JSON and CSV, so that terminals and spreadsheets do not act on it."""

import json
from typing import Any

from raftlock.cli.output import printable

_NEEDS_APOSTROPHE = (*"=+-@'", *"\uff1d\uff0b\uff0d\uff20")
"""What starts a formula, also in its full-width form, and the apostrophe itself: readers can always strip the first one."""


def json_text(value: Any, *, sort_keys: bool = False) -> str:
    """Return a value as one line of JSON. Letters of any script stay readable; control characters are escaped."""
    text = json.dumps(value, ensure_ascii=False, sort_keys=sort_keys)
    if text.isprintable():
        return text
    # JSON itself only escapes the characters below the space: not DEL, C1 controls or direction overrides.
    return "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in text)


def csv_cell(value: Any) -> Any:
    """Return a value for a CSV cell. Text that a spreadsheet would evaluate gets an apostrophe before it."""
    if isinstance(value, dict | list):
        return json_text(value)
    if not isinstance(value, str):
        return value
    text = printable(value)
    return f"'{text}" if text.lstrip().startswith(_NEEDS_APOSTROPHE) else text
