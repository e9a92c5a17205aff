"""`raftlock settings`: lists and changes the replicated, cluster-wide settings."""

import re
from decimal import Decimal

import click

from raftlock.cli.connect import asking, connect, run
from raftlock.cli.connection_flags import endpoints_option, group_options
from raftlock.cli.lazy import Group
from raftlock.cli.output import emit
from raftlock.cli.params import json_option
from raftlock.client import BadRequest

_BYTES = {"b": 1} | {
    f"{prefix}{infix}": base**power
    for power, prefix in enumerate("kmgt", 1)
    for infix, base in (("b", 1_000), ("ib", 1_024), ("i", 1_024))
}
"""Bytes per unit. A bare G or M is rejected, as Kubernetes and systemd read it differently."""


def _in_bytes(value: str) -> str:
    """Convert a size such as 4GiB to bytes. Leave other values for the cluster to validate."""
    found = re.fullmatch(r"([0-9]{1,16}(?:\.[0-9]+)?) *([a-z]+)", value.lower())
    if found is None:
        return value
    if found[2] not in _BYTES:
        raise click.UsageError(f"{value!r} has an unknown unit: use MiB, GiB, MB or GB")
    return str(int(Decimal(found[1]) * _BYTES[found[2]]))


@click.group(name="settings", cls=Group)
@group_options
def settings_group(**_flags: str | None) -> None:
    """Show or change cluster-wide settings.

    These settings are replicated, so they are the same on every node and change without a restart. For the
    configuration of a single node, see `raftlock config`.

    \b
    Examples:
      raftlock settings list
      raftlock settings set audit_full drop_oldest --reason INC-4711
    """


@settings_group.command(name="list")
@json_option
@endpoints_option
def settings_list(as_json: bool, endpoints: str, timeout: float) -> None:
    """Show the cluster-wide settings and their values.

    `raftlock settings set --help` explains each setting.

    \b
    Example:
      raftlock settings list --json

    \b
    Exit codes:
      0   success
      69  the cluster is unreachable or has no leader
    """

    async def main() -> dict[str, int | str]:
        async with connect(endpoints, timeout) as client:
            return await client.settings()

    found = dict(sorted(run(main(), asking(timeout)).items()))
    width = max(map(len, found))
    emit(as_json, found, "\n".join(f"{name:<{width}}  {value}" for name, value in found.items()))


@settings_group.command(name="set")
@click.argument("setting")
@click.argument("value")
@click.option("--reason", required=True, help="Why you are doing this; recorded in the audit log.")
@json_option
@endpoints_option
def settings_set(
    setting: str, value: str, reason: str, as_json: bool, endpoints: str, timeout: float
) -> None:
    """Change a cluster-wide setting.

    The change applies to all nodes at once, and the previous value is printed. Lowering a limit does not end
    existing locks or sessions. The command is safe to repeat.

    \b
    Settings:
      audit_full                what to do when unshipped audit segments fill
                                their space: refuse_acquires or drop_oldest
      sessions_max              maximum number of open sessions
      slots_max                 maximum concurrent acquires per session
      table_size_max            lock table size limit, such as 4GiB, or auto
      waiters_per_resource_max  maximum waiters per lock; 0 disables waiting

    Two more are listed but cannot be set: logged_renewal_ttl_ms is fixed by `raftlock bootstrap`, and
    table_size_max_auto is the current value of `auto`.

    \b
    Example:
      raftlock settings set sessions_max 10000 --reason "limit a session leak"

    \b
    Exit codes:
      0   success
      1   the cluster refused the change (the message says why)
      2   unknown setting or invalid value
      69  the cluster is unreachable or has no leader
    """
    if setting == "table_size_max":
        value = _in_bytes(value.strip())

    async def main() -> int | str | None:
        async with connect(endpoints, timeout) as client:
            # Print the old value, so that an operator notices overwriting someone else's change.
            before = (await client.settings()).get(setting)
            try:
                await client.change_setting(setting, value, reason=reason)
            except BadRequest as error:
                # The problem already names the setting, and the protocol's field name would
                # confuse.
                raise ValueError(error.problem) from error
            return before

    before = run(main(), asking(timeout))
    values = {"status": "OK", "setting": setting, "value": value, "before": before}
    emit(as_json, values, f"{setting} is now {value} (was {before})")
