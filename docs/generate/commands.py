"""The table of commands in docs/cli.md, from their `--help`."""

from collections.abc import Iterator

import click

from docs.generate import table
from raftlock.cli.main import main


def _rows(group: click.Group, path: tuple[str, ...] = ()) -> Iterator[tuple[str, str]]:
    for name in group.list_commands(click.Context(group)):
        command = group.commands[name]
        if isinstance(command, click.Group):
            yield from _rows(command, (*path, name))
        else:
            yield f"`{' '.join((*path, name))}`", command.get_short_help_str(limit=200)


def sections() -> dict[str, str]:
    """Return every command with its summary, in the order of `raftlock --help`."""
    return {"commands": table(("Command", "Purpose"), _rows(main))}
