"""Command groups that import each command on first use.

`raftlock lock` runs in shell loops, and must not pay for importing the server or the audit code.
"""

import contextlib
import gc
import signal
from collections.abc import Iterator, Mapping, MutableMapping
from importlib import import_module

import click

from raftlock.cli.output import die_of


@contextlib.contextmanager
def importing() -> Iterator[None]:
    """Import modules quickly. A loop of short locks spends most of its time here, and Ctrl-C must stop it.

    What an import creates lives until the exit, so the garbage collector is kept away from it.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    except KeyboardInterrupt:
        die_of(signal.SIGINT)
    finally:
        gc.freeze()
        if was_enabled:
            gc.enable()


class Commands(MutableMapping[str, click.Command]):
    """A mapping of names to commands, each imported on first access."""

    def __init__(self, places: Mapping[str, str]) -> None:
        """`places` maps each name to MODULE:ATTRIBUTE, relative to `raftlock.cli`."""
        self._found: dict[str, click.Command | str] = dict(places)

    def __getitem__(self, name: str) -> click.Command:
        found = self._found[name]
        if isinstance(found, str):
            module, _, attribute = found.partition(":")
            with importing():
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
    """A group whose help lists each command with its untruncated summary."""

    def summaries(self, ctx: click.Context) -> dict[str, list[tuple[str, str]]]:
        """Return the commands' names and summaries, by the title of their section."""
        return {"Commands": [(name, self._summary(name)) for name in self.list_commands(ctx)]}

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write one list per section."""
        for title, rows in self.summaries(ctx).items():
            with formatter.section(title):
                formatter.write_dl(rows)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find a command. If the name is unknown and resembles none, list the available ones."""
        try:
            return super().resolve_command(ctx, args)
        except click.NoSuchCommand as error:
            if error.possibilities:
                raise
            message = f"{error.message} Available commands: {', '.join(self.list_commands(ctx))}."
            raise click.NoSuchCommand(error.command_name, message, ctx=ctx) from error

    def _summary(self, name: str) -> str:
        try:
            return self.commands[name].get_short_help_str(limit=200)
        except ModuleNotFoundError as error:
            # Help must still work in a client-only installation.
            return f"Needs {error.name}, which is not installed."
