"""Loads an issuer's public keys from a JWKS file or URL. Everything here blocks."""

import http.client
import json
import re
import ssl
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from jwt import PyJWK, PyJWTError

from raftlock.replica.admission.principals import Issuer
from raftlock.transport.hosts import is_loopback
from raftlock_wire.limits import AUTH_SIZE_MAX

ALGORITHMS = (
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA",
)  # fmt: skip
"""Asymmetric only: with a shared secret, whoever can verify a token can also make one."""
JWKS_SIZE_MAX = 1 << 20
KEYS_MAX = 256
RSA_BITS_MIN = 2_048
FETCH_TIMEOUT_S = 5.0

type Keys = dict[tuple[str | None, ...], PyJWK]
"""By the fields that make a key what it is, so that two loads can be compared."""
_IDENTIFYING = ("kid", "kty", "alg", "crv", "n", "e", "x", "y")


class JwksError(Exception):
    """The keys cannot be loaded. The message names the source, and quotes no secret."""


def load_keys(issuer: Issuer) -> Keys:
    """Return the issuer's usable signature keys, of which there is at least one. Raise JwksError."""
    try:
        return _keys_of(_fetch(issuer) if issuer.has_url else _read(issuer.jwks, JWKS_SIZE_MAX))
    except (OSError, ValueError, http.client.HTTPException) as error:
        # A query may hold a credential.
        source = issuer.jwks.partition("?")[0] if issuer.has_url else issuer.jwks
        raise JwksError(f"{source}: {_why(error)}") from None


def _why(error: BaseException) -> str:
    match error:
        case urllib.error.HTTPError(code=code):
            error.close()
            if code in (401, 403):
                return f"HTTP status {code}; check jwks_token_file"
            if 300 <= code < 400:
                return f"HTTP status {code}; redirects are not followed, so give the final URL"
            return f"HTTP status {code}"
        case urllib.error.URLError(reason=BaseException() as reason):
            return _why(reason)
        case ssl.SSLCertVerificationError():
            return f"its certificate is not trusted ({error.verify_message}); check jwks_ca"
        case http.client.HTTPException():
            return "the response is not valid HTTP"
        case OSError(strerror=str(text)):
            return text
    return str(error)


def _read(path: str, size_max: int) -> bytes:
    with Path(path).open("rb") as file:
        return file.read(size_max + 1)


@contextmanager
def _opener(issuer: Issuer) -> Iterator[urllib.request.OpenerDirector]:
    """Yield an opener that follows no redirect, which could take the bearer token to another host."""
    handlers = [
        urllib.request.HTTPSHandler(context=_tls(issuer.jwks_ca)),
        urllib.request.HTTPHandler(),
        urllib.request.HTTPErrorProcessor(),
        urllib.request.HTTPDefaultErrorHandler(),
    ]
    if not is_loopback(urlsplit(issuer.jwks).hostname or ""):
        handlers.append(urllib.request.ProxyHandler())
    opener = urllib.request.OpenerDirector()
    for handler in handlers:
        opener.add_handler(handler)
    try:
        yield opener
    finally:
        # Each refers back to the opener. A node never collects old cycles, and this one holds all CAs.
        for handler in handlers:
            vars(handler).clear()


def _fetch(issuer: Issuer) -> bytes:
    headers = {"Accept": "application/jwk-set+json, application/json", "User-Agent": "raftlock"}
    if issuer.jwks_token_file:
        headers["Authorization"] = f"Bearer {_bearer(issuer.jwks_token_file)}"
    until_s, body = time.monotonic() + FETCH_TIMEOUT_S, b""
    request = urllib.request.Request(issuer.jwks, headers=headers)
    with _opener(issuer) as opener, opener.open(request, timeout=FETCH_TIMEOUT_S) as response:
        while len(body) <= JWKS_SIZE_MAX and (part := response.read1(1 << 16)):
            body += part
            if time.monotonic() > until_s:
                raise TimeoutError("timed out")
    return body


def _tls(ca: str) -> ssl.SSLContext:
    try:
        if not ca:
            return ssl.create_default_context()
        pem = _read(ca, JWKS_SIZE_MAX).decode("ascii", errors="ignore")
        # Empty data would select the system's CAs.
        return ssl.create_default_context(cadata=pem or "empty")
    except ssl.SSLError:
        raise ValueError(f"jwks_ca: {ca} holds no PEM certificate") from None
    except OSError as error:
        raise ValueError(f"jwks_ca: {ca}: {error.strerror}") from None


def _bearer(path: str) -> str:
    try:
        token = _read(path, 2 * AUTH_SIZE_MAX).decode("utf-8-sig", errors="replace").strip()
    except OSError as error:
        raise ValueError(f"jwks_token_file: {path}: {error.strerror}") from None
    # http.client would refuse some of these too, and quote them.
    if not re.fullmatch(r"[!-~]+", token):
        raise ValueError(f"jwks_token_file: {path} must hold one token and nothing else")
    return token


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
