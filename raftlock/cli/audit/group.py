"""The `raftlock audit` group, whose commands are imported lazily."""

import click

from raftlock.cli.connection_flags import group_options
from raftlock.cli.lazy import Commands, Group

COMMANDS = {
    "verify": "audit.verify:verify_command",
    "ship": "audit.ship:ship",
    "tail": "audit.tail:tail",
    "query": "audit.query:query",
    "report": "audit.report:report",
    "sql": "audit.sql:sql",
    "restore": "audit.restore:restore",
    "diff": "audit.restore:diff",
    "estimate": "audit.estimate:estimate_command",
    "give-up": "audit.give_up:give_up_command",
    "init-bucket": "audit.init_bucket:init_bucket",
    "thaw": "audit.thaw:thaw",
}


@click.group(name="audit", cls=Group, commands=Commands(COMMANDS))
@group_options
def audit(**_flags: str | None) -> None:
    """Query, verify and ship the audit log.

    The audit log records every replicated command and its result. tail,
    query, report and sql ask the nodes, or read a data directory with --data.
    restore, diff and verify read a data directory. For the history of one
    lock, use `raftlock history`. See docs/audit.md for what is recorded.

    \b
    Examples:
      raftlock audit tail --follow
      raftlock audit verify --data /var/lib/raftlock
    """
