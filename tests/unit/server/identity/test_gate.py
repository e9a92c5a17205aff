"""How connections wait for the verification of their tokens."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftlock.client.core.core import ClientSession
from raftlock.replica.access.authorization import Access
from raftlock.replica.access.principals import Issuer, digest_of
from raftlock.server.identity import gate
from raftlock.server.identity.key_ring import FILE_EVERY_S
from raftlock.server.identity.tokens import HOLD_S
from raftlock.server.identity.verifier import Verified
from raftlock_wire.codec import pack
from tests.issuer import AUDIENCE, ISSUER, Signer, jwks, replace

SIGNER = Signer()


class Node:
    """Records the frames that pass. Each verification takes 1 ms of its clock."""

    def __init__(self, path):
        self.replica, self.wake, self.passed, self.now_s = Mock(), Mock(), [], 0.0
        self.gate = gate.TokenGate(self, clock=lambda: self.now_s)
        verify = self.gate._tokens.verifier.verify

        def slow_verify(token):
            self.now_s += 0.001
            return verify(token)

        self.gate._tokens.verifier.verify = slow_verify
        issuer = Issuer("api", ISSUER, (AUDIENCE,), "sub", str(path))
        self.gate.allow(Access({digest_of("key.with.dots"): "ops"}, [], issuers=[issuer]))

    def connect(self, tag, token, host="a"):
        port = SimpleNamespace(tag=tag, address=f"{host}:{tag}", want_input=Mock())
        self.gate.opened(tag)
        self.client_frame(port, pack([ClientSession.hello("test", token)]))
        return port

    def client_frame(self, port, payload):
        if self.gate.passes(port, payload):
            self.passed.append(port.tag)


async def until(condition):
    while not condition():
        await asyncio.sleep(0.001)


@pytest.fixture
async def node(tmp_path):
    (tmp_path / "jwks").write_text(jwks(SIGNER))
    node = Node(tmp_path / "jwks")
    await until(lambda: node.gate._tokens.verifier.rings[ISSUER])
    yield node
    node.gate.stop()


async def test_bad_tokens_of_one_host_delay_neither_keys_nor_other_hosts(node):
    known = SIGNER.token()
    node.connect(1, known)
    await until(lambda: node.passed)
    for tag in range(100, 400):
        node.connect(tag, SIGNER.token(aud="other"), "flood")
    node.connect(2, known, "flood")
    node.connect(3, "key.with.dots", "flood")
    assert node.passed == [1, 2, 3]

    node.connect(4, SIGNER.token("bob"))
    for _ in range(200):
        await asyncio.sleep(0)
    # The loop has had 200 iterations, and the flood only those that its share allows.
    assert (node.passed[4], len(node.passed) < 50) == (4, True)

    node.now_s += HOLD_S
    await until(lambda: node.replica.close_client.called)
    assert {call.args[3] for call in node.replica.close_client.mock_calls} == {"token_backlog"}
    assert len(node.passed) + node.replica.close_client.call_count == 304


async def test_no_frame_passes_after_the_expiry(node, monkeypatch):
    port = node.connect(1, SIGNER.token(ttl=600))
    node.client_frame(port, b"sent before the verdict")
    await until(lambda: node.passed)
    assert node.passed == [1, 1]

    later_s = gate.time.time() + 600
    monkeypatch.setattr(gate.time, "time", lambda: later_s)
    node.client_frame(port, b"late")
    assert node.passed == [1, 1]
    assert node.replica.close_client.call_args.args[:2] == (1, "token_expired")


@pytest.mark.parametrize(
    ("end", "reason"), [("expiry", "token_not_refreshed"), ("revocation", "token_revoked")]
)
async def test_idle_connections_are_closed_in_bounded_steps_without_a_scan(
    node, tmp_path, monkeypatch, end, reason
):
    monkeypatch.setattr(gate, "CLOSED_AT_ONCE", 4)
    other, ring = Signer("other"), node.gate._tokens.verifier.rings[ISSUER]
    replace(tmp_path / "jwks", jwks(SIGNER, other))
    node.now_s += FILE_EVERY_S
    await until(lambda: len(ring) == 2)
    lasting, ending = SIGNER.token(ttl=6_000), other.token(ttl=600)
    for tag, token in enumerate([lasting] * 100 + [ending] * 11):
        node.connect(tag, token)
    await until(lambda: len(node.passed) == 111)
    node.gate.closed(110)
    monkeypatch.setattr(Verified, "holds", Mock(side_effect=AssertionError("a scan")))

    if end == "expiry":
        later_s = gate.time.time() + 600
        monkeypatch.setattr(gate.time, "time", lambda: later_s)
    else:
        ring.keys_for("other")[0].trusted = False
    closed, steps = node.replica.close_client, []
    for _ in range(4):
        node.gate._tokens._check()
        steps.append(closed.call_count)

    assert steps == [4, 8, 10, 10]
    assert [(one.args[0], one.args[3]) for one in closed.mock_calls] == [
        (tag, reason) for tag in range(100, 110)
    ]


async def test_without_keys_a_client_is_sent_to_another_node(tmp_path):
    node = Node(tmp_path / "missing")
    node.connect(1, SIGNER.token())
    await until(lambda: node.gate._tokens.verifier.rings[ISSUER].failure and node.now_s)
    node.now_s += HOLD_S
    await until(lambda: node.replica.close_client.called)
    node.gate.stop()

    _, code, why, reason = node.replica.close_client.call_args.args
    assert (code, reason, "cannot be loaded" in why) == ("refused", "jwks_unavailable", True)
