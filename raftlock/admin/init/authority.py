"""A certificate authority with ECDSA keys, whose handshakes are the cheapest for a node."""

import secrets
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from raftlock.transport.hosts import ip_of

CA_DAYS = 3_660
BACKDATED = timedelta(hours=24)
"""A machine whose clock is behind must accept a new certificate too."""


class Issued(NamedTuple):
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def certificate_pem(self) -> bytes:
        """Return the certificate as a file's content."""
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        """Return the key, unencrypted, as a file's content."""
        return self.key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )


def new_authority(purpose: str) -> Issued:
    """Create a CA. Its name is unique, so that one file can hold the CAs of several clusters."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = _name(f"raftlock {purpose} CA {secrets.token_hex(4)}")
    expiry = datetime.now(UTC) + timedelta(days=CA_DAYS)
    builder = _builder(name, key, expiry, is_ca=True).issuer_name(name)
    return Issued(builder.sign(key, hashes.SHA256()), key)


def load_authority(certificates_pem: bytes, key_pem: bytes) -> Issued:
    """Return the CA that a key belongs to, among those of a file. Raise ValueError if it cannot sign."""
    try:
        key = serialization.load_pem_private_key(key_pem, password=None)
    except TypeError as error:
        raise ValueError("the key is encrypted: decrypt it with `openssl pkey`") from error
    except ValueError as error:
        raise ValueError("the key is not a private key in PEM format") from error
    try:
        certificates = x509.load_pem_x509_certificates(certificates_pem)
    except ValueError as error:
        raise ValueError("the certificate is not in PEM format") from error
    own = [one for one in certificates if one.public_key() == key.public_key()]
    if not own or not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ValueError("they are not the certificate and the ECDSA key of one CA")
    if (expiry := own[0].not_valid_after_utc) < datetime.now(UTC):
        raise ValueError(f"the CA expired on {expiry:%Y-%m-%d} and must be replaced")
    return Issued(own[0], key)


def issue(authority: Issued, name: str, *, days: int, hosts: Iterable[str] = ()) -> Issued:
    """Create a key and a certificate that ends no later than its CA. With `hosts` it is also a server's."""
    key = ec.generate_private_key(ec.SECP256R1())
    expiry = min(
        datetime.now(UTC) + timedelta(days=days), authority.certificate.not_valid_after_utc
    )
    issuer_key_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.key.public_key())
    builder = (
        _builder(_name(name), key, expiry, is_ca=False)
        .issuer_name(authority.certificate.subject)
        .add_extension(issuer_key_id, critical=False)
    )
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
    if names := [_alternative_name(host) for host in dict.fromkeys(hosts)]:
        usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
    return Issued(builder.sign(authority.key, hashes.SHA256()), key)


def _builder(
    subject: x509.Name, key: ec.EllipticCurvePrivateKey, expiry: datetime, *, is_ca: bool
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=not is_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(datetime.now(UTC) - BACKDATED)
        .not_valid_after(expiry)
        .add_extension(x509.BasicConstraints(is_ca, 0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _alternative_name(host: str) -> x509.GeneralName:
    ip = ip_of(host)
    return x509.DNSName(host) if ip is None else x509.IPAddress(ip)
