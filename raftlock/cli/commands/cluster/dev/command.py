"""The options of `raftlock dev`."""

import asyncio
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import click

from raftlock.cli.commands.cluster.dev.cluster import DevCluster
from raftlock.cli.commands.cluster.dev.layout import Layout, claim
from raftlock.cli.connection_flags import given, tls_options, variable_of
from raftlock.cli.params import Integer, json_option
from raftlock.cli.server_flags import need_extras
from raftlock.cli.tls import tls
from raftlock.server.config.load import config_from
from raftlock.server.config.schema import SETTINGS, ConfigError
from raftlock.server.config.user_paths import data_directory
from raftlock_wire.limits import SHARDS_MAX

PORT_MAX = 65_535
TIMING = tuple(
    s for s in SETTINGS if s.name in ("heartbeat_ms", "election_min_ms", "election_max_ms")
)


def timing_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the nodes' heartbeat and election timeout options."""
    for setting in reversed(TIMING):
        command = click.option(
            setting.option,
            setting.name,
            type=Integer(setting.low, setting.high),
            envvar=setting.variable,
            metavar="MS",
            help=f"{setting.doc} Default: {setting.default}.",
        )(command)
    return command


def timing_flags(timing: Mapping[str, int | None]) -> list[str]:
    """Return the timing flags for each node. Raise UsageError if a node would reject them."""
    chosen = {name: value for name, value in timing.items() if value is not None}
    try:
        config_from({"node_id": 1, "data_dir": "unused", **chosen})
    except ConfigError as error:
        raise click.UsageError(f"{error.field}: {error.problem}") from error
    options = {setting.name: setting.option for setting in TIMING}
    return [part for name, value in chosen.items() for part in (options[name], str(value))]


def data_option(context: click.Context, option: click.Parameter, text: str) -> Path:
    """Read --data as a node reads its data_dir."""
    try:
        return data_directory(text)
    except ValueError as error:
        raise click.BadParameter(f"{text!r} {error}", context, option) from error


@click.command()
@click.option(
    "--nodes",
    type=Integer(1, 7),
    metavar="N",
    default=3,
    show_default=True,
    help="Number of nodes, in each shard.",
)
@click.option(
    "--shards",
    type=Integer(1, SHARDS_MAX),
    metavar="N",
    default=1,
    show_default=True,
    help="Number of shards. Each is a cluster of its own, and has a part of the names.",
)
@click.option(
    "--data",
    callback=data_option,
    metavar="DIRECTORY",
    default=".raftlock",
    show_default=True,
    help="Directory for the nodes' data and logs.",
)
@click.option(
    "--base-port",
    type=Integer(1024, 65_000),
    metavar="PORT",
    default=7401,
    show_default=True,
    help="First client port. Peer ports start at PORT+10, HTTP ports at PORT+20 and etcd ports at PORT+30. Each further shard adds 40. Redis ports come last.",
)
@click.option("--etcd", is_flag=True, help="Also serve the etcd API. Needs raftlock[etcd].")
@click.option("--redis", is_flag=True, help="Also serve Redis lock clients. Needs raftlock[redis].")
@click.option(
    "--audit-s3",
    "tier",
    metavar="URL",
    help="Ship the audit log to s3://BUCKET/PREFIX or file:///DIRECTORY.",
)
@timing_options
@tls_options
@click.option("--no-restart", is_flag=True, help="Do not restart a node that dies.")
@json_option
def dev(
    nodes: int,
    shards: int,
    data: Path,
    base_port: int,
    etcd: bool,
    redis: bool,
    tier: str | None,
    no_restart: bool,
    as_json: bool,
    **timing: int | None,
) -> None:
    """Run a local cluster for development, until Ctrl-C.

    Starts one process per node on 127.0.0.1 and restarts any node that dies. With the default ports, other raftlock
    commands find the cluster without --endpoints. Data and node logs stay in the --data directory, which can be
    reused only with the same --nodes, --shards and --base-port.

    With --shards, any node's address leads to all shards. Their leaders are spread over the node IDs, and only
    shard 0 serves --etcd and --redis.

    If the leader keeps changing on a busy machine, raise --election-min-ms and --election-max-ms.

    With --json, each event is one line; the event with an "endpoints" field means that the cluster is ready.

    \b
    Examples:
      raftlock dev
      raftlock dev --etcd
      raftlock dev --shards 4 --nodes 1
      raftlock dev --nodes 5 --data /tmp/raftlock --base-port 17401

    \b
    Exit codes:
      0   stopped by a signal
      1   the cluster failed to start
    """
    layout = Layout(data, nodes, base_port, shards, etcd, redis)
    if layout.ports[-1] > PORT_MAX:
        raise click.UsageError(
            f"--base-port: {shards} shards need ports up to {layout.ports[-1]}, and the last port is {PORT_MAX}: choose a lower one"
        )
    need_extras("--{}", etcd=etcd, redis=redis)
    if tier:
        # Here, so that the other commands work where only the client is installed.
        from raftlock.cli.audit.sources.store import check_tier

        check_tier(tier)
        # The nodes take it from here, and endpoint, region and credentials too.
        os.environ["RAFTLOCK_AUDIT_TIER"] = tier
    for name, value in given().items():
        if name.startswith("tls_"):
            os.environ[variable_of(name)] = value
    flags = timing_flags(timing)
    cluster = DevCluster(layout, restart=not no_restart, as_json=as_json, flags=flags, tls=tls())
    try:
        data.mkdir(mode=0o700, parents=True, exist_ok=True)
    except FileExistsError, NotADirectoryError:
        raise click.UsageError(f"--data: {data} is not a directory") from None
    with claim(layout, layout.ports):
        asyncio.run(cluster.run())
