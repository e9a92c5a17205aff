"""The web page of a gateway that has no node of its own, in front of two shards."""

import asyncio

from raftlock.gateways.core.errors import InvalidRequest
from raftlock.gateways.web.handlers import PageHandlers
from raftlock.gateways.web.rendering import Renderer
from raftlock_wire.shards import shard_of
from tests.e2e.web.conftest import text_of
from tests.unit.gateways.rig import CALLER, Cluster, Gateway, ScriptedNode, simulated, terms

NAME = next(name for name in "abcdef" if shard_of(name, 2) == 1)


class Page(PageHandlers):
    """Shard 0 is down, and a lock of shard 1 has two holders."""

    @classmethod
    async def prepared(cls):
        gateway = Gateway(ScriptedNode(), Cluster().node(), own=None)
        gateway.link.disconnect()
        page = cls(gateway.backend(node_id=0), None)
        page.client, page.renderer = gateway.router.clients[1], Renderer()
        for owner in ("ann", "bob"):
            await page.client.acquire(terms((NAME, 1, 0), ttl_s=60)._replace(owner=owner), CALLER)
        return page

    async def _renderer(self):
        """Simulated time does not wait for a thread."""
        return self.renderer

    async def html(self, query):
        body, status, _ = await self.render_view(asyncio.sleep(0, CALLER), query)
        assert status == 200
        return body.decode()


@simulated
async def test_every_view_works_while_the_first_shard_is_down():
    page = await Page.prepared()
    queries = "", "shard=1", "view=locks", f"lock={NAME}"

    views = [await page.html(query) for query in queries]

    down, up, search, lock = map(text_of, views)
    assert "This gateway cannot reach shard 0" in down
    assert "Node 1 Healthy Leader" in up
    assert "Nobody is waiting" in up
    assert "ann and 1 other" in search
    assert "Shard 1 Holders 2" in lock
    assert ['class="stale"' in html for html in views] == [True, False, False, False]
    assert [html for html in views if "this node" in html.lower()] == []


@simulated
async def test_a_node_that_refuses_details_costs_the_page_only_those():
    page = await Page.prepared()

    async def refuse(*_, **__):
        raise InvalidRequest("code: 64 is not a known request")

    page.client.details = refuse

    overview, search = [text_of(await page.html(query)) for query in ("shard=1", "view=locks")]

    assert "Node 1 Healthy Leader" in overview
    assert "Node 1 of shard 1 did not report its queues" in overview
    assert (f"{NAME} Held ann" in search, "1 other" in search) == (True, False)
