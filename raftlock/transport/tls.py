"""TLS contexts from PEM files, the name and expiry of certificates, and readable errors."""

import asyncio
import codecs
import os
import re
import socket
import ssl
from collections.abc import Iterable

from raftlock_wire.ids import JWT_PRINCIPAL_PREFIX
from raftlock_wire.limits import PRINCIPAL_SIZE_MAX

PEM_SIZE_MAX = 16 << 20
"""For comparison, a system's bundle of all public CAs is about 250 kB."""
NO_CERTIFICATE = (
    "it contains no PEM certificate (ASCII text that begins with -----BEGIN CERTIFICATE-----)"
)
NO_KEY = (
    "it contains no PEM key (unindented ASCII text that begins with -----BEGIN PRIVATE KEY-----)"
)
_BEGIN = re.compile(rb"-----BEGIN (TRUSTED |X509 )?CERTIFICATE-----")
_KEY_MISMATCH = ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED")
_TOO_WEAK = {
    "EE_KEY_TOO_SMALL": "its key is too short: use ECDSA, or RSA with at least 2048 bits",
    "CA_KEY_TOO_SMALL": "the key of a CA in it is too short: use ECDSA, or RSA with at least 2048 bits",
    "CA_MD_TOO_WEAK": "it is signed with a weak hash: use SHA-256",
}

HUNG_UP = "it closed the connection"
NAME_TYPES = ("DNS", "URI", "email", "IP Address")
"""The subjectAltName types that identify a principal. Others may all read "<unsupported>"."""


class BadPem(ValueError):
    """A PEM file is unreadable or unusable."""

    def __init__(self, path: str, problem: str) -> None:
        super().__init__(f"{path}: {problem}")
        self.path, self.problem = path, f"{path}: {problem}"


def calling(ca: str, cert: str = "", key: str = "") -> ssl.SSLContext:
    """Return a client context that verifies the server's name, and its certificate against `ca`.

    With `cert` and `key`, the client presents a certificate too. All are paths of PEM files. Raise
    BadPem.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    _trust(context, ca)
    if cert:
        _load_certificate(context, cert, key)
    return context


def called(
    cert: str, key: str, *, callers: Iterable[str] = (), alpn: Iterable[str] = ()
) -> ssl.SSLContext:
    """Return a server context. Raise BadPem.

    With `callers`, each client must present a certificate issued by a CA in one of these files.
    `alpn` names the protocols that are offered, in order of preference.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    _load_certificate(context, cert, key)
    if alpn:
        context.set_alpn_protocols(alpn)
    for ca in callers:
        _trust(context, ca)
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def _load_certificate(context: ssl.SSLContext, cert: str, key: str) -> None:
    _check_layout(cert)
    key_data = _read(key)
    try:
        # An empty password keeps OpenSSL from prompting, which would hang an unattended node.
        context.load_cert_chain(cert, key, password="")
    except ssl.SSLError as error:
        # OpenSSL does not say which file it could not parse, so try the certificate alone.
        _trust(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), cert)
        if error.reason in _KEY_MISMATCH:
            problem = (
                f"the key does not match the certificate in {cert} (the first one in that file)"
            )
            raise BadPem(key, problem) from error
        if error.reason in _TOO_WEAK:
            raise BadPem(cert, _TOO_WEAK[error.reason]) from error
        if key_data and b"ENCRYPTED" in key_data:
            problem = "the key is protected by a password: decrypt it with `openssl pkey`"
            raise BadPem(key, problem) from error
        raise BadPem(key, NO_KEY) from error


def _trust(context: ssl.SSLContext, ca: str) -> None:
    _check_layout(ca)
    # Let an intermediate CA be a trust anchor. Requiring its root would also admit every other CA
    # under that root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        context.load_verify_locations(ca)
    except ssl.SSLError as error:
        problem = "a certificate in it is damaged: truncated, or with lines added or joined"
        raise BadPem(ca, problem) from error


def _check_layout(path: str) -> None:
    """Raise BadPem unless OpenSSL will see every certificate: it silently skips indented ones."""
    data = _read(path)
    if data is None:
        return
    lines = enumerate(data.split(b"\n"), 1)
    begins = {n: line for n, line in lines if _BEGIN.search(line) and not line.startswith(b"#")}
    if not begins:
        raise BadPem(path, NO_CERTIFICATE)
    for number, line in begins.items():
        if not _BEGIN.fullmatch(line.removeprefix(codecs.BOM_UTF8).rstrip()):
            problem = (
                "-----BEGIN CERTIFICATE----- must be on a line of its own, without indentation"
            )
            raise BadPem(path, f"line {number}: {problem}")


def _read(path: str) -> bytes | None:
    """Return a file's content, or None for a pipe, which can be read only once. Raise BadPem."""
    try:
        with open(path, "rb") as file:  # noqa: PTH123 - pathlib is slow to import
            if not file.seekable():
                return None
            data = file.read(PEM_SIZE_MAX + 1)
    except OSError as error:
        raise BadPem(path, error.strerror or str(error)) from error
    if len(data) > PEM_SIZE_MAX:
        raise BadPem(path, f"it is larger than {PEM_SIZE_MAX >> 20} MiB")
    return data


def shown_name(transport: asyncio.BaseTransport) -> str:
    """Return the name in the other side's certificate, or "" if it presented none.

    This is the first common or alternative name of a valid size, or else the certificate's SHA-256.
    A name that would pass for a token's principal is skipped.
    """
    certificate = transport.get_extra_info("peercert")
    if not certificate:
        return ""
    subject = (pair for part in certificate.get("subject", ()) for pair in part)
    names = [value for kind, value in subject if kind == "commonName"]
    names += [value for kind, value in certificate.get("subjectAltName", ()) if kind in NAME_TYPES]
    for name in names:
        fits = isinstance(name, str) and 1 <= len(name.encode()) <= PRINCIPAL_SIZE_MAX
        if fits and not name.startswith(JWT_PRINCIPAL_PREFIX):
            return str(name)
    import hashlib  # slow to load, and clients never get here

    whole = transport.get_extra_info("ssl_object").getpeercert(binary_form=True)
    return f"sha256:{hashlib.sha256(whole).hexdigest()}"


def earliest_expiry(path: str) -> float | None:
    """Return the earliest expiry in a PEM file as Unix time, or None if it cannot be parsed.

    The `ssl` module gives the expiry only of a valid certificate that a peer has presented.
    """
    # Imported here because it is slow to load, and clients need not have it.
    from cryptography import x509

    try:
        with open(path, "rb") as file:  # noqa: PTH123
            certificates = x509.load_pem_x509_certificates(file.read())
    except ValueError:
        # OpenSSL accepted the file, but a replacement may be half-written by now.
        return None
    return min(certificate.not_valid_after_utc.timestamp() for certificate in certificates)


def why_of(error: OSError) -> str:
    """Describe why a connection failed, without error numbers."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate was rejected: {error.verify_message}"
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return HUNG_UP
    if isinstance(error, ssl.SSLError):
        if error.reason == "WRONG_VERSION_NUMBER":
            return "it does not speak TLS"
        return f"the TLS handshake failed: {(error.reason or str(error)).replace('_', ' ').lower()}"
    if isinstance(error, socket.gaierror) or getattr(error, "winerror", None):
        # Their codes are not errno values, so os.strerror would give the wrong text.
        return error.strerror or str(error)
    if isinstance(error, TimeoutError) and not error.errno:
        return "it did not answer in time"
    # The loop's error for an EOF during the handshake has neither an errno nor a message.
    return os.strerror(error.errno) if error.errno else str(error) or HUNG_UP
