"""Which calls of the two clients enter on an offer (P8), and which wait for its take-up."""

import pytest

from raftlock.client import AsyncClient, Claim, Client
from raftlock.client.core import acquire
from raftlock_wire.messages import Op
from tests.unit.client.fake_node import FakeNode


@pytest.fixture
def node(monkeypatch):
    """A node that answers with offers, and a client that takes none up unless it has to."""
    monkeypatch.setattr(acquire, "TAKE_UP_US", 600_000_000)
    monkeypatch.setattr(acquire, "OFFER_MS_MAX", 600_000)
    running = FakeNode()
    running.offers = True
    yield running
    running.close()


def since_acquire(node):
    ignored = (Op.HELLO, Op.OPEN_SESSION, Op.KEEP_ALIVE, Op.NODE_STATUS)
    return [Op(request[0]) for _, request in node.asked if request[0] not in ignored][1:]


BLOCKS = {
    "exclusive": (lambda client: client.lock("r", ttl=600, wait=5), []),
    "several": (lambda client: client.lock(["r", Claim("s", shared=True)], wait=5), []),
    "min_hold": (lambda client: client.lock("r", min_hold=1, wait=5), [Op.RENEW]),
    "election": (lambda client: client.election("r").campaign("me"), [Op.RENEW]),
}


@pytest.mark.parametrize("kind", BLOCKS)
async def test_only_a_plain_async_block_enters_on_an_offer(node, kind):
    block, before = BLOCKS[kind]
    async with AsyncClient(node.endpoint) as client, block(client) as lock:
        assert (lock.held, since_acquire(node)) == (True, before)


@pytest.mark.parametrize("kind", BLOCKS)
def test_only_a_plain_block_enters_on_an_offer(node, kind):
    block, before = BLOCKS[kind]
    with Client(node.endpoint) as client, block(client) as lock:
        assert (lock.held, since_acquire(node)) == (True, before)


def test_acquire_renews_first(node):
    with Client(node.endpoint) as client:
        client.acquire("r", wait=5)
        assert since_acquire(node) == [Op.RENEW]


@pytest.mark.parametrize(
    ("call", "op"),
    [
        (lambda client, lock: client.check("r", lock.token), Op.CHECK),
        (lambda client, lock: lock.change_ttl(60), Op.CHANGE_TTL),
        (lambda client, lock: lock.change_metadata({"k": "v"}), Op.CHANGE_METADATA),
    ],
)
def test_what_needs_a_held_lock_takes_the_offer_up_first(node, call, op):
    with Client(node.endpoint) as client, client.lock("r", ttl=600, wait=5) as lock:
        call(client, lock)
        assert since_acquire(node)[:2] == [Op.RENEW, op]
