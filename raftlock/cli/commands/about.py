"""`raftlock version` and `raftlock completion`."""

import platform
from importlib.metadata import version as version_of

import click
from click.shell_completion import get_completion_class

from raftlock.cli.output import emit
from raftlock.cli.params import json_option
from raftlock_wire.limits import PROTOCOL_VERSION

SHELLS = ("bash", "zsh", "fish")


@click.command()
@json_option
def version(as_json: bool) -> None:
    """Print the versions of raftlock, its protocol and Python.

    \b
    Example:
      raftlock version --json
    """
    values = {
        "raftlock": version_of("raftlock"),
        "protocol": PROTOCOL_VERSION,
        "python": platform.python_version(),
    }
    emit(as_json, values, "\n".join(f"{name} {value}" for name, value in values.items()))


@click.command()
@click.argument("shell", type=click.Choice(SHELLS))
@json_option
def completion(shell: str, as_json: bool) -> None:
    """Print a shell completion script for bash, zsh or fish.

    \b
    Examples:
      raftlock completion bash > /etc/bash_completion.d/raftlock
      eval "$(raftlock completion zsh)"    # in ~/.zshrc, after compinit
      raftlock completion fish > ~/.config/fish/completions/raftlock.fish
    """
    found = get_completion_class(shell)
    assert found is not None
    main = click.get_current_context().find_root().command
    script = found(main, {}, "raftlock", "_RAFTLOCK_COMPLETE").source()
    emit(as_json, {"shell": shell, "script": script}, script)
