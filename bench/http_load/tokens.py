"""The callers' names and JWTs. Signing takes a millisecond, so tokens are kept between runs."""

import json
import os
from functools import cache
from pathlib import Path

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

ISSUER, AUDIENCE, KEY_ID = "https://login.example.com/", "raftlock", "bench"
PRINCIPAL_PREFIX = "jwt:api:"
_CLAIMS = {"iss": ISSUER, "aud": AUDIENCE, "iat": 1_700_000_000, "exp": 4_000_000_000}


def client_id(caller: int) -> str:
    """Return a caller's `clientId`, which is also the subject of its token."""
    # An odd factor scatters the numbers, so that names compress no better than real ones.
    return f"service-a-{caller * 0x9E3779B1 % 2**32:08x}"


def _folder() -> Path:
    folder = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "raftlock-bench")
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    return folder


def _save(file: Path, data: bytes) -> None:
    """Replace a file atomically, since another run may be reading it."""
    draft = file.with_suffix(f".{os.getpid()}")
    draft.write_bytes(data)
    draft.replace(file)


@cache
def _key() -> rsa.RSAPrivateKey:
    if not (file := _folder() / "issuer.pem").exists():
        form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
        new = rsa.generate_private_key(65_537, 2_048)
        _save(file, new.private_bytes(*form, serialization.NoEncryption()))
    key = serialization.load_pem_private_key(file.read_bytes(), None)
    assert isinstance(key, rsa.RSAPrivateKey)
    return key


def jwks() -> str:
    """Return the issuer's public key."""
    public = jwt.algorithms.RSAAlgorithm.to_jwk(_key().public_key(), as_dict=True)
    return json.dumps({"keys": [public | {"kid": KEY_ID}]})


def signed(callers: int) -> list[bytes]:
    """Return an RS256 token for each caller."""
    file = _folder() / f"tokens-{_key().public_key().public_numbers().n % 2**64:x}"
    tokens = file.read_bytes().split() if file.exists() else []
    if len(tokens) < callers:
        key = jwt.Key.load(_key(), "RS256")
        for caller in range(len(tokens), callers):
            claims = _CLAIMS | {"sub": client_id(caller)}
            tokens.append(jwt.encode(claims, key, "RS256", {"kid": KEY_ID}).encode())
        _save(file, b"\n".join(tokens))
    return tokens[:callers]
