"""The table of commands in docs/cli.md, from their `--help`."""

from collections.abc import Iterator

import click

from docs.generate import table
from raftlock.cli.main import main


def _rows(group: click.Group) -> Iterator[tuple[str, str]]:
    for name in group.list_commands(click.Context(group)):
        command = group.commands[name]
        purpose = command.get_short_help_str(limit=200)
        if isinstance(command, click.Group):
            names = ", ".join(f"`{each}`" for each in command.list_commands(click.Context(command)))
            purpose = f"{purpose.removesuffix('.')}: {names}."
        yield f"`{name}`", purpose


def sections() -> dict[str, str]:
    """Return every command with its summary and subcommands, in the order of `raftlock --help`."""
    return {"commands": table(("Command", "Purpose"), _rows(main))}
