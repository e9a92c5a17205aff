"""The TLS context for connections to nodes, from the --tls-* flags. It imports no client."""

import ssl

import click

from raftlock.cli.connection_flags import given
from raftlock.transport.environment import flag_of, tls_maker
from raftlock.transport.tls import BadPem


def tls() -> ssl.SSLContext | None:
    """Return the context, or None without TLS. Raise UsageError for a file that cannot be used."""
    try:
        make = tls_maker(given(), flag_of)
        return None if make is None else make()
    except (BadPem, ValueError) as error:
        raise click.UsageError(str(error)) from error
