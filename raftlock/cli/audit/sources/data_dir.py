"""The --data option, and finding the audit directories that it names."""

from pathlib import Path

import click

from raftlock.audit import AUDIT_DIRECTORY, AuditDamaged
from raftlock.audit.segments.paths import is_directory
from raftlock.audit.segments.reader import Directory
from raftlock.audit.shards import ShardLog, read_label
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
    """Return the audit directory in `data`, or the first of each shard under it. Exit if there is none."""
    found: dict[ShardLog | None, Directory] = {}
    for node in (data, *sorted(data.glob("node-*")), *sorted(data.glob("shard-*/node-*"))):
        if is_directory(path := node / AUDIT_DIRECTORY):
            try:
                found.setdefault(read_label(path), Directory(path))
            except AuditDamaged as error:
                fail(f"{path}: {error}")
            if node == data or None in found:
                break
    if not found:
        fail(f"{data} has no {AUDIT_DIRECTORY} directory: set --data to a node's data directory")
    # A node that lags may not have noted its set yet.
    joined = {log.shard for log in found if log and log.set_id}
    logs = [log for log in found if log is None or log.set_id or log.shard not in joined]
    return {log: found[log] for log in sorted(logs, key=lambda log: log[2:] if log else ())}


def find(data: Path) -> Directory:
    """Return the one audit directory in or under `data`, or exit."""
    first, *others = find_all(data).values()
    if others:
        problem = f"{data} has several shards, and this command reads one"
        fail(
            f"{problem}: set --data to a node's directory, such as {first.path.parent}", EXIT_USAGE
        )
    return first
