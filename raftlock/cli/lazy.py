"""Groups of commands, whose modules are imported when they are called.

`raftlock lock` in a shell script should not wait for what reads an audit: that alone was two thirds of its start.
"""

from collections.abc import Iterator, Mapping, MutableMapping, Sequence
from importlib import import_module

import click


class Commands(MutableMapping[str, click.Command]):
    """Commands by name, each imported when somebody asks for it."""

    def __init__(self, places: Mapping[str, str]) -> None:
        """`places`: names of commands to MODULE:ATTRIBUTE, a module of `raftlock.cli`."""
        self._found: dict[str, click.Command | str] = dict(places)

    def __getitem__(self, name: str) -> click.Command:
        found = self._found[name]
        if isinstance(found, str):
            module, _, attribute = found.partition(":")
            found = getattr(import_module(f"raftlock.cli.{module}"), attribute)
            assert isinstance(found, click.Command)
            self._found[name] = found
        return found

    def __setitem__(self, name: str, command: click.Command) -> None:
        self._found[name] = command

    def __delitem__(self, name: str) -> None:
        del self._found[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._found)

    def __len__(self) -> int:
        return len(self._found)


class Group(click.Group):
    """Commands that are listed with the first sentence of their help, whole."""

    sections: Mapping[str, Sequence[str]] = {}
    """Titles and what stands below each; without any, all commands stand below one."""

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write one list a section."""
        for title, names in (self.sections or {"Commands": self.list_commands(ctx)}).items():
            with formatter.section(title):
                formatter.write_dl([(name, self._summary(name)) for name in names])

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command. One that is none, and like none, is told which there are."""
        try:
            return super().resolve_command(ctx, args)
        except click.NoSuchCommand as error:
            if error.possibilities:
                raise
            said = f"{error.message} Available commands: {', '.join(self.list_commands(ctx))}."
            raise click.NoSuchCommand(error.command_name, said, ctx=ctx) from error

    def _summary(self, name: str) -> str:
        try:
            return self.commands[name].get_short_help_str(limit=200)
        except ModuleNotFoundError as error:
            # Where only the client is installed the others are listed all the same.
            return f"Needs {error.name}, which is not installed."
