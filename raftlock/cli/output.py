"""Output as text or JSON, error messages and exit codes."""

import json
import os
import signal
import sys
from collections.abc import Container, Sequence
from typing import Any, NoReturn

import click

EXIT_ERROR = 1
EXIT_USAGE = 2
EXIT_UNAVAILABLE = 69
"""No node is reachable, or there is no leader (sysexits.h: EX_UNAVAILABLE)."""
EXIT_NOT_HELD = 3
"""Nobody holds the lock, or not under that token."""
EXIT_NOT_ACQUIRED = 75
"""The lock was not acquired in time (sysexits.h: EX_TEMPFAIL)."""
EXIT_INTERRUPTED = 130
EXIT_PIPE_CLOSED = 141
"""The reader of stdout exited: 128 + SIGPIPE, as with other commands piped into `head`."""


def emit(as_json: bool, values: dict[str, Any], text: str) -> None:
    """Print `values` as JSON, or else `text`."""
    click.echo(json.dumps(values) if as_json else text)


def counted(count: int, one: str, many: str = "") -> str:
    """Return a count with its noun. `many` is the plural, if irregular."""
    return f"{count} {one if count == 1 else many or one + 's'}"


def aligned(rows: Sequence[Sequence[str]], *, right: Container[int] = ()) -> list[str]:
    """Return rows as aligned lines, with the columns in `right` flush right. The last is not padded."""
    widths = [*(max(map(len, column)) for column in zip(*rows, strict=True))][:-1]
    return [
        "  ".join(
            cell.rjust(width) if at in right else cell.ljust(width)
            for at, (cell, width) in enumerate(zip(row, [*widths, 0], strict=True))
        )
        for row in rows
    ]


def printable(text: str) -> str:
    """Return text that is safe on a terminal: control characters, line breaks and invisible characters are escaped."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def printable_lines(message: str) -> str:
    """Return a message that is safe on a terminal and keeps its line breaks."""
    return "\n".join(map(printable, message.split("\n")))


def warn(message: str) -> None:
    """Write a message to stderr. It may quote anything that a user or a node supplied."""
    click.echo(f"raftlock: {printable_lines(message)}", err=True)


def die_of(number: int, *, whole_group: bool = False) -> NoReturn:
    """End this process by a signal. A shell stops its script at Ctrl-C only if the command died of it."""
    if sys.platform != "win32":
        import resource

        # A core dump of this process would overwrite that of the command that crashed.
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if number != signal.SIGKILL:
            signal.signal(number, signal.SIG_DFL)
        os.kill(0 if whole_group else os.getpid(), number)
    # Also reached by the first process of a container, which the kernel shields from its own signals.
    os._exit(128 + number)


def fail(
    message: str, code: int = EXIT_ERROR, *, answered: bool = False, **values: Any
) -> NoReturn:
    """Print an error and exit.

    With --json, also print an error object to stdout, unless the command has already `answered`.
    """
    context = click.get_current_context(silent=True)
    if not answered and context is not None and context.params.get("as_json"):
        click.echo(json.dumps({"status": "ERROR", "error": message, **values}))
    warn(message)
    sys.exit(code)
