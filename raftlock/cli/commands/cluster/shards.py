"""`raftlock shards`: lists a set's shards, locates a name, and replaces or confirms a shard."""

import asyncio
import time
from typing import Any

import click

from raftlock.cli.commands.cluster.members import checked_address, reason_option
from raftlock.cli.connect import asking, connect, parse_endpoints, run
from raftlock.cli.connection_flags import endpoints_option, group_options
from raftlock.cli.errors import UNREACHED_HINT
from raftlock.cli.lazy import Group
from raftlock.cli.output import EXIT_UNAVAILABLE, aligned, emit, fail, printable, warn
from raftlock.cli.params import Duration, Integer, Text, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.shards.option import chosen, named
from raftlock.cli.shards.survey import (
    TIMEOUT_S,
    ShardNodes,
    Survey,
    ask_all,
    fetch_map,
    survey,
)
from raftlock.client import NodeStatus, arguments
from raftlock_wire.shards import placement_key, shard_of

POLL_EVERY_S = 0.2


@click.group(name="shards", cls=Group, invoke_without_command=True)
@json_option
@group_options
@click.pass_context
def shards_group(context: click.Context, /, as_json: bool, **_flags: str | None) -> None:
    """List the shards, locate a name, or replace or confirm a shard.

    Without a command, it lists the shards. An unsharded cluster is a set of one.

    \b
    Examples:
      raftlock shards
      raftlock shards locate '{order:1}:pay'
    """
    context.default_map = {name: {"as_json": as_json} for name in shards_group.commands}
    if context.invoked_subcommand is None:
        with shards_list.make_context("list", [], parent=context) as listing:
            shards_list.invoke(listing)


@shards_group.command(name="list")
@json_option
@endpoints_option
def shards_list(as_json: bool, endpoints: str, timeout: float) -> None:
    """List each shard's cluster ID and client addresses.

    `generation` is how often the shard has been replaced. For the health of the shards, see `raftlock status`.

    \b
    Example:
      raftlock shards list --json

    \b
    Exit codes:
      0   success
      69  no node is reachable
    """
    found = run(_the_set(endpoints, timeout), asking(timeout))
    rows = [
        (str(s.number), str(s.generation), s.cluster_id or "-", ",".join(s.addresses) or "-")
        for s in found.shards
    ]
    lines = aligned([("shard", "generation", "cluster", "nodes"), *rows], right={0, 1})
    if found.set_id:
        lines.insert(0, f"set {found.set_id}")
    elif found.is_sharded:
        lines.append("these nodes have not joined a set (see `raftlock status`)")
    values = {"set_id": found.set_id or None, "shards": [*map(_to_json, found.shards)]}
    emit(as_json, values, "\n".join(map(printable, lines)))


@shards_group.command(name="locate")
@click.argument("name", type=Text())
@json_option
@endpoints_option
def shards_locate(name: str, as_json: bool, endpoints: str, timeout: float) -> None:
    """Show which shard a lock's name belongs to.

    The shard depends on the name's placement key: the part in braces, or else the whole name. It need not be up.

    \b
    Example:
      raftlock shards locate '{order:1}:pay'

    \b
    Exit codes:
      0   success
      2   NAME is not a valid name
      69  no node is reachable
    """

    async def main() -> Survey:
        arguments.resource(name)
        return await _the_set(endpoints, timeout)

    shards = run(main(), asking(timeout)).shards
    home, key = shards[shard_of(name, len(shards))], placement_key(name)
    text = f"{name!r} is on shard {home.number} of {len(shards)}"
    text += f", by its placement key {key!r}" if key != name else ""
    text += f": {printable(','.join(home.addresses))}" if home.addresses else ""
    values = {"resource": name, "placement_key": key, "shard_count": len(shards)}
    emit(as_json, values | _to_json(home), text)


@shards_group.command(name="replace")
@click.argument("number", type=Integer(0), metavar="N")
@click.argument("address", metavar="HOST:PORT", callback=checked_address)
@reason_option
@click.option(
    "--wait",
    "wait_s",
    type=Duration("0", "24h"),
    default="1m",
    show_default=True,
    help="How long to wait for every shard to learn of the change.",
)
@json_option
@endpoints_option
def shards_replace(
    number: int,
    address: str,
    reason: str,
    wait_s: float,
    as_json: bool,
    endpoints: str,
    timeout: float,
) -> None:
    """Replace a lost shard with a recovered or empty cluster.

    First stop every node of the old shard N for good, and start the new cluster with the same `shard` setting and
    shard count. HOST:PORT is the client address of one of its nodes, and --endpoints must include a node of another
    shard. The new cluster then waits for the old leases to expire (see `raftlock shorten-wait`). The command needs
    the `members` permission, and is safe to repeat.

    To move a working shard to other machines, use `raftlock members` instead.

    \b
    Example:
      raftlock shards replace 1 10.0.1.7:7401 --reason "all disks lost, INC-4711"

    \b
    Exit codes:
      0   every shard has the change
      1   it was refused: the old shard still answers, or the new cluster is
          unreachable or is not waiting to be shard N
      69  no other shard has a leader, or one has not learned of the change yet
    """
    progress = Progress(f"replacing shard {number}")

    async def main() -> ShardNodes:
        arguments.reason(reason)
        found = await _the_set(endpoints, timeout, with_all_nodes=True)
        if not found.set_id:
            fail(
                "--endpoints has no node of a set of shards: give a node of a shard that is still running"
            )
        old = found.shards[chosen(number, len(found.shards))[0]]
        new = await _replacement(found, number, address, timeout)
        generation = old.generation
        if new.cluster_id != old.cluster_id:
            _check_stopped(found, old)
            generation += 1
            recorder = _recorder(found, number)
            async with connect(",".join(recorder.statuses), timeout) as client:
                await client.shard(recorder.number).replace_shard(
                    number, old_cluster_id=old.cluster_id, cluster_id=new.cluster_id, reason=reason
                )
        now = ShardNodes(number, new.cluster_id, generation, [address])
        await _spread(found, now, wait_s, timeout, progress)
        left_ms = (await _replacement(found, number, address, timeout, joined=True)).refuses_ms
        if left_ms:
            warn(
                f"shard {number} grants no locks for another {left_ms / 1_000:.0f} s, until the old leases "
                f"have expired (see `raftlock shorten-wait --shard {number}`)"
            )
        return now

    now = run(main(), progress)
    text = f"shard {number} is now cluster {now.cluster_id} (generation {now.generation})"
    emit(as_json, {"status": "OK", **_to_json(now)}, text)


@shards_group.command(name="confirm")
@click.argument("number", type=Integer(0), metavar="N")
@reason_option
@json_option
@endpoints_option
def shards_confirm(number: int, reason: str, as_json: bool, endpoints: str, timeout: float) -> None:
    """Let a restarted shard grant while other shards are down.

    Use it only if shard N has not been replaced or recovered elsewhere: two clusters would grant the same locks.
    It needs the `members` permission.

    \b
    Example:
      raftlock shards confirm 0 --reason "power loss, shard 2 is still down"

    \b
    Exit codes:
      0   the shard is confirmed
      1   it is not in a set
      69  it has no leader
    """

    async def main() -> None:
        chosen(number, len((await _the_set(endpoints, timeout)).shards))
        async with connect(endpoints, timeout) as client:
            await client.shard(number).confirm_shard(reason=reason)

    run(main(), asking(timeout))
    emit(as_json, {"status": "OK", "shard": number}, f"shard {number} is confirmed")


async def _the_set(endpoints: str, timeout_s: float, *, with_all_nodes: bool = False) -> Survey:
    """Return the set of --endpoints. Exit if none of them answers, or if they are of different sets."""
    wanted = range if with_all_nodes else lambda _: ()
    found = await survey(parse_endpoints(endpoints), timeout_s, wanted)
    if not any(shard.statuses for shard in found.shards):
        why = "; ".join(f"{at}: {problem}" for at, problem in found.shards[0].answers.items())
        fail(f"no node can be reached: {why} ({UNREACHED_HINT})", EXIT_UNAVAILABLE)
    found.exit_if_mixed()
    return found


async def _replacement(
    found: Survey, number: int, address: str, timeout_s: float, *, joined: bool = False
) -> NodeStatus:
    """Return the status of the new cluster's node. Exit unless it waits to be the shard, or already is."""
    new = (await ask_all([address], min(timeout_s, TIMEOUT_S)))[address]
    if isinstance(new, str):
        fail(f"no cluster answers at {address}: {new}")
    if (new.shard, new.shard_count) != (number, len(found.shards)):
        its = f"shard {new.shard} of {new.shard_count}" if new.shard_count > 1 else "not sharded"
        fail(
            f"the cluster at {address} is {its}, but must be shard {number} of {len(found.shards)}: "
            "check its settings `shard` and `shard_peers`"
        )
    if new.set_id and not joined and new.cluster_id != found.shards[number].cluster_id:
        whose = "was replaced" if new.set_id == found.set_id else "belongs to another set"
        fail(f"the cluster at {address} {whose}: use a recovered or an empty cluster")
    return new


def _check_stopped(found: Survey, old: ShardNodes) -> None:
    """Exit unless the old shard is silent: two clusters could grant the same lock."""
    if old.statuses:
        fail(
            f"shard {old.number} still answers at {', '.join(old.statuses)}: stop all of its nodes for good "
            "first. To move a working shard, use `raftlock members`"
        )
    if found.is_proxied:
        fail(
            f"cannot check that shard {old.number} has stopped, because a proxy hides its addresses: "
            "give a node's own address in --endpoints"
        )


def _recorder(found: Survey, number: int) -> ShardNodes:
    """Return another shard that can log the change, or exit."""
    others = (shard for shard in found.shards if shard.number != number)
    able = [shard for shard in others if any(s.healthy for s in shard.statuses.values())]
    if not able:
        problem = "no other shard has a leader to log the change (see `raftlock status`)"
        fail(problem, EXIT_UNAVAILABLE)
    return able[0]


async def _spread(
    found: Survey, new: ShardNodes, wait_s: float, timeout_s: float, progress: Progress
) -> None:
    """Wait until a node of each shard, the new one included, has applied the change. Exit if one has not."""

    async def knows(address: str) -> bool:
        its = await fetch_map(address, min(timeout_s, TIMEOUT_S))
        is_ours = its is not None and its.set_id == found.set_id
        return its is not None and is_ours and its.routes[new.number].cluster_id == new.cluster_id

    async def any_knows(addresses: list[str]) -> bool:
        return any(await asyncio.gather(*map(knows, addresses)))

    behind = {s.number: [*s.answers] for s in found.shards} | {new.number: [*new.addresses]}
    until = time.monotonic() + wait_s
    while True:
        done = await asyncio.gather(*map(any_knows, behind.values()))
        behind = {n: at for (n, at), ok in zip(behind.items(), done, strict=True) if not ok}
        if not behind:
            return
        progress.detail = f"waiting for {named(behind)}"
        if time.monotonic() >= until:
            fail(
                f"the change is logged, but has not reached {named(behind)} yet. It spreads by itself to every "
                "shard that has a leader: see `raftlock status`, and run this command again to wait for it",
                EXIT_UNAVAILABLE,
            )
        await asyncio.sleep(POLL_EVERY_S)


def _to_json(shard: ShardNodes) -> dict[str, Any]:
    return {
        "shard": shard.number,
        "generation": shard.generation,
        "cluster_id": shard.cluster_id or None,
        "addresses": list(shard.addresses),
    }
