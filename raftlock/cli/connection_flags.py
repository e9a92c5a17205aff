"""The flags that say how to reach the nodes. They are accepted before and after a subcommand.

The last one on the command line wins, and any flag wins over its environment variable. This module imports no client, so
that `raftlock --help` starts quickly.
"""

from collections.abc import Callable, Mapping
from typing import Any

import click
from click.core import ParameterSource

from raftlock.cli.params import Duration, UserPath
from raftlock.transport.environment import DEFAULT_ENDPOINTS, flag_of, variable_of

__all__ = [
    "Inherited",
    "credential_options",
    "endpoints_flag",
    "endpoints_option",
    "given",
    "group_options",
    "help_of",
    "tls_options",
    "variable_of",
]

_TLS_FILES = {
    "tls_ca": "Connect with TLS, and verify the nodes against the CA certificates in this file",
    "tls_cert": "Client certificate, for mTLS",
    "tls_key": "Private key of the client certificate",
}
_KEY_FILE = {
    "access_key_file": "Read the API key or JWT from this file instead of RAFTLOCK_ACCESS_KEY, and again before a JWT expires"
}
_FOR_COMMANDS = {
    "endpoints": ("HOST:PORT,…", "Client addresses of the nodes, separated by commas"),
    "timeout": ("DURATION", "How long to keep retrying while the cluster is unavailable"),
}


def help_of(name: str) -> str:
    """Return the help text of --endpoints or --timeout."""
    return f"{_FOR_COMMANDS[name][1]} (env: {variable_of(name)})."


def given(context: click.Context | None = None) -> dict[str, str]:
    """Return the connection flags read so far, by name. Nested commands share them."""
    context = context or click.get_current_context(silent=True)
    flags: dict[str, str] = {} if context is None else context.meta.setdefault(__name__, {})
    return flags


class Inherited(click.Option):
    """An option of a command that may also be given before the command's name."""

    def consume_value(
        self, ctx: click.Context, opts: Mapping[str, Any]
    ) -> tuple[Any, ParameterSource]:
        """Return the command's own flag, else the earlier one, else the variable or the default."""
        value, source = super().consume_value(ctx, opts)
        if source is not ParameterSource.COMMANDLINE and self.name in given(ctx):
            return given(ctx)[self.name], ParameterSource.COMMANDLINE
        return value, source


def _remember(context: click.Context, param: click.Parameter, value: str | None) -> str | None:
    if value is not None:
        given(context)[param.name] = value
    return value


def _file_options(
    command: Callable[..., Any], files: Mapping[str, str], *, expose_value: bool = False
) -> Callable[..., Any]:
    for name, text in reversed(list(files.items())):
        command = click.option(
            flag_of(name),
            type=UserPath(readable=False),
            metavar="FILE",
            expose_value=expose_value,
            callback=_remember,
            help=f"{text} (env: {variable_of(name)}).",
        )(command)
    return command


def tls_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --tls-ca, --tls-cert and --tls-key, which `raftlock.cli.tls.tls` reads."""
    return _file_options(command, _TLS_FILES)


def credential_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the TLS flags and --access-key-file, which `raftlock.cli.connect.access_key` reads."""
    return _file_options(command, _TLS_FILES | _KEY_FILE)


def endpoints_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --endpoints and --timeout, which the command receives, and the flags for TLS and the access key."""
    command = credential_options(command)
    command = click.option(
        "--timeout",
        cls=Inherited,
        type=Duration("100ms", "10m"),
        envvar="RAFTLOCK_TIMEOUT",
        default="10s",
        show_default=True,
        help=help_of("timeout"),
    )(command)
    return endpoints_flag(command)


def endpoints_flag(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add only --endpoints."""
    return click.option(
        "--endpoints",
        cls=Inherited,
        envvar=variable_of("endpoints"),
        default=",".join(DEFAULT_ENDPOINTS),
        show_default=True,
        metavar="HOST:PORT,…",
        help=help_of("endpoints"),
    )(command)


def group_options(group: Callable[..., Any]) -> Callable[..., Any]:
    """Add every connection flag to a group, whose function takes them as `**flags`. The command that uses one checks it."""
    for name, (metavar, _) in _FOR_COMMANDS.items():
        group = click.option(
            flag_of(name),
            metavar=metavar,
            callback=_remember,
            help=help_of(name),
        )(group)
    return _file_options(group, _TLS_FILES | _KEY_FILE, expose_value=True)
