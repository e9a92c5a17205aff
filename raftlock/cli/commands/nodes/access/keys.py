"""The commands that create and revoke API keys. They import the editor when they run, since only it needs tomlkit."""

import math
import os
import re
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import click

from raftlock.cli.commands.nodes.access.show import listed_keys
from raftlock.cli.output import EXIT_USAGE, emit, fail, warn
from raftlock.cli.params import Duration, Text, UserPath, json_option
from raftlock.replica.access.authorization import LOCK, MAY
from raftlock.replica.access.principals import EVERYBODY, digest_of
from raftlock.replica.access.quotas import Quota
from raftlock.server.config.access_fields import problem_of_name
from raftlock.server.config.access_file import new_key
from raftlock.server.config.access_keys import KEY_ID_SIZE, entry_of, key_id


def _name(_context: click.Context, _parameter: click.Parameter, name: str) -> str:
    if (name := name.strip()) == EVERYBODY:
        raise click.BadParameter(f"{EVERYBODY} is reserved: in a rule it matches every client")
    return name


def _key_owner(context: click.Context, parameter: click.Parameter, name: str) -> str:
    if problem := problem_of_name(name := _name(context, parameter, name)):
        raise click.BadParameter(problem)
    return name


def _quota(_: click.Context, __: click.Parameter, given: tuple[str, ...]) -> dict[str, int | str]:
    limits: dict[str, int | str] = {}
    for one in given:
        found = re.fullmatch(r"\s*([\w-]+)\s*=\s*(\d{1,18}|unlimited)\s*", one.lower(), re.ASCII)
        if found is None or (field := found[1].replace("-", "_")) not in Quota._fields:
            fields = ", ".join(Quota._fields)
            raise click.BadParameter(f"{one!r}: write FIELD=NUMBER, where FIELD is one of {fields}")
        limits[field] = int(found[2]) if found[2].isdigit() else found[2]
    return limits


_file_argument = click.argument("file", type=UserPath(exists=True, path_type=Path))
_key_file_option = click.option(
    "--key-file",
    type=UserPath(dir_okay=False, path_type=Path),
    help="Write the key to this new file, with mode 0600, instead of stdout.",
)


@click.command()
@_file_argument
@click.argument("name", type=Text(), callback=_key_owner)
@click.option(
    "--prefix",
    "prefixes",
    type=Text(),
    multiple=True,
    help="A prefix of its locks. Repeatable.  [default: NAME/]",
)
@click.option("--all-locks", is_flag=True, help="Allow every lock instead.")
@click.option(
    "--may",
    type=click.Choice(MAY, case_sensitive=False),
    multiple=True,
    default=[LOCK],
    show_default=True,
    help="A permission. Repeatable.",
)
@click.option(
    "--quota",
    multiple=True,
    metavar="FIELD=N",
    callback=_quota,
    help="A limit, such as locks=1000. Repeatable.",
)
@_key_file_option
@json_option
def add(
    file: Path,
    name: str,
    prefixes: tuple[str, ...],
    all_locks: bool,
    may: tuple[str, ...],
    quota: dict[str, int | str],
    key_file: Path | None,
    as_json: bool,
) -> None:
    """Add a team with a key, a prefix and a quota.

    FILE is an access file, or the folder that `raftlock init` wrote. The key is printed once.

    \b
    Example:
      raftlock access add access.toml billing --quota locks=1000
    """
    from raftlock.admin.access import teams

    prefixes = tuple(prefix.strip() for prefix in prefixes)
    if "" in prefixes or (all_locks and prefixes):
        raise click.UsageError("give either --all-locks, or a --prefix that is not empty")
    key, prefixes = new_key(), () if all_locks else prefixes or (f"{name}/",)
    change = partial(teams.add, name=name, key=key, may=may, prefixes=prefixes, quota=quota)
    _edit(file, name, change, as_json, key=key, key_file=key_file)


@click.command()
@_file_argument
@click.argument("name", type=Text(), callback=_key_owner)
@click.option(
    "--overlap",
    type=Duration("0", "365d", forever=True),
    default="24h",
    show_default=True,
    help="How long from now the old keys stay valid. Nodes of 0.2.0 accept only 0 and forever.",
)
@_key_file_option
@json_option
def rotate(file: Path, name: str, overlap: float, key_file: Path | None, as_json: bool) -> None:
    """Give a team a new key, and let its old ones expire.

    \b
    Example:
      raftlock access rotate access.toml billing --overlap 2h
    """
    from raftlock.admin.access import teams

    key, now_s = new_key(), time.time()
    until_s = math.ceil(now_s + overlap) if 0 < overlap < math.inf else now_s + overlap
    change = partial(teams.rotate, name=name, key=key, now_s=now_s, until_s=until_s)
    _edit(file, name, change, as_json, key=key, key_file=key_file)


@click.command()
@_file_argument
@click.argument("name", type=Text(), callback=_name)
@click.option(
    "--key", "wanted", metavar="ID", help="Revoke only the key whose hash begins with this."
)
@click.option("--force", is_flag=True, help="Revoke even the last administrator.")
@json_option
def revoke(file: Path, name: str, wanted: str | None, force: bool, as_json: bool) -> None:
    """Remove a team's keys, rules and quota, or one key.

    \b
    Example:
      raftlock access revoke access.toml billing
    """
    from raftlock.admin.access import teams

    if wanted is None:
        _edit(file, name, partial(teams.revoke_team, name=name), as_json, force=force)
        return
    wanted = wanted.strip().lower().removeprefix("sha256:")
    if len(wanted) < KEY_ID_SIZE:
        raise click.BadParameter(f"give at least {KEY_ID_SIZE} digits", param_hint="'--key'")
    _edit(file, name, partial(teams.revoke_key, name=name, wanted=wanted), as_json, force=force)


def _edit(
    file: Path,
    name: str,
    change: Callable[..., None],
    as_json: bool,
    *,
    key: str = "",
    key_file: Path | None = None,
    force: bool = False,
) -> None:
    """Change the file. Only the key goes to stdout, so that it can be piped into a secret store."""
    from raftlock.admin.access.files import edit, files_with_old_keys
    from raftlock.admin.access.teams import EditError

    if key_file is not None:
        _save(key, key_file)
    try:
        edited = edit(file, change, force=force)
    except (EditError, OSError) as error:
        if key_file is not None:
            key_file.unlink()
        if isinstance(error, OSError):
            raise
        fail(str(error), EXIT_USAGE)
    keys = listed_keys(edited.after, name)
    values: dict[str, Any] = {
        "name": name,
        **({"key": key} if key and key_file is None else {}),
        "keys": keys,
        "fingerprint": edited.after.fingerprint,
        "files": list(map(str, edited.written)),
    }
    if as_json or "key" in values:
        emit(as_json, values, key)
    if not as_json:
        for one, at in (found.values() for found in keys):
            age = "new" if one == key_id(digest_of(key)) else "old" if key else "remaining"
            warn(f"the {age} key {one} " + (f"expires at {at}" if at else "does not expire"))
        copies = " and its copies in the other folders" if len(edited.written) > 1 else ""
        warn(
            f"updated {edited.written[0]}{copies}. Copy it to every node and gateway. "
            f"It is in force once `raftlock status` shows {edited.after.fingerprint} for all"
        )
    for path in files_with_old_keys(edited):
        warn(f"{path} holds an old key: replace it once the access file is in force")
    for warning in edited.warnings:
        warn(warning)


def _save(key: str, path: Path) -> None:
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        fail(
            f"{path} exists: clients need their old key until the nodes have loaded the new one, so choose another file",
            EXIT_USAGE,
        )
    with os.fdopen(descriptor, "w") as file:
        file.write(f"{key}\n")
        file.flush()
        os.fsync(descriptor)


@click.command(name="key")
@click.argument("name", type=Text(), callback=_key_owner)
@json_option
def access_key(name: str, as_json: bool) -> None:
    """Print a new API key and its hash, without editing a file.

    \b
    Example:
      raftlock access key billing
    """
    key = new_key()
    line = f'{_quoted(name)} = "{entry_of(digest_of(key))}"'
    text = f"Give this key to the client (RAFTLOCK_ACCESS_KEY):\n{key}\n\nAdd this line under [keys] in every node's access file:\n{line}"
    emit(as_json, {"name": name, "key": key, "line": line}, text)


def _quoted(name: str) -> str:
    """Return a TOML key: bare if possible, else quoted."""
    if name and all(c.isascii() and (c.isalnum() or c in "-_") for c in name):
        return name
    escaped = name.replace("\\", "\\\\").replace('"', '\\"')
    shown = "".join(c if c.isprintable() else f"\\U{ord(c):08x}" for c in escaped)
    return f'"{shown}"'
