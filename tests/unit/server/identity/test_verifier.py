"""Which tokens are accepted, and how an issuer's keys are loaded and rotated."""

import asyncio
import base64
import json
import os
import ssl
import time
from itertools import count, islice

import pytest
import trustme
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa

from raftlock.replica.access.principals import Issuer, digest_of
from raftlock.server.identity import download, key_ring
from raftlock.server.identity.jwks import JwksError, load_keys
from raftlock.server.identity.verifier import KeyAwaited, Verifier
from raftlock.telemetry.metrics import CLIENT_REASONS
from tests.issuer import AUDIENCE, ISSUER, Signer, jwks, replace, served

ONE, TWO = Signer("one"), Signer("two")
RSA = rsa.generate_private_key(65537, 2048)


def issuer(jwks, **fields):
    return Issuer("api", ISSUER, (AUDIENCE,), "sub", str(jwks))._replace(**fields)


class Trusting:
    """A verifier of one issuer, on a clock that the test moves."""

    def __init__(self, trusted):
        self.now_s = 0.0
        self.verifier = Verifier(clock=lambda: self.now_s, keys_loaded=lambda: None, cached_max=32)
        self.verifier.trust([trusted])
        self.verify = self.verifier.verify

    def cached(self, token):
        return self.verifier.cached(digest_of(token))

    @property
    def ring(self):
        return self.verifier.rings[ISSUER]

    async def after(self, seconds):
        self.now_s += seconds
        self.ring.poll()
        while self.ring._loading is not None:
            await asyncio.sleep(0.001)
        return self


async def trusting(tmp_path, *signers, **fields):
    (tmp_path / "jwks").write_text("\ufeff" + jwks(*signers))
    return await Trusting(issuer(tmp_path / "jwks", **fields)).after(0)


def with_header(token, signature=None, **header):
    _, claims, own = token.split(".")
    encoded = base64.urlsafe_b64encode(json.dumps(header).encode()).decode().rstrip("=")
    return f"{encoded}.{claims}.{own if signature is None else signature}"


async def test_each_fault_has_its_reason(tmp_path):
    node, good = await trusting(tmp_path, ONE), ONE.token()
    # After a load that was asked for, a bad signature cannot wait for another.
    node.ring.ask_for("one")
    await node.after(0)
    for reason, words, token in [
        ("expired", "has expired", ONE.token(ttl=-1)),
        ("expired", "has expired", ONE.token(ttl=-3600)),
        ("not_yet_valid", "not valid yet", ONE.token(nbf=time.time() + 300)),
        ("unsigned", "not signed", with_header(good, "", alg="none")),
        ("unsigned", "not signed", with_header(good, alg="nOne")),
        ("unsigned", "not signed", with_header(good, "", alg="ES256", kid="one")),
        ("algorithm", "RS256", with_header(good, alg="HS256", kid="one")),
        ("algorithm", "RS256", with_header(good, alg=["ES256"])),
        ("signature", "signature", with_header(good, alg="RS256", kid="one")),
        ("signature", "signature", Signer("one").token()),
        ("issuer", "issuer", ONE.token(iss=ISSUER + "/")),
        ("issuer", "issuer", ONE.token(iss=None)),
        ("audience", "is not raftlock", ONE.token(aud="raftlock2")),
        ("audience", "is not raftlock", ONE.token(aud=None)),
        ("claim", "exp", ONE.token(exp=None)),
        ("claim", "exp", ONE.token(exp="99999999999")),
        ("claim", "sub claim", ONE.token(None)),
        ("claim", "sub claim", ONE.token("")),
        ("claim", "sub claim", ONE.token(True)),
        ("claim", "sub claim", ONE.token("a\nb")),
        ("claim", "sub claim", ONE.token("\ud800")),
        ("claim", "1 to 248 bytes", ONE.token("é" * 125)),
        ("malformed", "JWT", ONE.token(exp=float("inf"))),
        ("malformed", "JWT", ONE.token(exp=10**400)),
        ("malformed", "JWT", ONE.token(iss=[ISSUER])),
        ("malformed", "JWT", "a.b.c"),
        ("malformed", "JWT", "W10.W10.c"),
        ("malformed", "JWT", f"{good}.c"),
        ("malformed", "JWT", good.replace(".", "!!!!.", 1)),
        ("malformed", "JWT", with_header(good, alg="ES256", kid=1)),
    ]:
        refusal = node.verify(token)
        assert (refusal.reason, words in refusal.why) == (f"token_{reason}", True), refusal
        assert refusal.reason in CLIENT_REASONS
        assert node.cached(token) == (None if reason == "not_yet_valid" else refusal)


async def test_every_kind_of_public_key_is_accepted(tmp_path):
    signers = [
        ONE,
        Signer("rs", "RS256", RSA),
        Signer("ps", "PS512", RSA),
        Signer("ed", "EdDSA", ed25519.Ed25519PrivateKey.generate()),
        Signer(None),
    ]
    node = await trusting(tmp_path, *signers)
    soon = time.time() + 5
    tokens = [signer.token(aud=["x", AUDIENCE], nbf=soon, iat=soon) for signer in signers]

    assert [node.verify(token).principal for token in tokens] == ["jwt:api:ann"] * 5
    assert node.verify(ONE.token(42)).principal == "jwt:api:42"


async def test_an_email_address_must_not_be_unverified(tmp_path):
    node = await trusting(tmp_path, ONE, claim="email")

    assert node.verify(ONE.token(email="a@b.test")).principal == "jwt:api:a@b.test"
    assert node.verify(ONE.token(email="a@b.test", email_verified=False)).reason == "token_claim"


async def test_the_cache_is_bounded_and_ends_with_the_token(tmp_path, monkeypatch):
    # A sixteenth of the cache is for the hashes that begin with each digit.
    alike = (token for token in map(ONE.token, count()) if digest_of(token).startswith("0"))
    node, tokens = await trusting(tmp_path, ONE), list(islice(alike, 3))
    verified = [node.verify(token) for token in tokens]

    assert [node.cached(token) for token in tokens] == [None, *verified[1:]]
    monkeypatch.setattr(time, "time", lambda: verified[2].expires_s)
    assert node.cached(tokens[2]) is None


@pytest.mark.parametrize("key_id", ["main", None])
async def test_a_key_that_is_replaced_under_its_id_is_reloaded_at_a_limited_rate(key_id):
    first, second, third, forger = (Signer(key_id) for _ in range(4))
    with served(jwks(first)) as server:
        node = await Trusting(issuer(server.url)).after(0)
        verified = node.verify(first.token())

        server.body = jwks(second)
        assert isinstance(node.verify(second.token()), KeyAwaited)
        await node.after(0)
        assert node.verify(second.token()).principal == "jwt:api:ann"
        assert not verified.holds(time.time())

        server.body, early = jwks(third), third.token()
        for token in [early, *(forger.token() for _ in range(20))]:
            assert node.verify(token).reason == "token_signature"
            await node.after(0.1)
        assert len(server.requests) == 2
        await node.after(key_ring.URL_PAUSE_S)
        assert (node.cached(early), node.verify(early).principal) == (None, "jwt:api:ann")
        assert len(server.requests) == 3


async def test_a_load_that_hangs_does_not_keep_a_removed_key_valid(tmp_path, monkeypatch):
    node, path = await trusting(tmp_path, ONE), tmp_path / "jwks"
    verified = node.verify(ONE.token())
    path.unlink()
    os.mkfifo(path)
    with path.open("rb+", buffering=0):  # Readers wait until this is closed.
        with monkeypatch.context() as patch:
            patch.setattr(download, "DOWNLOAD_TIMEOUT_S", 0.05)
            await node.after(key_ring.FILE_EVERY_S)
        assert "timed out" in node.ring.failure

        replace(path, jwks(TWO))
        await node.after(key_ring.RETRY_S)
        assert (node.ring.failure, verified.holds(time.time())) == ("", False)


async def test_rotation_an_outage_and_revocation():
    with served(jwks(ONE)) as server:
        node, old = await Trusting(issuer(server.url)).after(0), ONE.token()
        verified = node.verify(old)

        server.body = jwks(ONE, TWO)
        assert isinstance(node.verify(TWO.token()), KeyAwaited)
        await node.after(0)
        assert node.verify(TWO.token()).principal == "jwt:api:ann"

        strangers = [Signer(str(n)).token() for n in range(20)]
        for token in strangers:
            assert isinstance(node.verify(token), KeyAwaited)
            await node.after(0.1)
        assert len(server.requests) == 2
        await node.after(key_ring.URL_PAUSE_S)
        assert (node.verify(strangers[0]).reason, len(server.requests)) == ("token_key", 3)

        server.status = 500
        await node.after(key_ring.URL_EVERY_S)
        assert ("500" in node.ring.failure, node.cached(old)) == (True, verified)

        server.status, server.body = 200, jwks(TWO)
        await node.after(key_ring.RETRY_S)
        assert (node.ring.failure, node.cached(old)) == ("", None)
        assert not verified.holds(time.time())


async def test_an_edited_issuer_verifies_again_with_the_keys_that_it_had(tmp_path):
    node, token = await trusting(tmp_path, ONE), ONE.token()
    verified = node.verify(token)
    node.verifier.trust([node.ring.issuer])
    assert verified.holds(time.time())

    node.verifier.trust([issuer(tmp_path / "missing", name="new")])
    await node.after(0)
    assert (node.cached(token), node.verify(token).principal) == (None, "jwt:new:ann")


def test_a_url_with_a_private_ca_and_a_bearer_token(tmp_path):
    ca, tls = trustme.CA(), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    ca.issue_cert("127.0.0.1").configure_cert(tls)
    (tmp_path / "ca").write_bytes(b"\xef\xbb\xbf" + ca.cert_pem.bytes())
    with served(jwks(ONE), tls=tls) as server:
        trusted = issuer(server.url, jwks_ca=f"{tmp_path}/ca", jwks_token_file=f"{tmp_path}/token")
        for text in ("first\r\n", "\ufeffsecond"):
            (tmp_path / "token").write_text(text)
            assert len(load_keys(trusted)) == 1
        with pytest.raises(JwksError, match=r"not trusted.*jwks_ca"):
            load_keys(trusted._replace(jwks_ca=""))
        server.status = 302
        with pytest.raises(JwksError, match="redirects are not followed"):
            load_keys(trusted)
        (tmp_path / "token").write_text("two\nlines")
        with pytest.raises(JwksError, match=r"must hold one token and nothing else$"):
            load_keys(trusted)

    sent = [headers["Authorization"] for headers in server.requests]
    assert sent == ["Bearer first", "Bearer second", "Bearer second"]


def test_jwks_errors_are_named(tmp_path):
    short = Signer("short", "RS256", rsa.generate_private_key(65537, 1024))
    for document, words in [
        ([], "not a JWKS"),
        ({"jwks_uri": "x"}, "set jwks to its jwks_uri"),
        ({"keys": []}, "the list is empty"),
        ({"keys": [{"kty": "oct", "k": "c2VjcmV0"}]}, "private or symmetric"),
        ({"keys": [ONE.public | {"use": "enc"}]}, "not meant for signatures"),
        ({"keys": [ONE.public | {"x": 1}]}, "malformed"),
        ({"keys": [short.public]}, "fewer than 2048 bits"),
        ({"keys": [ONE.public], "pad": "x" * (1 << 20)}, "larger than"),
    ]:
        (tmp_path / "jwks").write_text(json.dumps(document))
        with pytest.raises(JwksError, match=words):
            load_keys(issuer(tmp_path / "jwks"))
