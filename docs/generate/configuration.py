"""The tables of docs/configuration.md, from the list of settings that a node itself reads."""

import re

from docs.generate import table
from raftlock.server.config.schema import SETTINGS, Setting

GROUPS = {
    "Node and network": (),
    "Security": ("tls_", "access", "insecure"),
    "Raft and storage": ("heartbeat_", "election_", "segment_", "snapshot_"),
    "Audit log": ("audit",),
    "Logging and metrics": ("log_", "metrics"),
}
"""Each heading with the prefixes of its settings. The first takes all the others."""
_UNITS = {"PiB": 50, "TiB": 40, "GiB": 30, "MiB": 20, "KiB": 10}
_LITERAL = re.compile(
    r"`[^`]*`|(?P<bare>\b[a-z]+(?:_[a-z]+)+\b|\w+://[A-Z/]+|\w+:(?:DAYS|CLASS|kms)|(?:\*|locks)\.example\.com)"
)
"""What is plain text in `--help` and code in Markdown: names of settings, and example values."""


def sections() -> dict[str, str]:
    """Return one table of settings for each group."""
    header = ("Setting", "Default", "Description")
    tables = (
        f"## {group}\n\n{table(header, (_row(s) for s in SETTINGS if _group(s) == group))}"
        for group in GROUPS
    )
    return {"settings": "\n\n".join(tables)}


def _group(setting: Setting) -> str:
    matches = (group for group, prefixes in GROUPS.items() if setting.name.startswith(prefixes))
    return next(matches, next(iter(GROUPS)))


def _row(setting: Setting) -> tuple[str, str, str]:
    text = _LITERAL.sub(lambda m: f"`{m[0]}`" if m["bare"] else m[0], setting.doc)
    if setting.choices:
        text += f" Values: {', '.join(f'`{choice}`' for choice in setting.choices)}."
    elif setting.kind is int:
        text += f" Range: {_number(setting, setting.low)} to {_number(setting, setting.high)}."
    if setting.flag:
        text += f" Flag: `{setting.flag}`."
    return f"`{setting.name}`", _default(setting), text


def _default(setting: Setting) -> str:
    match setting.default:
        case None:
            return "required"
        case "":
            return "none"
        case int(number) if (size := _number(setting, number)).endswith("iB"):
            return f"`{number}` ({size})"
        case value:
            return f"`{value}`"


def _number(setting: Setting, number: int) -> str:
    if number and setting.name.endswith(("_size", "_bandwidth")):
        for unit, shift in _UNITS.items():
            if number % (1 << shift) == 0:
                return f"{number >> shift} {unit}"
    return f"{number:,}"
