"""`raftlock settings`: lists and changes the replicated, cluster-wide settings."""

import re
from collections.abc import Mapping
from decimal import Decimal

import click

from raftlock.cli.connect import asking, run
from raftlock.cli.connection_flags import endpoints_option, group_options
from raftlock.cli.lazy import Group
from raftlock.cli.output import emit, warn
from raftlock.cli.params import json_option
from raftlock.cli.shards.clients import from_each, shard_clients
from raftlock.cli.shards.option import named, shard_option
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
    configuration of a single node, see `raftlock config`. Each shard of a set has its own settings, and a limit
    applies to each shard separately.

    \b
    Examples:
      raftlock settings list
      raftlock settings set audit_full drop_oldest --reason INC-4711
    """


@settings_group.command(name="list")
@shard_option("Show only this shard.")
@json_option
@endpoints_option
def settings_list(shard: int | None, as_json: bool, endpoints: str, timeout: float) -> None:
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

    async def main() -> dict[int, dict[str, int | str]]:
        async with shard_clients(endpoints, timeout, shard) as shards:
            return await from_each(shards, lambda client: client.settings())

    found = {n: dict(sorted(one.items())) for n, one in run(main(), asking(timeout)).items()}
    names = sorted(set[str]().union(*found.values()))
    width = max(map(len, names))
    lines = (
        f"{name:<{width}}  {_by_shard({n: one.get(name) for n, one in found.items()})}"
        for name in names
    )
    of_set = {"shards": [{"shard": number, **one} for number, one in found.items()]}
    emit(as_json, of_set if len(found) > 1 else found[min(found)], "\n".join(lines))


def _by_shard(values: Mapping[int, int | str | None]) -> str:
    """Return a setting's value or, if the shards differ, each value with its shards."""
    shards: dict[int | str | None, list[int]] = {}
    for number, value in values.items():
        shards.setdefault(value, []).append(number)
    if len(shards) == 1:
        return str(*shards)
    return "; ".join(f"{value} on {named(numbers)}" for value, numbers in shards.items())


@settings_group.command(name="set")
@click.argument("setting")
@click.argument("value")
@click.option("--reason", required=True, help="Why you are doing this; recorded in the audit log.")
@shard_option("Change only this shard.")
@json_option
@endpoints_option
def settings_set(
    setting: str,
    value: str,
    reason: str,
    shard: int | None,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Change a cluster-wide setting.

    The change applies to all nodes at once, and the previous value is printed. Lowering a limit does not end
    existing locks or sessions. The command is safe to repeat.

    On a set, it changes one shard after another, and does not begin unless all of them answer. If it stops midway,
    it says which shards were changed.

    \b
    Settings:
      audit_full                what to do when unshipped audit segments fill
                                their space: refuse_acquires or drop_oldest
      key_space_size_max        size limit of etcd's keys and values
      key_value_size_max        size limit of one etcd value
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
    if setting.endswith("_size_max"):
        value = _in_bytes(value.strip())

    before: dict[int, int | str | None] = {}
    changed: list[int] = []

    async def main() -> int:
        async with shard_clients(endpoints, timeout, shard) as shards:
            # Print the old value, so that an operator notices overwriting someone else's change.
            current = await from_each(shards, lambda client: client.settings())
            before.update({number: one.get(setting) for number, one in current.items()})
            for number, client in shards.clients.items():
                try:
                    await client.change_setting(setting, value, reason=reason)
                except BadRequest as error:
                    # The problem already names the setting, and the protocol's field name would
                    # confuse.
                    raise ValueError(error.problem) from error
                changed.append(number)
            return shards.shard_count

    try:
        count = run(main(), asking(timeout))
    except SystemExit:
        if changed and (rest := [number for number in before if number not in changed]):
            warn(
                f"{setting} was changed only on {named(changed)}, and is not confirmed on {named(rest)}: "
                "run the command again"
            )
        raise
    values: dict[str, object] = {"status": "OK", "setting": setting, "value": value}
    where = ""
    if len(changed) == 1:
        values["before"] = before[changed[0]]
    if count > 1:
        values["shards"] = [{"shard": number, "before": old} for number, old in before.items()]
        where = f" on all {count} shards" if len(changed) == count else f" on {named(changed)} only"
    emit(as_json, values, f"{setting} is now {value}{where} (was {_by_shard(before)})")
