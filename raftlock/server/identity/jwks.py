"""Loads an issuer's public keys from a JWKS file or URL. Everything here blocks."""

import json
from typing import TYPE_CHECKING, Any

from raftlock.replica.access.principals import Issuer
from raftlock.server.identity.download import download
from raftlock.server.identity.fetch import JWKS_SIZE_MAX

if TYPE_CHECKING:
    from jwt import PyJWK


ALGORITHMS = (
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA",
)  # fmt: skip
"""Asymmetric only: with a shared secret, whoever can verify a token can also make one."""
KEYS_MAX = 256
RSA_BITS_MIN = 2_048

type Keys = dict[tuple[str | None, ...], PyJWK]
"""By the fields that make a key what it is, so that two loads can be compared."""
_IDENTIFYING = ("kid", "kty", "alg", "crv", "n", "e", "x", "y")


class JwksError(Exception):
    """The keys cannot be loaded. The message names the source, and quotes no secret."""


def load_keys(issuer: Issuer) -> Keys:
    """Return the issuer's usable signature keys, of which there is at least one. Raise JwksError."""
    try:
        return _keys_of(download(issuer))
    except ValueError as error:
        # A query may hold a credential.
        source = issuer.jwks.partition("?")[0] if issuer.has_url else issuer.jwks
        raise JwksError(f"{source}: {error}") from None


def _keys_of(data: bytes) -> Keys:
    if len(data) > JWKS_SIZE_MAX:
        raise ValueError(f"it is larger than {JWKS_SIZE_MAX} bytes")
    try:
        document = json.loads(data)
    except ValueError, RecursionError:
        document = None
    members = document.get("keys") if isinstance(document, dict) else None
    if not isinstance(members, list):
        if isinstance(document, dict) and "jwks_uri" in document:
            raise ValueError("this is an OpenID configuration: set jwks to its jwks_uri")
        raise ValueError('it is not a JWKS, which is JSON of the form {"keys": [...]}')
    if len(members) > KEYS_MAX:
        raise ValueError(f"it has {len(members)} keys; the limit is {KEYS_MAX}")
    keys: Keys = {}
    problem = "the list is empty"
    for member in members:
        try:
            key = _key_of(member)
        except ValueError as error:
            # Issuers also publish keys for encryption, and of newer kinds.
            problem = str(error)
        else:
            keys[tuple(repr(member.get(field)) for field in _IDENTIFYING)] = key
    if not keys:
        raise ValueError(f"it has no usable key: {problem}")
    return keys


def _key_of(member: Any) -> PyJWK:
    from jwt import PyJWK, PyJWTError

    if not isinstance(member, dict):
        raise ValueError("a key is not a JSON object")
    if "d" in member or "k" in member:
        raise ValueError("a key is private or symmetric, and only public keys are accepted")
    operations = member.get("key_ops", ["verify"])
    if member.get("use", "sig") != "sig" or "verify" not in str(operations):
        raise ValueError("a key is not meant for signatures")
    try:
        key = PyJWK(member)
    except PyJWTError, TypeError, ValueError, KeyError:
        raise ValueError("a key is malformed or of an unknown kind") from None
    if key.algorithm_name not in ALGORITHMS:
        raise ValueError(f"a key's algorithm is not one of {', '.join(ALGORITHMS)}")
    if key.key_type == "RSA" and key.key.key_size < RSA_BITS_MIN:
        raise ValueError(f"an RSA key has fewer than {RSA_BITS_MIN} bits")
    return key
