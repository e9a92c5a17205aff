"""How a gateway identifies its callers, and when it ends their waits."""

import asyncio
import gc
import time
from contextlib import suppress

import pytest

from raftlock.gateways.callers import InvalidCredentials, VerificationUnavailable
from raftlock.replica.access.authorization import Access, Rule
from raftlock.replica.access.principals import Issuer, digest_of
from raftlock.server.identity import tokens
from raftlock.server.identity.authenticator import AccessAuthenticator
from raftlock.server.identity.key_ring import FILE_EVERY_S
from raftlock.server.identity.verifier import Verifier
from raftlock.telemetry.metrics import CLIENT_REASONS
from tests.issuer import AUDIENCE, ISSUER, Signer, jwks, replace

ONE, TWO = Signer("one"), Signer("two")
KEYS = {"raftlock_secret": "billing", "key.with.dots": "ops"}
RULES = [Rule(frozenset({"jwt:api:*"}), frozenset({"lock"}), ("{subject}/",))]


class Gateway(AccessAuthenticator):
    """An authenticator on a clock that only the test moves."""

    def __init__(self, path):
        super().__init__(clock=lambda: self.now_s)
        self.now_s, self.path = 0.0, path
        self.issuer = Issuer("api", ISSUER, (AUDIENCE,), "sub", str(path))
        self.reload()

    def reload(self, keys=KEYS, issuers=None):
        digests = {digest_of(key): owner for key, owner in keys.items()}
        self.allow(Access(digests, RULES, issuers=[self.issuer] if issuers is None else issuers))

    def start(self, token, host="a"):
        return asyncio.create_task(self.verify(f"{host}:1", "", token))

    async def block(self, credential, **options):
        """Return a task that is inside `while_valid`."""
        caller, entered = await self.start(credential), asyncio.Event()

        async def wait():
            async with self.while_valid(caller, **options):
                entered.set()
                await asyncio.Event().wait()

        task = asyncio.create_task(wait())
        await entered.wait()
        return task


async def until(condition):
    while not condition():
        await asyncio.sleep(0.001)


async def reason_of(task, kind=InvalidCredentials):
    with pytest.raises(kind) as caught:
        await task
    assert caught.value.reason in CLIENT_REASONS
    return caught.value.reason


@pytest.fixture
async def gateway(tmp_path):
    (tmp_path / "jwks").write_text(jwks(ONE, TWO))
    gateway = Gateway(tmp_path / "jwks")
    await until(lambda: gateway.samples()["raftlock_jwks_keys"]["api",])
    yield gateway
    gateway.stop()


@pytest.mark.parametrize("credential", [None, "unknown", ONE.token()], ids=["none", "key", "jwt"])
async def test_without_an_access_file_only_the_certificate_counts(credential):
    authenticator = AccessAuthenticator()
    caller = authenticator.identify("a:1", "cert", credential)

    assert (caller.principal, caller.address, caller.certificate) == ("cert", "a:1", "cert")
    assert await authenticator.verify("a:1", "cert", credential) == caller
    assert (authenticator.has_rules, authenticator.rights(caller)) == (False, None)


async def test_an_api_key_overrides_the_certificate_even_if_it_looks_like_a_jwt(gateway):
    callers = [gateway.identify("a:1", "cert", key) for key in (None, *KEYS)]

    assert [caller.principal for caller in callers] == ["cert", "billing", "ops"]
    assert gateway.identify("a:1", "", None).principal == ""
    assert "secret" not in repr(callers)


@pytest.mark.parametrize("credential", ["", "x", "a.b", "\ud800.b.c", "a.b." + "c" * 8_192])
async def test_an_unknown_key_does_not_fall_back_to_the_certificate(gateway, credential):
    with pytest.raises(InvalidCredentials, match="the API key is not in the access file"):
        gateway.identify("a:1", "cert", credential)


async def test_a_jwt_is_verified_once_and_remembered_until_it_expires(gateway, monkeypatch):
    token = ONE.token()
    assert gateway.identify("a:1", "", token) is None

    caller, *_ = await asyncio.gather(*(gateway.start(token) for _ in range(3)))
    assert gateway.identify("a:1", "", token) == caller
    assert (caller.principal, gateway.rights(caller).lock) == ("jwt:api:ann", ("ann/",))
    counts = gateway.samples()["raftlock_jwts_accepted_total"]
    assert counts == {("verified",): 1, ("cached",): 3}

    monkeypatch.setattr(time, "time", lambda: caller.expires_s)
    assert await reason_of(gateway.start(token)) == "token_expired"


async def test_a_refused_jwt_is_refused_again_without_verification(gateway):
    token = ONE.token(aud="other")

    assert await reason_of(gateway.start(token)) == "token_audience"
    with pytest.raises(InvalidCredentials, match="audience"):
        gateway.identify("a:1", "", token)


async def test_a_jwt_with_a_new_key_waits_for_the_jwks(gateway):
    replace(gateway.path, jwks(new := Signer("new")))

    assert (await gateway.start(new.token())).principal == "jwt:api:ann"


async def test_without_the_jwks_a_jwt_is_undecided(tmp_path):
    gateway = Gateway(tmp_path / "missing")
    task = gateway.start(ONE.token())
    await until(lambda: gateway.samples()["raftlock_jwks_failed"]["api",])
    gateway.now_s += tokens.HOLD_S

    assert await reason_of(task, VerificationUnavailable) == "jwks_unavailable"
    gateway.stop()


async def test_a_host_that_fills_the_queue_keeps_no_other_host_out(gateway, monkeypatch):
    monkeypatch.setattr(tokens, "PENDING_MAX", 4)
    flood = [gateway.start(f"a.b.{n}", "flood") for n in range(6)]

    assert (await gateway.start(ONE.token())).principal == "jwt:api:ann"
    errors = await asyncio.gather(*flood, return_exceptions=True)
    assert [error.reason for error in errors] == ["token_backlog"] * 3 + ["token_malformed"] * 3


@pytest.mark.parametrize(
    ("budget", "rests"), [(tokens.ON_A_NODE, True), (tokens.ON_A_GATEWAY, False)]
)
async def test_only_a_node_rests_between_invalid_tokens(gateway, monkeypatch, budget, rests):
    def verify_slowly(*arguments):
        gateway.now_s += budget.slice_s
        return verify(*arguments)

    verify, loop, pauses = Verifier.verify, asyncio.get_running_loop(), []
    monkeypatch.setattr(Verifier, "verify", verify_slowly)
    gateway._tokens._budget = budget
    with monkeypatch.context() as patch:
        patch.setattr(
            loop, "call_later", lambda _, *work: pauses.append(1) or loop.call_soon(*work)
        )
        flood = [gateway.start(f"a.b.{n}") for n in range(20)]
        valid, iterations = gateway.start(ONE.token()), 0
        while not valid.done():
            iterations += 1
            await asyncio.sleep(0)

    assert (valid.result().principal, bool(pauses)) == ("jwt:api:ann", rests)
    assert iterations > len(flood), "other callers are served after each slice"
    assert {await reason_of(task) for task in flood} == {"token_malformed"}


@pytest.mark.parametrize(("budget", "most"), [(tokens.ON_A_NODE, 2), (tokens.ON_A_GATEWAY, 16)])
async def test_a_busy_gateway_gives_new_tokens_half_of_its_time(gateway, monkeypatch, budget, most):
    """Each token takes about a millisecond, and other callers take sixteen in each iteration."""

    def verify_slowly(*arguments):
        gateway.now_s += 1 / 1_000 + 1e-9
        verified[-1] += 1
        return verify(*arguments)

    await gateway.start(ONE.token())
    verify, verified = Verifier.verify, []
    monkeypatch.setattr(Verifier, "verify", verify_slowly)
    gateway._tokens._budget = budget
    callers = [gateway.start(ONE.token(f"caller-{n}")) for n in range(40)]
    while not all(caller.done() for caller in callers):
        gateway.now_s += 16 / 1_000
        verified.append(0)
        await asyncio.sleep(0)

    assert (max(verified), sum(verified)) == (most, 40)


async def test_a_cancelled_verification_disturbs_no_other(gateway):
    cancelled, other = gateway.start(ONE.token()), gateway.start(ONE.token("bob"))
    await asyncio.sleep(0)
    cancelled.cancel()

    assert (await other).principal == "jwt:api:bob"
    assert cancelled.cancelled()


async def test_stop_leaves_no_verification_waiting(gateway):
    task = gateway.start(ONE.token())
    await asyncio.sleep(0)
    gateway.stop()

    assert await reason_of(task, VerificationUnavailable) == "token_backlog"


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("API key removed", "access_key"),
        ("API key renamed", "access_key"),
        ("issuer removed", "token_revoked"),
        ("issuer edited", "token_revoked"),
        ("signing key removed", "token_revoked"),
        ("signing key replaced", "token_revoked"),
    ],
)
async def test_revocation_ends_the_blocks_of_that_credential_only(gateway, change, reason):
    credential = "raftlock_secret" if "API" in change else ONE.token()
    caller = await gateway.start(credential)
    ending = [await gateway.block(credential) for _ in range(3)]
    others = [None, "key.with.dots", *([] if "issuer" in change else [TWO.token()])]
    lasting = [await gateway.block(other) for other in others]

    if "API" in change:
        renamed = {credential: "other"} if "renamed" in change else {}
        gateway.reload({"key.with.dots": "ops"} | renamed)
    elif "issuer" in change:
        gateway.reload(issuers=[gateway.issuer._replace(name="new")] if "edited" in change else [])
    else:
        replace(gateway.path, jwks(TWO, *([Signer("one")] if "replaced" in change else [])))
        gateway.now_s += FILE_EVERY_S

    assert [await reason_of(task) for task in ending] == [reason] * 3
    with pytest.raises(InvalidCredentials):
        async with gateway.while_valid(caller):
            pytest.fail("the block was entered")
    with suppress(InvalidCredentials):
        assert gateway.identify("a:1", "", credential) != caller
    assert [task.cancel() for task in lasting] == [True] * len(lasting)
    await asyncio.wait(lasting)
    assert all(task.cancelled() for task in lasting)


@pytest.mark.parametrize("margin_s", [0, 500])
async def test_a_block_ends_when_its_token_expires(gateway, monkeypatch, margin_s):
    caller = await gateway.start(token := ONE.token(ttl=600))
    monkeypatch.setattr(time, "time", lambda: caller.expires_s - margin_s - 0.01)

    assert await reason_of(await gateway.block(token, margin_s=margin_s)) == "token_not_refreshed"
    with pytest.raises(InvalidCredentials, match="has expired"):
        async with gateway.while_valid(caller, margin_s=margin_s + 1):
            pytest.fail("the block was entered")


async def test_a_timeout_inside_a_block_stays_a_timeout(gateway):
    with pytest.raises(TimeoutError):
        async with gateway.while_valid(await gateway.start(ONE.token())), asyncio.timeout(0):
            await asyncio.Event().wait()


async def test_a_second_review_during_the_cleanup_of_a_block_does_not_interrupt_it(gateway):
    cleaned = []
    with pytest.raises(InvalidCredentials):  # noqa: PT012
        async with gateway.while_valid(await gateway.start("raftlock_secret")):
            gateway.reload({})
            try:
                await asyncio.Event().wait()
            finally:
                gateway.reload({})
                await asyncio.sleep(0.001)
                cleaned.append(True)

    assert cleaned


async def test_nothing_of_a_request_is_kept_after_it(gateway):
    async def request():
        caller = await gateway.verify("a:1", "", ONE.token(exp=1e300))
        async with gateway.while_valid(caller):
            return digest_of(caller.credential)

    digest = await request()
    gc.collect()
    texts = (one for one in gc.get_referents(*gc.get_objects()) if type(one) is str)

    assert not any(one.startswith("eyJ") and digest_of(one) == digest for one in texts)
    assert gateway._blocks == {}
