"""The commands about the settings of the cluster, which hold on all nodes: list, set."""

import re
from decimal import Decimal

import click

from raftlock.cli.asking import asking, connect, endpoints_option, run
from raftlock.cli.commands import Group
from raftlock.cli.common import emit, json_option
from raftlock.cli.connection_flags import group_options
from raftlock.client import BadRequest

_BYTES = {"b": 1} | {
    f"{prefix}{infix}": base**power
    for power, prefix in enumerate("kmgt", 1)
    for infix, base in (("b", 1_000), ("ib", 1_024), ("i", 1_024))
}
"""By unit. A bare G or M is left out: Kubernetes and systemd read it differently."""


def _in_bytes(value: str) -> str:
    """Return a size such as 4GiB as a number of bytes, and anything else as it is, for the cluster to judge."""
    found = re.fullmatch(r"([0-9]{1,16}(?:\.[0-9]+)?) *([a-z]+)", value.lower())
    if found is None:
        return value
    if found[2] not in _BYTES:
        raise click.UsageError(f"{value!r} has no unit that is known: use MiB, GiB, MB or GB")
    return str(int(Decimal(found[1]) * _BYTES[found[2]]))


@click.group(name="settings", cls=Group)
@group_options
def settings_group(**_flags: str | None) -> None:
    """Look at the settings of the cluster, and change them while it runs.

    They are in the log, and so the same on all nodes. What is a node's own is in its configuration: `raftlock config`.

    \b
    Example: raftlock settings list
             raftlock settings set audit_full drop_oldest --reason INC-4711
    """


@settings_group.command(name="list")
@json_option
@endpoints_option
def settings_list(as_json: bool, endpoints: str, timeout: float) -> None:
    """Show the settings and their values.

    \b
    Example: raftlock settings list --json
    Exit codes: 0; 69 no node answers, or none leads.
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
@click.option("--reason", required=True, help="Why; it is kept in the audit log.")
@json_option
@endpoints_option
def settings_set(
    setting: str, value: str, reason: str, as_json: bool, endpoints: str, timeout: float
) -> None:
    """Give SETTING another VALUE, on all nodes at once. Repeating it is harmless.

    `raftlock settings list` has the names. A wrong value is told what may stand there. The value that stood there before is
    printed too. `table_size_max` takes a size such as 4GiB, or `auto`.

    \b
    Example: raftlock settings set sessions_max 10000 --reason "too many"

    Exit codes: 0; 1 refused, with the reason; 2 no such setting or value; 69 no node leads.
    """
    if setting == "table_size_max":
        value = _in_bytes(value.strip())

    async def main() -> int | str | None:
        async with connect(endpoints, timeout) as client:
            # For people: whoever undoes what somebody else has just set sees it.
            before = (await client.settings()).get(setting)
            try:
                await client.change_setting(setting, value, reason=reason)
            except BadRequest as error:
                # The problem names the setting; the protocol's field says nothing to who typed this.
                raise ValueError(error.problem) from error
            return before

    before = run(main(), asking(timeout))
    values = {"status": "OK", "setting": setting, "value": value, "before": before}
    emit(as_json, values, f"{setting} is {value}; it was {before}")
