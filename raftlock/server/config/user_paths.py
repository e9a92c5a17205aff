"""Paths in a node's configuration, where no shell has expanded `~` or removed quotes."""

import os
from pathlib import Path

_SHELL_SYNTAX = {
    "~": "names a home directory that does not exist",
    "$": "starts with an unexpanded shell variable",
    '"': "starts with a literal quote",
    "'": "starts with a literal quote",
}


def expand(text: str) -> str:
    """Return the path that `text` means. Raise ValueError, whose text follows the path in a message."""
    if "\0" in text:
        raise ValueError("contains a NUL character")
    path = os.path.expanduser(text.strip())  # noqa: PTH111 - Path would drop a leading ./
    if problem := _SHELL_SYNTAX.get(path[:1]):
        raise ValueError(f"{problem}; if that is its real name, put ./ before it")
    return path


def data_directory(text: str) -> Path:
    """Return the directory that `text` means. Raise ValueError like `expand`."""
    if not text.strip():
        raise ValueError('is empty: name a directory ("." is the current one)')
    path, literal = Path(expand(text)), Path(text)
    # A node that starts on an empty directory beside its real one has lost its votes and its log.
    if path != literal and _has_entries(literal):
        raise ValueError(
            f"means {path}, but there is data in {str(literal.absolute())!r}: "
            "move that directory there, or give its absolute path"
        )
    if path.name != path.name.rstrip():
        raise ValueError("ends in white space")
    # Path drops the ./ of ./~x, and what is left would be expanded by the next process that is given it.
    first = str(path)[0]
    return path.absolute() if first in _SHELL_SYNTAX or first.isspace() else path


def _has_entries(directory: Path) -> bool:
    try:
        return any(directory.iterdir())
    except OSError:
        # This user could not have kept a node's data there either.
        return False
