"""The expiry of certificates. It needs `cryptography`, which clients do not import."""

from pathlib import Path


def first_end(path: str) -> float | None:
    """Return the earliest expiry in a PEM file as Unix time, or None if it cannot be parsed.

    The `ssl` module gives the expiry only of a valid certificate that a peer has presented.
    """
    # Imported here because it is slow to load, and only nodes with TLS need it.
    from cryptography import x509

    try:
        certificates = x509.load_pem_x509_certificates(Path(path).read_bytes())
    except ValueError:
        # OpenSSL accepted the file, but a replacement may be half-written by now.
        return None
    return min(certificate.not_valid_after_utc.timestamp() for certificate in certificates)
