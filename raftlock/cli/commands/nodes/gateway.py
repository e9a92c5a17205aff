"""`raftlock gateway`: serves HTTP, etcd and Redis clients apart from the nodes."""

import sys
from functools import partial
from typing import Any

import click

from raftlock.cli.connect import access_key, parse_endpoints
from raftlock.cli.connection_flags import credential_options, endpoints_flag, given
from raftlock.cli.output import EXIT_ERROR, fail
from raftlock.cli.server_flags import check_access_file, need_extras, options_of, usage_error
from raftlock.cli.tls import tls
from raftlock.client.access_keys import key_now
from raftlock.server.config.gateway import GATEWAY_SETTINGS, GatewayConfig, gateway_config
from raftlock.server.config.schema import ConfigError
from raftlock.server.net.certificates import GatewayCertificates, admits_as_member
from raftlock.transport.environment import TLS_FILES, file_of

ACTS_AS_MEMBER = (
    "the nodes' CA (--tls-ca) has signed it, so its holder could act as a member. "
    "Use a certificate from another CA, such as the one that `raftlock init --gateways` writes"
)


@click.command()
@endpoints_flag
@options_of(GATEWAY_SETTINGS)
@credential_options
def gateway(endpoints: str, **flags: Any) -> None:
    """Serve HTTP, etcd and Redis clients apart from the nodes.

    Every node has a gateway of its own. A separate one keeps no state, and can use more cores or another machine. It
    reaches the cluster as any client does, and prints `gateway ready: URL` once it serves. If the cluster has an access
    file, the gateway needs a copy and the right `gateway`. It runs until SIGTERM or Ctrl-C.

    \b
    Example:
      raftlock gateway --endpoints 127.0.0.1:7401 --workers 2

    \b
    Exit codes:
      0   stopped by a signal
      1   a port is in use, or the cluster refuses the gateway at its start
      2   invalid configuration
    """
    config, key = _read_config(endpoints, flags), access_key()
    # Only the workers use them, but a missing extra must be reported here.
    import httptools  # noqa: F401
    import uvloop  # noqa: F401

    from raftlock.server.gateway.separate import StartFailed, serve
    from raftlock.telemetry.logs import log_end

    try:
        serve(config, partial(key_now, key), lambda url: click.echo(f"gateway ready: {url}"))
    except (StartFailed, OSError) as error:
        if log_end(error):
            sys.exit(EXIT_ERROR)
        fail(str(error))


def _read_config(endpoints: str, flags: dict[str, Any]) -> GatewayConfig:
    """Check the flags and the files that they name. Raise UsageError."""
    tls()
    files = {name: file_of(name, given()) for name in TLS_FILES}
    try:
        config = gateway_config(flags, endpoints=parse_endpoints(endpoints), **files)
        GatewayCertificates(config)
        check_access_file(config.access)
        own = config.tls_ca, config.server_cert, config.server_key
        if all(own) and config.insecure == "off" and admits_as_member(*own):
            raise ConfigError("server_cert", ACTS_AS_MEMBER)
    except ConfigError as error:
        raise usage_error(error, GATEWAY_SETTINGS) from error
    if config.exposure and config.insecure == "off":
        waiver = "If you trust everyone who can reach it, pass --insecure"
        raise click.UsageError(f"{config.exposure}. {waiver}")
    need_extras("--{}", etcd=config.etcd_address, redis=config.redis_address)
    return config
