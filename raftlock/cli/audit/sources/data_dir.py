"""The --data option, and finding the audit directories that it names."""

from pathlib import Path

import click

from raftlock.audit import AUDIT_DIRECTORY
from raftlock.audit.segments.reader import Directory
from raftlock.audit.shards import ShardLog
from raftlock.audit.sources.data_dir import audit_directories
from raftlock.cli.audit.errors import exit_on_error
from raftlock.cli.output import EXIT_USAGE, fail
from raftlock.cli.params import UserPath

data_option = click.option(
    "--data",
    type=UserPath(file_okay=False, path_type=Path),
    envvar="RAFTLOCK_DATA_DIR",
    default=Path(".raftlock"),
    show_default=True,
    help="A node's data directory (env: RAFTLOCK_DATA_DIR). For a `raftlock dev` directory, the first node is used.",
)


def find_all(data: Path) -> dict[ShardLog | None, Directory]:
    """Return the audit directories in or under `data`, or exit."""
    with exit_on_error():
        found = audit_directories(data)
    if not found:
        fail(f"{data} has no {AUDIT_DIRECTORY} directory: set --data to a node's data directory")
    return found


def find(data: Path) -> Directory:
    """Return the one audit directory in or under `data`, or exit."""
    first, *others = find_all(data).values()
    if others:
        problem = f"{data} has several shards, and this command reads one"
        fail(
            f"{problem}: set --data to a node's directory, such as {first.path.parent}", EXIT_USAGE
        )
    return first
