"""`raftlock audit`: the commands about the audit, and where each is."""

import click

from raftlock.cli.commands import Commands, Group
from raftlock.cli.connection_flags import group_options

COMMANDS = {
    "verify": "audit_verify:verify_command",
    "ship": "audit_ship:ship",
    "tail": "audit_tail:tail",
    "query": "audit_query:query",
    "report": "audit_report:report",
    "sql": "audit_sql:sql",
    "restore": "audit_restore:restore",
    "diff": "audit_restore:diff",
    "estimate": "audit_estimate:estimate_command",
    "give-up": "audit_give_up:give_up_command",
    "init-bucket": "audit_bucket:init_bucket",
    "thaw": "audit_thaw:thaw",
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
