"""The style sheet, on contents that a small cluster never has."""

from types import SimpleNamespace

import pytest

from raftlock.gateways.web.rendering import Renderer
from raftlock.gateways.web.views.nodes import Health
from raftlock.gateways.web.views.shards import Shard, Summary
from tests.e2e.web.test_browser import browser, page, pytestmark

__all__ = ["browser", "page", "pytestmark"]
LEADER = "raftlock-s1-2.raftlock-s1.locks.svc.cluster.local:7401"


async def show(page, width, body):
    await page.set_viewport_size({"width": width, "height": 600})
    await page.set_content(f"<!doctype html>{body}")
    await page.add_style_tag(content=Renderer().static["page.css"].body.decode())


@pytest.mark.parametrize("width", [375, 900, 1_152])
async def test_the_table_of_shards_fits(page, width):
    health = Health("Not granting locks", "bad", [None] * 3, [], {})
    shard = Shard(0, health, "", LEADER, 3, 10_000_000, 12_345, 60_000, 250_000, 12_000, 120)
    values = {"set": Summary("", "bad", [shard]), "visit": SimpleNamespace(shard=0), "own_shard": 0}
    await show(page, width, f"<main>{Renderer().render('shards', **values).decode()}</main>")

    assert await page.locator("#shards").evaluate("e => e.scrollWidth - e.clientWidth") == 0
    assert (await page.locator("#shard-0").bounding_box())["height"] < (300 if width < 896 else 90)


@pytest.mark.parametrize("words", [40, 400])
async def test_no_banner_hides_the_focus(page, words):
    alerts = f'<div class="alerts"><p class="banner bad">{"word " * words}</p></div>'
    await show(page, 375, f"{alerts}<main>{'<a href=#>lock</a>' * 40}</main>")
    await page.locator("a").last.focus()

    for _ in range(39):
        await page.keyboard.press("Shift+Tab")
        banner, focus = [await page.locator(one).bounding_box() for one in (".alerts", ":focus")]
        assert focus["y"] >= banner["y"] + banner["height"]
