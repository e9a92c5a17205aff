"""The web page of a gateway that has no node of its own, in front of two shards."""

import time
from types import SimpleNamespace

import pytest
from raftlock.gateways.cluster.model import AcquireRequest, Claim

from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.router import Router
from raftlock.gateways.core.errors import InvalidRequest, NotServed
from raftlock.gateways.web.handlers import PageHandlers
from raftlock.testing.fixture.node import MemoryNode
from raftlock_wire.shards import shard_of
from tests.e2e.web.conftest import text_of

CALLER = Caller(address="browser", credentials=None)
NAME = next(name for name in "abcdef" if shard_of(name, 2) == 1)


def router_of(node, count):
    return Router(
        node,
        own=0,
        count=count,
        name="test",
        key_namespace=b"",
        admit=lambda *_: None,
        clock=time.monotonic,
        count_requests=lambda _: None,
    )


def failing(error):
    async def fail(*_, **__):
        raise error

    return fail


@pytest.fixture
async def gateway():
    """Shard 0 is down, and a lock of shard 1 has two holders."""
    node = MemoryNode("n1:1")
    await node.ready()
    router, client = router_of(node, 2), router_of(node, 1).clients[0]
    down = SimpleNamespace(status=failing(NotServed(unknown=False, why="no node answers")))
    router.clients[:] = down, client
    for owner in ("ann", "bob"):
        request = AcquireRequest((Claim(NAME, 1, 0),), owner, 60_000, 0, None)
        (await client.acquire(request, key=None, caller=CALLER)).settle(delivered=True)

    async def anonymous(_):
        return "", None

    async def view(query):
        body, status, _ = await page.render_view(CALLER, query)
        assert status == 200
        return body.decode()

    page = PageHandlers(router, None, anonymous, None)
    return SimpleNamespace(view=view, client=client)


async def test_every_view_works_while_the_first_shard_is_down(gateway):
    queries = "", "shard=1", "view=locks", f"lock={NAME}"

    views = [await gateway.view(query) for query in queries]

    down, up, search, lock = map(text_of, views)
    assert "This gateway cannot reach shard 0" in down
    assert "Node 1 Healthy Leader" in up
    assert "Nobody is waiting" in up
    assert "ann and 1 other" in search
    assert "Shard 1 Holders 2" in lock
    assert ['class="stale"' in html for html in views] == [True, False, False, False]
    assert [html for html in views if "this node" in html.lower()] == []


async def test_a_node_that_refuses_details_costs_the_page_only_those(gateway):
    gateway.client.details = failing(InvalidRequest("code: 64 is not a known request"))

    overview, search = [text_of(await gateway.view(query)) for query in ("shard=1", "view=locks")]

    assert "Node 1 Healthy Leader" in overview
    assert "Node 1 of shard 1 did not report its queues" in overview
    assert (f"{NAME} Held ann" in search, "1 other" in search) == (True, False)
