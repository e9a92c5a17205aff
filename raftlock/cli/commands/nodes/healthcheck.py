"""`raftlock healthcheck`: checks one node, for container probes and load balancers."""

import asyncio

import click

from raftlock.cli.connect import parse_endpoints
from raftlock.cli.connection_flags import Inherited, tls_options
from raftlock.cli.errors import BOOTSTRAP_HINT, NO_CLUSTER, explain_failure
from raftlock.cli.output import emit, fail
from raftlock.cli.params import Duration, json_option, origin
from raftlock.cli.progress import Progress
from raftlock.cli.tls import tls
from raftlock.client import Unavailable
from raftlock.client.net.connection import fetch_status


@click.command()
@click.option(
    "--endpoint",
    "--endpoints",
    "endpoints",
    cls=Inherited,
    envvar="RAFTLOCK_CLIENT_ADDRESS",
    default="127.0.0.1:7401",
    show_default=True,
    metavar="HOST:PORT",
    help="The node's client address (env: RAFTLOCK_CLIENT_ADDRESS, as for `raftlock server`).",
)
@click.option(
    "--timeout",
    cls=Inherited,
    type=Duration("100ms", "10m"),
    default="3s",
    show_default=True,
    help="How long to wait for a response.",
)
@tls_options
@json_option
def healthcheck(endpoints: str, timeout: float, as_json: bool) -> None:
    """Check the health of one node, for container probes.

    A node is healthy if it is the leader or follows one, even while it is still catching up. To check the whole
    cluster, use `raftlock status`.

    \b
    Example:
      raftlock healthcheck --endpoint 10.0.0.1:7401

    \b
    Exit codes:
      0   the node is healthy
      1   the node is unreachable, has no leader or is not in a cluster yet
    """
    where = origin("endpoints", "--endpoint", "RAFTLOCK_CLIENT_ADDRESS")
    (address,) = parse_endpoints(endpoints, where)[:1]
    try:
        with Progress(f"waiting for the node at {address}", of_s=timeout):
            status = asyncio.run(fetch_status(address, timeout=timeout, tls=tls()))
    except (OSError, TimeoutError, Unavailable) as error:
        why = explain_failure(error, address, timeout)
        fail(f"{address}: {why}" + (f" ({BOOTSTRAP_HINT})" if why == NO_CLUSTER else ""))
    if not status.healthy:
        fail(f"{address}: node {status.id} has no leader ({status.role} in term {status.term})")
    values = {"id": status.id, "role": status.role, "term": status.term, "healthy": True}
    emit(as_json, values, f"node {status.id} is healthy ({status.role} in term {status.term})")
