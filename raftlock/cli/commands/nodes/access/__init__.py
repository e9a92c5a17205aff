"""`raftlock access`: manages teams and their API keys, and inspects access files."""

import click

from raftlock.cli.commands.nodes.access.keys import access_key, add, revoke, rotate
from raftlock.cli.commands.nodes.access.show import access_show
from raftlock.cli.lazy import Group


@click.group(name="access", cls=Group, commands=[add, rotate, revoke, access_key, access_show])
def access_group() -> None:
    """Manage teams and their API keys in an access file.

    \b
    Examples:
      raftlock access add access.toml billing
      raftlock access show access.toml
    """
