"""A node's configuration as options, with errors that point at the flag, variable or file line."""

import re
from collections.abc import Callable, Iterator, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import click

from raftlock.cli.connection_flags import Inherited
from raftlock.cli.params import Integer, UserPath, origin
from raftlock.server.config.access_file import read_access
from raftlock.server.config.load import ServerConfig, anchored, config_from
from raftlock.server.config.schema import SETTINGS, ConfigError, Setting
from raftlock.server.config.toml_file import read_file

EXTRAS = {
    # Looking for a submodule raises if its parent is missing.
    "etcd": ("ngh2 and protobuf", ("ngh2", "google", "google.protobuf")),
    "redis": ("lupa", ("lupa",)),
}
"""The packages and modules that each optional port needs."""


def options_of(settings: Sequence[Setting]) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Return a decorator that adds a flag for each setting."""

    def add(command: Callable[..., Any]) -> Callable[..., Any]:
        for setting in reversed(settings):
            bare: dict[str, Any] = {"is_flag": False, "flag_value": "on"} if setting.switch else {}
            command = click.option(
                setting.option,
                setting.name,
                # `raftlock --tls-ca … server` must not start a node without TLS.
                cls=Inherited,
                type=Integer(setting.low, setting.high) if setting.kind is int else str,
                envvar=setting.variable,
                **bare,
                metavar=_metavar(setting),
                help=_help(setting),
            )(command)
        return command

    return add


def settings_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --config, and a flag for each field of a node's configuration."""
    command = options_of(SETTINGS)(command)
    return click.option(
        "--config",
        "config_file",
        type=UserPath(exists=True, dir_okay=False, path_type=Path),
        envvar="RAFTLOCK_CONFIG",
        help="A TOML configuration file (see `raftlock config example`). Flags override environment variables, which override the file.",
    )(command)


def _help(setting: Setting) -> str:
    """Return the description, the choices and the default. Click adds a number's range."""
    if setting.default is None:
        return f"{setting.doc} Required."
    if setting.choices:
        return f"{setting.doc} {setting.allowed_first}; default: {setting.default}."
    return setting.doc if setting.default == "" else f"{setting.doc} Default: {setting.default}."


def _metavar(setting: Setting) -> str | None:
    if setting.switch:
        return "[on|off]"
    if setting.address:
        return "HOST:PORT"
    if setting.path:
        return "PATH"
    return "INTEGER" if setting.kind is int else None


def read_config(config_file: Path | None, flags: dict[str, Any]) -> ServerConfig:
    """Merge the file and flags. Raise UsageError naming the bad field and where it was set."""
    in_file: dict[str, Any] = {}
    given = {name: value for name, value in flags.items() if value is not None}
    try:
        if config_file is not None:
            in_file = anchored(read_file(config_file), config_file, given)
        return config_from({**in_file, **given})
    except ConfigError as error:
        if config_file is not None and error.field in in_file and error.field not in given:
            where = f"{config_file}{_line_of(config_file, error.field)}: {error.field}"
            raise click.UsageError(f"{where}: {error.problem}") from error
        raise usage_error(error, SETTINGS) from error


def usage_error(error: ConfigError, settings: Sequence[Setting]) -> click.UsageError:
    """Return an error that names the flag or variable of the bad setting."""
    where = error.field
    for setting in settings:
        if setting.name == error.field:
            where += f" ({origin(setting.name, setting.option, setting.variable)})"
    return click.UsageError(f"{where}: {error.problem}")


def check_access_file(path: str) -> None:
    """Raise ConfigError if there is an access file, and it or one of its JWKS files cannot be used."""
    for problem in jwks_problems(path, urls=False):
        raise ConfigError("access", problem)


def jwks_problems(path: str, *, urls: bool) -> Iterator[str]:
    """Read the access file if there is one, and yield why its issuers' JWKS URLs, or else their files, cannot be loaded."""
    for issuer in read_access(path).issuers if path else ():
        if issuer.has_url == urls:
            from raftlock.server.identity.jwks import JwksError, load_keys

            try:
                load_keys(issuer)
            except JwksError as error:
                yield f"jwks of {issuer.name}: {error}"


def need_extras(asked_by: str, **wanted: object) -> None:
    """Raise UsageError unless each wanted extra is installed. `asked_by` has {} for its name."""
    for extra, (packages, modules) in EXTRAS.items():
        if wanted[extra] and not all(map(find_spec, modules)):
            advice = f"needs {packages}: pip install 'raftlock[{extra}]'"
            raise click.UsageError(f"{asked_by.format(extra)} {advice}")


def _line_of(file: Path, field: str) -> str:
    """Return ", line N" if exactly one line sets a field. The TOML parser gives no positions."""
    begins = re.compile(rf"""\s*\[*\s*["']?{re.escape(field)}["']?\s*[=.\]]""")
    lines = file.read_text(errors="replace").split("\n")
    found = [number for number, line in enumerate(lines, 1) if begins.match(line)]
    return f", line {found[0]}" if len(found) == 1 else ""
