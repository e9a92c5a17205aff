"""What the web page shows of locks: searches, totals, queues and contention, in front of real replicas."""

import asyncio
import re
from html import unescape
from urllib.parse import urlencode

import pytest

from raftlock.gateways.web.handlers import PageHandlers
from raftlock.gateways.web.rendering import Renderer
from raftlock.gateways.web.views import lock
from raftlock_wire.answers import Answer
from raftlock_wire.keys import Put
from raftlock_wire.requests import ForceRelease, WriteKeys
from raftlock_wire.shards import shard_of
from tests.e2e.web.conftest import text_of
from tests.unit.gateways.rig import CALLER, Cluster, Gateway, simulated, terms, until

RENDERER = Renderer()


class Page(PageHandlers):
    def __init__(self, shards=1):
        self.clusters = [Cluster() for _ in range(shards)]
        self.gateway = Gateway(*(one.node() for one in self.clusters), own=None)
        super().__init__(self.gateway.backend(node_id=0), None)
        self.waits = []

    async def _renderer(self):
        return RENDERER

    def acquire(self, *claims, owner="me", wait_s=0):
        asked = terms(*claims, ttl_s=600, wait_s=wait_s)._replace(owner=owner)
        return self._router.of(asked.claims[0][0]).acquire(asked, CALLER)

    async def queue(self, name, count):
        """Hold a lock, and let the owners w1, w2 and so on wait for it."""
        await self.acquire(name)
        queues = self.clusters[self._router.number_of(name)].table().queues
        for place in range(1, count + 1):
            self.waits.append(
                asyncio.create_task(self.acquire(name, owner=f"w{place}", wait_s=600))
            )
            await until(lambda place=place: queues.length(name) == place)

    async def leave(self):
        for wait in self.waits:
            wait.cancel()
        await asyncio.wait(self.waits)

    async def html(self, raw="", **query):
        body, _, _ = await self.render_view(asyncio.sleep(0, CALLER), raw or urlencode(query))
        return body.decode()

    async def text(self, **query):
        return text_of(await self.html(**query))

    async def found(self, **query):
        """Return the names that a search lists."""
        while 'id="indexing"' in (html := await self.html(view="locks", **query)):
            pass
        return re.findall(r'<td class="lead"><a href="\?lock=(.*?)"', html)


def query_behind(html, link_id):
    found = re.search(f'id="{link_id}" href="\\?(.*?)"', html)
    return found and unescape(found[1])


def name_on(shard, stem):
    return next(name for k in range(99) if shard_of(name := f"{stem}{k}", 2) == shard)


@simulated
async def test_the_overview_of_a_set_has_the_queues_of_every_shard():
    page, long, short = Page(shards=2), name_on(1, "long"), name_on(1, "short")
    await page.queue(long, 7)
    await page.queue(short, 3)

    whole, first, second = [await page.text(**query) for query in ({}, {"shard": 0}, {"shard": 1})]
    await page.leave()

    for text in (whole, second):
        assert re.search(f"{long} .* 7 {short} .* 3", text)
    assert "Nobody is waiting for a lock in shard 0" in first


@simulated
async def test_a_shard_that_cannot_be_reached_is_not_reported_as_uncontended():
    page = Page(shards=2)
    page.gateway.links.channels[1].link.disconnect()

    text = await page.text()

    assert ("queues of shard 1 are missing" in text, "Nobody is waiting" in text) == (True, False)


@pytest.mark.parametrize(
    ("by", "typed", "names"),
    [
        ("holder", "ann ", ["spaced%20"]),
        ("holder", "ann", ["spaced"]),
        ("holder", "\ufeff bob\r\n", ["clean"]),
        ("name", "spaced ", ["spaced%20"]),
        ("name", "spaced", ["spaced", "spaced%20"]),
        ("name", " cle\N{NO-BREAK SPACE}", ["clean"]),
        ("name", "x" * 512 + " ", ["x" * 512]),
    ],
    ids=lambda value: ascii(value)[:20],
)
@simulated
async def test_spaces_around_a_search_count_only_if_something_has_them(by, typed, names):
    page = Page()
    for name, owner in {"spaced ": "ann ", "spaced": "ann", "clean": "bob", "x" * 512: "x"}.items():
        await page.acquire(name, owner=owner)

    assert await page.found(by=by, q=typed) == names


@simulated
async def test_a_name_with_a_space_at_its_end_shows_it_and_links_to_the_name_without():
    html = await Page().html(lock="job ")

    assert (r"job \x20 Free" in text_of(html), 'href="?lock=job"' in html) == (True, True)


@pytest.mark.parametrize(
    ("acquires", "total", "note"),
    [
        ([["a"], ["b"]], 2, None),
        ([[("a", 1, 0)]] * 3, 3, "The list has 1 name, but the total counts grants"),
        ([["a", "b", "c"]], 1, "The list has 3 names, but the total counts grants"),
        ([[f"n{k}"] for k in range(51)], 51, "This page has 50 names. The total is of all pages"),
    ],
    ids=["plain", "shared", "several names", "pages"],
)
@simulated
async def test_the_total_and_the_list_agree_or_say_why_not(acquires, total, note):
    page = Page()
    await asyncio.gather(*(page.acquire(*claims) for claims in acquires))
    await page.found()

    text = await page.text(view="locks")

    assert f"{total} held" in text
    assert note in text if note else "total" not in text


@simulated
async def test_places_in_a_queue_stay_right_on_later_pages_while_it_moves(monkeypatch):
    monkeypatch.setattr(lock, "LIST_PAGE_MAX", 16)
    page = Page()
    await page.queue("r", 45)

    def places(html):
        return [(int(a), int(b)) for a, b in re.findall(r"(\d+) w(\d+) 10\.0", text_of(html))]

    first = await page.html(lock="r")
    second = await page.html(link := query_behind(first, "queue-pages-next"))
    third = await page.html(query_behind(second, "queue-pages-next"))
    for wait in page.waits[:2]:
        wait.cancel()
    await until(lambda: page.clusters[0].table().waiter_count == 43)
    moved = await page.html(link)
    await page.leave()

    assert places(first) + places(second) + places(third) == [(k, k) for k in range(1, 46)]
    assert query_behind(third, "queue-pages-next") is None
    assert places(moved) == [(k, k + 2) for k in range(21, 41)]


@pytest.mark.parametrize("query", ["queue=0", "queue=1:2", "history=7", "history=x.1"])
@simulated
async def test_a_bad_page_of_a_lock_is_an_invalid_address(query):
    assert "Invalid address" in await Page().html(f"lock=r&{query}")


@simulated
async def test_an_offer_and_a_grant_that_is_ending_are_both_counted_and_listed():
    page = Page()
    cluster, client = page.clusters[0], page.gateway.client
    conn = cluster.connect(cluster.leader())
    for name in ("ending", "offered"):
        await page.acquire(name)
    cluster.acquire(conn, cluster.open(conn), "offered", ttl_ms=60_000, wait_ms=60_000)
    # Only a long wait ends in an offer.
    await asyncio.sleep(3)
    for name, now in (("ending", False), ("offered", True)):
        await client.ask(
            ForceRelease(0, name, cluster.holder(name).token, "r", now), CALLER, Answer
        )
    await page.found()

    text = await page.text(view="locks")

    assert re.search("2 held .* ending Ending .* offered Offered", text)
    assert "total" not in text


@simulated
async def test_the_totals_say_that_they_leave_out_etcd_keys():
    page, queries = Page(), ({}, {"view": "locks"})
    before = [await page.text(**query) for query in queries]
    await page.gateway.client.ask(WriteKeys(0, Put(b"k")), CALLER, Answer)

    after = [await page.text(**query) for query in queries]

    assert ["etcd clients" in text for text in before + after] == [False, False, True, True]
