"""Decides whose a JWT is, or why it is refused. No message quotes any part of a token.

PyJWT is imported on first use, since a gateway without issuers starts much sooner without it.
"""

import base64
import json
import math
import time
from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import msgspec

from raftlock.replica.access.principals import Issuer, digest_of
from raftlock.server.identity.jwks import ALGORITHMS
from raftlock.server.identity.key_ring import Key, KeyRing
from raftlock_wire.limits import PRINCIPAL_SIZE_MAX

REFUSED_MAX = 4_096
"""Refused tokens that are remembered, since clients tend to send them again. They evict no valid one."""
CLOCK_SKEW_S = 30
"""How far ahead of this node's clock `nbf` may be. `exp` gets no such allowance."""
KEYS_TRIED_MAX = 8
"""For a token that does not name its key."""


class Verified(msgspec.Struct, frozen=True, gc=False):
    """A valid token. It is in no cycle, so the garbage collector need not visit a cache full of them."""

    principal: str
    expires_s: float
    """Unix time."""
    key: Key

    def holds(self, now_s: float) -> bool:
        """Return whether it is still valid."""
        return now_s < self.expires_s and self.key.trusted


class Refusal(NamedTuple):
    """An invalid token."""

    reason: str
    """A label of `raftlock_client_connections_refused_total`."""
    why: str


class KeyAwaited(NamedTuple):
    """A token whose key is unknown, and may come with the next load of its issuer's keys."""

    ring: KeyRing


EXPIRED = Refusal("token_expired", "the token has expired")
NOT_REFRESHED = Refusal("token_not_refreshed", EXPIRED.why)
REVOKED = Refusal("token_revoked", "the token's key or issuer has changed or is no longer trusted")
_MALFORMED = Refusal(
    "token_malformed", "the credential is neither a known API key nor a well-formed JWT"
)
_UNSIGNED = Refusal("token_unsigned", "the token is not signed")
_ALGORITHM = Refusal(
    "token_algorithm", f"the token's algorithm is not one of {', '.join(ALGORITHMS)}"
)
_ISSUER = Refusal("token_issuer", "the token's issuer (iss) is not in the access file")
_UNKNOWN_KEY = Refusal("token_key", "the token's key ID (kid) is not in its issuer's JWKS")
_SIGNATURE = Refusal("token_signature", "the token's signature is invalid")
_EARLY = Refusal("token_not_yet_valid", "the token is not valid yet (nbf); check the clocks")
_NO_EXPIRY = Refusal("token_claim", "the token has no valid expiry time (exp)")


class Verifier:
    """The issuers that a node or gateway trusts, and the tokens that it has verified lately."""

    def __init__(
        self, *, clock: Callable[[], float], keys_loaded: Callable[[], None], cached_max: int
    ) -> None:
        self._clock = clock
        self._cached_max = cached_max
        self._keys_loaded = keys_loaded
        self.rings: dict[str, KeyRing] = {}
        """By the value of `iss`."""
        self._caches: dict[str, OrderedDict[str, Verified]] = {
            digit: OrderedDict() for digit in "0123456789abcdef"
        }
        """By the first digit of the hash. Resizing one large table would stall the event loop."""
        self._refused: OrderedDict[str, Refusal] = OrderedDict()
        """What stays true until the issuers or their keys change."""

    def trust(self, issuers: Sequence[Issuer]) -> None:
        """Replace the issuers. Tokens of one that was changed or removed are no longer `Verified`."""
        self._refused.clear()
        earlier, self.rings = self.rings, {}
        for issuer in issuers:
            old = earlier.get(issuer.issuer)
            if old is not None and old.issuer == issuer:
                ring = earlier.pop(issuer.issuer)
            else:
                ring = KeyRing(issuer, clock=self._clock, loaded=self._loaded)
                if old is not None:
                    ring.inherit(old)
            self.rings[issuer.issuer] = ring
        for ring in earlier.values():
            ring.close()

    def _loaded(self) -> None:
        self._refused.clear()
        self._keys_loaded()

    def cached(self, digest: str) -> Verified | Refusal | None:
        """Return the result of verifying the token with this hash, if that still holds."""
        cache = self._caches[digest[0]]
        if (found := cache.get(digest)) is not None:
            if found.holds(time.time()):
                cache.move_to_end(digest)
                return found
            del cache[digest]
        return self._refused.get(digest)

    def verify(self, token: str) -> Verified | Refusal | KeyAwaited:
        """Check a token's signature and claims."""
        import jwt

        try:
            verdict = self._verify(token)
        except jwt.PyJWTError, ValueError, TypeError, OverflowError, RecursionError:
            verdict = _MALFORMED
        digest = digest_of(token)
        if isinstance(verdict, Verified):
            cache = self._caches[digest[0]]
            cache[digest] = verdict
            if len(cache) * len(self._caches) > self._cached_max:
                cache.popitem(last=False)
        elif isinstance(verdict, Refusal) and verdict not in (_EARLY, _UNKNOWN_KEY):
            self._refused[digest] = verdict
            if len(self._refused) > REFUSED_MAX:
                self._refused.popitem(last=False)
        return verdict

    def _verify(self, token: str) -> Verified | Refusal | KeyAwaited:
        # What is not verified yet only selects the key, among those of the access file's issuers.
        # PyJWT's strict decoding takes longer than the signature, so only `_checked` uses it.
        *parts, signature = token.split(".")
        header, claims = (json.loads(base64.urlsafe_b64decode(f"{part}==")) for part in parts)
        if not (type(header) is type(claims) is dict and isinstance(header.get("kid", ""), str)):
            return _MALFORMED
        algorithm, key_id = header.get("alg"), header.get("kid")
        if not signature or str(algorithm).lower() == "none":
            return _UNSIGNED
        if algorithm not in ALGORITHMS:
            return _ALGORITHM
        ring = self.rings.get(claims.get("iss", ""))
        if ring is None:
            return _ISSUER
        keys = ring.keys_for(key_id)
        if not keys:
            return KeyAwaited(ring) if ring.ask_for(key_id) else _UNKNOWN_KEY
        for key in keys[:KEYS_TRIED_MAX]:
            verdict = _checked(token, key, ring.issuer)
            if verdict is not _SIGNATURE:
                return verdict
        # This is the only sign that a key was replaced under the same ID, or without one.
        ring.ask_for(key_id)
        return KeyAwaited(ring) if ring.expects_keys else _SIGNATURE


def _checked(token: str, key: Key, issuer: Issuer) -> Verified | Refusal:
    import jwt

    try:
        claims = jwt.decode(
            token,
            key.jwk,
            algorithms=ALGORITHMS,
            issuer=issuer.issuer,
            audience=issuer.audience,
            leeway=CLOCK_SKEW_S,
            options={
                "require": ["exp"],
                "verify_iat": False,
                "verify_sub": False,
                "verify_jti": False,
            },
        )
    except jwt.InvalidSignatureError, jwt.InvalidAlgorithmError:
        return _SIGNATURE
    except jwt.ExpiredSignatureError:
        return EXPIRED
    except jwt.ImmatureSignatureError:
        return _EARLY
    except (jwt.InvalidAudienceError, jwt.MissingRequiredClaimError) as error:
        if getattr(error, "claim", "") == "exp":
            return _NO_EXPIRY
        wanted = " or ".join(issuer.audience)
        return Refusal("token_audience", f"the token's audience (aud) is not {wanted}")
    expires_s = claims["exp"]
    if type(expires_s) not in (int, float) or not math.isfinite(expires_s):
        return _NO_EXPIRY
    if expires_s <= time.time():
        return EXPIRED
    principal = _principal_of(claims, issuer)
    return principal if isinstance(principal, Refusal) else Verified(principal, expires_s, key)


def _principal_of(claims: dict[str, Any], issuer: Issuer) -> str | Refusal:
    subject = claims.get(issuer.claim)
    if type(subject) is int:
        subject = str(subject)
    size_max = PRINCIPAL_SIZE_MAX - len(issuer.prefix)
    if not (
        isinstance(subject, str)
        and subject.isprintable()
        and 1 <= len(subject.encode()) <= size_max
    ):
        why = f"the token's {issuer.claim} claim must be printable text of 1 to {size_max} bytes"
        return Refusal("token_claim", why)
    # Some issuers let their users enter any address.
    if issuer.claim == "email" and claims.get("email_verified", True) not in (True, "true"):
        return Refusal("token_claim", "the token's email address is not verified")
    return issuer.prefix + subject
