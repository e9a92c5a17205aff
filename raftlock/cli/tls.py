"""The TLS context for connections to nodes, from the --tls-* flags. It imports no client."""

import ssl

import click

from raftlock.cli.connection_flags import file_of
from raftlock.transport.tls import BadPem, calling


def tls() -> ssl.SSLContext | None:
    """Return the context, or None without TLS. Raise UsageError for a file that cannot be used."""
    ca, cert, key = map(file_of, ("tls_ca", "tls_cert", "tls_key"))
    if not ca:
        if cert or key:
            raise click.UsageError("--tls-cert and --tls-key need --tls-ca to verify the nodes")
        return None
    if bool(cert) != bool(key):
        raise click.UsageError("--tls-cert and --tls-key must be given together")
    try:
        return calling(ca, cert, key)
    except BadPem as error:
        raise click.UsageError(str(error)) from error
