"""The access key that commands authenticate with, from a file or the environment."""

import os
from pathlib import Path

import click

from raftlock.cli.connection_flags import file_of, source_of
from raftlock.client import arguments
from raftlock_wire.limits import AUTH_SIZE_MAX

VARIABLE = "RAFTLOCK_ACCESS_KEY"
_READ_SIZE_MAX = 2 * AUTH_SIZE_MAX


def access_key() -> str | None:
    """Return the key in the file that the flag names, or else in the variable. Raise UsageError."""
    path = file_of("access_key_file")
    if not path:
        text = os.environ.get(VARIABLE, "")
        return _checked(text, VARIABLE) if text.strip() else None
    where = f"{source_of('access_key_file')}: {path}"
    try:
        with Path(path).open(encoding="utf-8") as file:
            return _checked(file.read(_READ_SIZE_MAX), where)
    except OSError as error:
        raise click.UsageError(f"{where}: {error.strerror}") from error
    except UnicodeDecodeError as error:
        raise click.UsageError(f"{where}: not a valid API key: save the file as UTF-8") from error


def _checked(text: str, where: str) -> str | None:
    try:
        return arguments.access_key(text)
    except ValueError as error:
        raise click.UsageError(f"{where}: not a valid API key") from error
