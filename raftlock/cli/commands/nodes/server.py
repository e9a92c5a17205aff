"""The commands that set up and run nodes: `server`, `bootstrap` and `config`."""

import json
import os
import sys
from pathlib import Path
from typing import Any

import click

from raftlock.cli.connection_flags import tls_options
from raftlock.cli.lazy import Group
from raftlock.cli.output import EXIT_ERROR, emit, fail, warn
from raftlock.cli.params import Duration, json_option
from raftlock.cli.progress import Progress
from raftlock.cli.server_flags import (
    check_access_file,
    jwks_problems,
    need_extras,
    read_config,
    settings_options,
)
from raftlock.cli.tls import tls
from raftlock.server.config.addresses import parse_nodes
from raftlock.server.config.exposure import check_exposure
from raftlock.server.config.load import ServerConfig
from raftlock.server.config.schema import SETTINGS, ConfigError, example
from raftlock.server.config.variables import unread
from raftlock.server.net.certificates import Certificates
from raftlock_wire.limits import AUDIT_FULL_CHOICES


@click.command()
@settings_options
def server(config_file: Path | None, **flags: Any) -> None:
    """Run one node, until SIGTERM or Ctrl-C.

    An empty node waits for `raftlock bootstrap` or `raftlock members add`, unless one of its --peers has the file
    `new-cluster` in its data directory. Every option can also be set in the --config file or in a RAFTLOCK_ environment
    variable; `raftlock config example` lists their names.

    To listen on anything but loopback, a node needs authentication: TLS between members, and API keys or client
    certificates for clients. --insecure waives this; use it only if you trust every host on the network.

    \b
    Example:
      raftlock server --node-id 1 --data-dir /var/lib/raftlock \\
          --client 10.0.0.1:7401 --peer 10.0.0.1:7411 --insecure

    \b
    Exit codes:
      0   stopped by a signal
      1   a disk or network error (the log says which)
      2   invalid configuration
    """
    config = read_config(config_file, flags)
    check_start(config)
    # Imported here, so that the other commands work in a client-only installation.
    from raftlock.cli.audit.errors import need_extra
    from raftlock.server.main import serve
    from raftlock.storage import StorageError
    from raftlock.telemetry.logs import log_end

    if config.audit_tier:
        need_extra()
    try:
        serve(config)
    except (StorageError, OSError) as error:
        if log_end(error):
            sys.exit(EXIT_ERROR)
        fail(str(error))


def check_start(config: ServerConfig) -> None:
    """Raise UsageError for a missing extra, an unusable TLS, access or JWKS file, or an unauthenticated public port."""
    need_extras("{}_address", etcd=config.etcd_address, redis=config.redis_address)
    try:
        if config.tls_cert:
            Certificates(config)
        check_access_file(config.access)
    except ConfigError as error:
        raise click.UsageError(str(error)) from error
    try:
        check_exposure(config)
    except ConfigError as error:
        raise click.UsageError(error.problem) from error


@click.group(name="config", cls=Group)
def config_group() -> None:
    """Generate or check a node's configuration.

    For cluster-wide settings, see `raftlock settings`.

    \b
    Examples:
      raftlock config example > /etc/raftlock.toml
      raftlock config check --config /etc/raftlock.toml
    """


@config_group.command(name="example")
@json_option
def config_example(as_json: bool) -> None:
    """Print a commented configuration file with every field.

    Each field comes with its meaning, allowed values and default.

    \b
    Example:
      raftlock config example > /etc/raftlock.toml
    """
    if as_json:
        fields = ("name", "option", "variable", "allowed", "default", "doc")
        click.echo(json.dumps([{f: getattr(s, f) for f in fields} for s in SETTINGS], default=str))
        return
    click.echo(example(), nl=False)


@config_group.command(name="check")
@settings_options
@json_option
def config_check(config_file: Path | None, as_json: bool, **flags: Any) -> None:
    """Validate a node's configuration and print the result.

    Combines the file, environment variables and options as `raftlock server` would, without starting a node. Warns
    about certificates that expire soon, JWKS URLs that cannot be fetched and unknown RAFTLOCK_ variables.

    \b
    Example:
      raftlock config check --config /etc/raftlock.toml

    \b
    Exit codes:
      0   the configuration is valid
      2   the configuration is invalid
    """
    config = read_config(config_file, flags)
    check_start(config)
    for name, days in Certificates(config).soon().items():
        ends = f"expires in {days} days" if days > 0 else "has expired"
        warn(f"{name}: a certificate {ends}")
    for problem in jwks_problems(config.access, urls=True):
        warn(problem)
    for name, near in unread(os.environ):
        suggestion = f"; did you mean {near}?" if near else ""
        warn(f"unknown environment variable {name}{suggestion}")
    values = {setting.name: getattr(config, setting.name) for setting in SETTINGS}
    values["data_dir"] = str(values["data_dir"])
    emit(as_json, values, "\n".join(f"{name} = {value!r}" for name, value in values.items()))


@click.command()
@click.option(
    "--nodes",
    required=True,
    metavar="ID=HOST:PORT,…",
    help="The ID and peer address of every node.",
)
@click.option(
    "--wait",
    "wait_s",
    type=Duration("0", "1h"),
    default="10s",
    show_default=True,
    help="How long to wait for the nodes to start.",
)
@click.option(
    "--logged-renewal-ttl",
    "logged_ttl_s",
    type=Duration("0", "24h"),
    default="60s",
    show_default=True,
    help="Renewals of leases with at least this TTL are replicated and appear in the audit log; 0 means all. Cannot be changed later.",
)
@click.option(
    "--audit-full",
    type=click.Choice(AUDIT_FULL_CHOICES, case_sensitive=False),
    help="What to do when audit segments that have not been shipped to the object store fill their disk space. The default for a new cluster is refuse_acquires. Change it later with `raftlock settings set`.",
)
@tls_options
@json_option
def bootstrap(
    nodes: str, wait_s: float, logged_ttl_s: float, audit_full: str | None, as_json: bool
) -> None:
    """Form a cluster from new, empty nodes.

    Start each node with `raftlock server`, then run this once, from any host that can reach their peer ports. If it
    fails part-way, repeat it with the same nodes. To add a node to an existing cluster, use `raftlock members add`.
    If a cluster has lost its data, use `raftlock recover`: a new one would grant locks that are still held.

    \b
    Example:
      raftlock bootstrap \\
          --nodes 1=10.0.0.1:7411,2=10.0.0.2:7411,3=10.0.0.3:7411

    \b
    Exit codes:
      0   success
      1   a node is unreachable or belongs to another cluster
    """
    from raftlock.admin.bootstrap import BootstrapError
    from raftlock.admin.bootstrap import bootstrap as make_cluster

    try:
        listed = parse_nodes(nodes)
    except ValueError as error:
        raise click.UsageError(f"--nodes: {error}") from error
    try:
        with Progress("waiting for the nodes", of_s=wait_s):
            cluster_id = make_cluster(
                listed,
                wait_s=wait_s,
                logged_renewal_ttl_ms=round(logged_ttl_s * 1_000),
                audit_full=audit_full,
                tls=tls(),
            )
    except BootstrapError as error:
        fail(str(error))
    emit(
        as_json,
        {"cluster_id": cluster_id, "nodes": list(listed)},
        f"cluster {cluster_id} has nodes {', '.join(map(str, listed))}",
    )
