"""`raftlock members`: lists, adds, promotes and removes cluster members, and moves leadership."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import click

from raftlock.cli.connect import asking, run
from raftlock.cli.connection_flags import endpoints_option, group_options
from raftlock.cli.lazy import Group
from raftlock.cli.output import emit, fail, printable
from raftlock.cli.params import Duration, Integer, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.shards.clients import from_each, shard_client, shard_clients
from raftlock.cli.shards.option import shard_option
from raftlock.client import (
    AsyncClient,
    ChangeRefused,
    MemberInfo,
    Members,
    NodeIdentity,
    arguments,
)
from raftlock.server.config.addresses import split_advertised

RETRY_EVERY_S = 0.2
"""The interval between attempts to reach a new node, or to make a change while a node is catching up."""

node_argument = click.argument("node_id", type=Integer(1, 65_535), metavar="ID")
wait_option = click.option(
    "--wait",
    "wait_s",
    type=Duration("0", "24h"),
    default="10m",
    show_default=True,
    help="How long to wait for nodes to catch up.",
)
which_shard = shard_option("The shard to change. Required on a set of shards.")
reason_option = click.option(
    "--reason", required=True, help="Why you are doing this; recorded in the audit log."
)


def checked_address(
    context: click.Context, param: click.Parameter, value: str | None
) -> str | None:
    """Validate a HOST:PORT parameter."""
    try:
        return None if value is None else arguments.endpoint(value.strip())
    except ValueError as error:
        raise click.BadParameter(str(error).removeprefix("endpoints: "), context, param) from error


@click.group(name="members", cls=Group)
@group_options
def members_group(**_flags: str | None) -> None:
    """List or change cluster members, or transfer leadership.

    Members change one at a time. A new node joins as a learner, which replicates the log but does not count towards
    the quorum, and is then promoted to a voter. Each shard of a set has its own members and node IDs.

    \b
    Examples:
      raftlock members list
      raftlock members add 10.0.0.4:7411 --promote --reason "grow to five"
    """


@members_group.command(name="list")
@shard_option("List only this shard.")
@json_option
@endpoints_option
def members_list(shard: int | None, as_json: bool, endpoints: str, timeout: float) -> None:
    """List the members, as the leader sees them.

    `behind` is the number of log entries that a member has not acknowledged. `heard` is the time since it last
    responded to the leader.

    \b
    Example:
      raftlock members list --json

    \b
    Exit codes:
      0   success
      69  the cluster is unreachable or has no leader
    """

    async def main() -> dict[int, Members]:
        async with shard_clients(endpoints, timeout, shard) as shards:
            return await from_each(shards, lambda client: client.members())

    found = run(main(), asking(timeout))
    if len(found) == 1:
        (only,) = found.values()
        emit(as_json, _to_json(only), table(only))
        return
    values = [{"shard": number, **_to_json(one)} for number, one in found.items()]
    tables = (f"shard {number}\n{table(one)}" for number, one in found.items())
    emit(as_json, {"shards": values}, "\n\n".join(tables))


def table(found: Members) -> str:
    """Return the members as aligned lines, however long an address is."""
    rows = [(m, printable(m.peer_address), printable(m.client_address)) for m in found.members]
    peer = max(22, *(len(address) + 2 for _, address, _ in rows))
    client = max(22, *(len(address) + 2 for _, _, address in rows))
    lines = [
        f"{'node':>5}  {'role':<8}  {'peer':<{peer}}{'client':<{client}}{'behind':>8}{'heard':>10}"
    ]
    for m, peer_address, client_address in rows:
        heard = "never" if m.heard is None else f"{m.heard * 1_000:.0f} ms"
        lines.append(
            f"{m.node_id:>5}  {_role(m):<8}  {peer_address:<{peer}}{client_address:<{client}}{m.behind:>8}{heard:>10}"
        )
    if not found.settled:
        lines.append(
            "a membership change is in progress, and may be rolled back until it is committed"
        )
    return "\n".join(lines)


@members_group.command(name="add")
@click.argument("peer", metavar="PEER_HOST:PORT", callback=checked_address)
@click.option(
    "--promote", is_flag=True, help="Wait for the node to catch up, then make it a voter."
)
@click.option(
    "--client",
    "client_address",
    default=None,
    metavar="HOST:PORT",
    callback=checked_address,
    help="The node's client address, if it differs from the one in its configuration.",
)
@wait_option
@reason_option
@which_shard
@json_option
@endpoints_option
def members_add(
    peer: str,
    promote: bool,
    client_address: str | None,
    wait_s: float,
    reason: str,
    shard: int | None,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Add a node as a learner, or update a member's addresses.

    First start the new node with `raftlock server` and an empty data directory, then give its peer address here. A
    member connects to it, so you need only the `members` permission. If the node is already a member, its addresses are updated and its role stays the same. The command is safe to
    repeat.

    \b
    Example:
      raftlock members add 10.0.0.4:7411 --promote --reason "grow to five"

    \b
    Exit codes:
      0   success
      1   the change was refused, or the node is unreachable or did not catch up
      69  the cluster is unreachable or has no leader
    """
    try:
        split_advertised(peer)
    except ValueError as error:
        raise click.UsageError(f"{peer!r} {error}") from error

    async def main() -> int:
        async with shard_client(endpoints, timeout, shard) as client:
            node = await _identify(client, peer, timeout)
            before = await client.members()
            if node.cluster_id not in ("", before.cluster_id):
                fail(
                    f"the node at {peer} belongs to cluster {node.cluster_id}, not {before.cluster_id}: "
                    "empty its data directory first"
                )
            await client.add_member(
                node.node_id,
                incarnation=node.incarnation,
                peer_address=peer,
                client_address=client_address or node.client_address,
                reason=reason,
            )
            if promote:
                await _promoted(client, node.node_id, node.incarnation, wait_s, reason)
            return node.node_id

    _done(as_json, run(main()), "voter" if promote else "member")


@members_group.command(name="promote")
@node_argument
@wait_option
@reason_option
@which_shard
@json_option
@endpoints_option
def members_promote(
    node_id: int,
    wait_s: float,
    reason: str,
    shard: int | None,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Promote a learner to a voter once it has caught up.

    ID is the node ID that `raftlock members list` shows. The command is safe to repeat.

    \b
    Example:
      raftlock members promote 4 --reason "grow to five"

    \b
    Exit codes:
      0   success
      1   the change was refused, or the node did not catch up in time
      69  the cluster is unreachable or has no leader
    """

    async def main() -> None:
        async with shard_client(endpoints, timeout, shard) as client:
            member = (await client.members()).get(node_id)
            if member is None:
                fail(f"node {node_id} is not a member")
            await _promoted(client, node_id, member.incarnation, wait_s, reason)

    run(main())
    _done(as_json, node_id, "voter")


@members_group.command(name="remove")
@node_argument
@wait_option
@reason_option
@which_shard
@json_option
@endpoints_option
def members_remove(
    node_id: int,
    wait_s: float,
    reason: str,
    shard: int | None,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Remove a member, whether it is up or down.

    ID is shown by `raftlock members list`. The command waits while the node is up and has the only copy of an audit
    record, and is refused if the remaining voters could not form a quorum. To add the node again, empty its data
    directory. The command is safe to repeat.

    \b
    Example:
      raftlock members remove 2 --reason "failing disk, INC-4711"

    \b
    Exit codes:
      0   the node was removed, or was not a member
      1   the change was refused (the message says why)
      69  the cluster is unreachable or has no leader
    """

    async def find() -> MemberInfo | None:
        async with shard_client(endpoints, timeout, shard) as client:
            return (await client.members()).get(node_id)

    async def remove(incarnation: str) -> None:
        async with shard_client(endpoints, timeout, shard) as client:
            change = partial(client.remove_member, node_id, incarnation=incarnation, reason=reason)
            await _once_allowed(change, "audit", f"removing node {node_id}", wait_s)

    if (member := run(find(), asking(timeout))) is None:
        _done(as_json, node_id, "removed", "was not a member; nothing was changed")
    else:
        run(remove(member.incarnation))
        _done(as_json, node_id, "removed", "is no longer a member")


@members_group.command(name="transfer-leader")
@click.argument("node_id", type=Integer(1, 65_535), metavar="[ID]", required=False)
@reason_option
@which_shard
@json_option
@endpoints_option
def members_transfer_leader(
    node_id: int | None,
    reason: str,
    shard: int | None,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Move leadership to another voter, without failing a request.

    Without ID, the leader chooses the best other voter. The command returns once the new leader serves. The choice
    overrides leader_preference for ten minutes, or until the old leader restarts.

    \b
    Example:
      raftlock members transfer-leader 2 --reason "kernel update on node 1"

    \b
    Exit codes:
      0   the node is the leader
      1   the transfer was refused or failed (the message says why)
      69  the cluster is unreachable or has no leader
    """

    async def main() -> int:
        async with shard_client(endpoints, timeout, shard) as client:
            return await client.transfer_leader(node_id, reason=reason)

    _done(as_json, run(main(), asking(timeout)), "leader", "is the leader")


async def _identify(client: AsyncClient, peer: str, timeout_s: float) -> NodeIdentity:
    until = time.monotonic() + timeout_s
    with Progress(f"waiting for the node at {peer}", of_s=timeout_s):
        while True:
            try:
                return await client.identify_node(peer)
            except ChangeRefused:
                if time.monotonic() >= until:
                    raise
            await asyncio.sleep(RETRY_EVERY_S)


async def _promoted(
    client: AsyncClient, node_id: int, incarnation: str, wait_s: float, reason: str
) -> None:
    promote = partial(client.promote_member, node_id, incarnation=incarnation, reason=reason)
    await _once_allowed(promote, "behind", f"waiting for node {node_id} to catch up", wait_s)


async def _once_allowed(
    change: Callable[[], Awaitable[None]], cause: str, doing: str, wait_s: float
) -> None:
    """Repeat a change for as long as it is refused for a cause that passes."""
    until = time.monotonic() + wait_s
    with Progress(doing, of_s=wait_s) as progress:
        while True:
            try:
                await change()
            except ChangeRefused as refused:
                if refused.cause != cause or time.monotonic() >= until:
                    raise
                progress.detail = refused.why
            else:
                return
            await asyncio.sleep(RETRY_EVERY_S)


def _done(as_json: bool, node_id: int, state: str, phrase: str = "") -> None:
    text = f"node {node_id} {phrase or f'is a {state}'}"
    emit(as_json, {"status": "OK", "node_id": node_id, "state": state}, text)


def _role(member: MemberInfo) -> str:
    return "voter" if member.voter else "learner"


def _to_json(found: Members) -> dict[str, Any]:
    return {
        "cluster_id": found.cluster_id,
        "settled": found.settled,
        "members": [
            {
                "node_id": m.node_id,
                "role": _role(m),
                "incarnation": m.incarnation,
                "peer_address": m.peer_address,
                "client_address": m.client_address,
                "behind": m.behind,
                "heard": m.heard,
            }
            for m in found.members
        ],
    }
