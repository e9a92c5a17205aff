"""Which calls of the two clients enter on an offer (P8), and what a stall does to them."""

import asyncio
import contextlib
import threading

import pytest
import uvloop

from raftlock.client import AsyncClient, Claim, Client, LockLost, async_client
from raftlock.client.clock import client_now_us
from raftlock.client.core import acquire
from raftlock.client.locking import acquiring
from raftlock.client.locking import lock as lock_module
from raftlock.client.net import reconnect, router, routing
from raftlock_wire.messages import Op
from tests.unit.client.fake_node import FakeNode


class Offering(FakeNode):
    """Answers acquires with offers, and renewals only once `renews` is set."""

    def __init__(self):
        self.renews, self.renewed = threading.Event(), threading.Event()
        super().__init__()
        self.offers = True

    def _take(self, connection, number, request):
        if request[0] != Op.RENEW:
            super()._take(connection, number, request)
            return

        def later():
            self.renews.wait()
            with contextlib.suppress(OSError):
                FakeNode._take(self, connection, number, request)
            self.renewed.set()

        threading.Thread(target=later, daemon=True).start()


@pytest.fixture
def node(monkeypatch):
    # Offers last 100 s, so that a slow machine changes nothing.
    monkeypatch.setattr(acquire, "OFFER_MS_MAX", 100_000)
    running = Offering()
    yield running
    running.renews.set()
    running.close()


@pytest.fixture
def stall(monkeypatch):
    """Return a function that moves the client's clock past the end of an offer."""
    ahead_us = [0]
    for module in (acquiring, async_client, reconnect, router, routing, lock_module):
        monkeypatch.setattr(module, "client_now_us", lambda: client_now_us() + ahead_us[0])
    return lambda: ahead_us.__setitem__(0, 101_000_000)


BLOCKS = {
    "exclusive": (lambda client: client.lock("r", ttl=600, wait=5), True),
    "several": (lambda client: client.lock(["r", Claim("s", shared=True)], wait=5), True),
    "min_hold": (lambda client: client.lock("r", min_hold=1, wait=5), False),
    "election": (lambda client: client.election("r").campaign("me"), False),
}


@pytest.mark.parametrize("kind", BLOCKS)
async def test_only_a_plain_async_block_enters_on_an_offer(node, kind):
    block, enters = BLOCKS[kind]
    node.renews.set()
    async with AsyncClient(node.endpoint) as client, block(client) as lock:
        assert (lock.held, lock.handle.offer) == (True, enters)


def watch_handles(monkeypatch):
    """Return a list that gets, for each new handle, whether it is an offer."""
    offers, add = [], router.ClientSession.add_handle
    monkeypatch.setattr(
        router.ClientSession,
        "add_handle",
        lambda core, handle: (offers.append(handle.offer), add(core, handle)),
    )
    return offers


@pytest.mark.parametrize("kind", [*BLOCKS, "acquire"])
def test_only_a_plain_block_enters_on_an_offer(node, kind, monkeypatch):
    block, enters = BLOCKS.get(kind, (lambda client: client.acquire("r", wait=5), False))
    offers = watch_handles(monkeypatch)
    node.renews.set()
    with Client(node.endpoint) as client, block(client):
        assert offers == [enters]


@pytest.mark.parametrize(
    "call",
    [
        lambda client, lock: client.check("r", lock.token),
        lambda client, lock: lock.change_ttl(60),
        lambda client, lock: lock.change_metadata({"k": "v"}),
    ],
)
async def test_what_needs_a_held_lock_waits_for_the_take_up(node, call):
    async with AsyncClient(node.endpoint) as client, client.lock("r", ttl=600, wait=5) as lock:
        calling = asyncio.create_task(call(client, lock))
        await asyncio.sleep(0)
        await client.get("r")
        early = [op for op in (Op.CHECK, Op.CHANGE_TTL, Op.CHANGE_METADATA) if node.seen(op)]
        node.renews.set()
        await calling

    assert early == []


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
@pytest.mark.parametrize("then", ["ends", "awaits", "asks"])
def test_a_block_that_stalls_its_loop_from_the_start_keeps_its_lock(node, stall, run, then):
    """Unless it asks before the client has read the response: `held` never turns True again."""

    async def main():
        async with AsyncClient(node.endpoint) as client, client.lock("r", ttl=600, wait=5) as lock:
            node.renews.set()
            assert node.renewed.wait(30), "the take-up was not written before the block began"
            stall()
            if then == "awaits":
                await client.get("r")
            if then != "ends":
                assert lock.held == (then == "awaits")

    with pytest.raises(LockLost) if then == "asks" else contextlib.nullcontext():
        run(main())
    assert len(node.seen(Op.RELEASE)) == 1
