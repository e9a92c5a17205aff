"""Certificates for tests, made anew each time: a signer, and whom it vouches for."""

import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from raftlock.transport.tls import calling


def ca_without_key_usage() -> trustme.CA:
    """Return a CA such as `openssl req -x509` makes, which OpenSSL's strict mode refuses."""
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=plain")
    now, day, pem = datetime.now(UTC), timedelta(days=1), serialization.Encoding.PEM
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + day)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    private = key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return trustme.CA.from_pem(certificate.public_bytes(pem), private)


class Signer:
    """Signs certificates, and leaves them as PEM files in a folder."""

    def __init__(self, folder: Path, name: str, ca: trustme.CA | None = None) -> None:
        self._folder, self._name = folder, name
        self._ca = ca or trustme.CA(key_type=trustme.KeyType.ECDSA)
        self.ca = str(folder / f"{name}-ca.pem")
        self._ca.cert_pem.write_to_path(self.ca)
        self.root = self.ca

    def below(self, name: str) -> Signer:
        """Return another signer, for whom this one vouches."""
        child = Signer(self._folder, name, self._ca.create_child_ca(key_type=trustme.KeyType.ECDSA))
        child.root = self.root
        return child

    def sign(self, bearer: str, *names: str, until: datetime | None = None) -> tuple[str, str]:
        """Vouch that `bearer` has these host names. Return the paths of the certificate and of the key."""
        made = self._ca.issue_cert(*(names or ("no.host",)), common_name=bearer, not_after=until)
        cert, key = (str(self._folder / f"{self._name}-{bearer}.{end}") for end in ("pem", "key"))
        made.private_key_pem.write_to_path(key)
        Path(cert).write_bytes(b"".join(part.bytes() for part in made.cert_chain_pems))
        return cert, key

    def caller(self, bearer: str) -> ssl.SSLContext:
        """Return the context of somebody who shows a certificate of this signer, and believes it."""
        return calling(self.ca, *self.sign(bearer))
