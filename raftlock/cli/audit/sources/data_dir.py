"""The --data option, and finding the audit directory that it names."""

from pathlib import Path

import click

from raftlock.audit import AUDIT_DIRECTORY
from raftlock.audit.segments.paths import is_directory
from raftlock.audit.segments.reader import Directory
from raftlock.cli.output import fail
from raftlock.cli.params import UserPath

data_option = click.option(
    "--data",
    type=UserPath(file_okay=False, path_type=Path),
    envvar="RAFTLOCK_DATA_DIR",
    default=Path(".raftlock"),
    show_default=True,
    help="A node's data directory (env: RAFTLOCK_DATA_DIR). For a `raftlock dev` directory, the first node is used.",
)


def find(data: Path) -> Directory:
    """Return the audit directory in or under `data`, or exit if there is none."""
    found = [p for p in (data, *sorted(data.glob("node-*"))) if is_directory(p / AUDIT_DIRECTORY)]
    if not found:
        fail(f"{data} has no {AUDIT_DIRECTORY} directory: set --data to a node's data directory")
    return Directory(found[0] / AUDIT_DIRECTORY)
