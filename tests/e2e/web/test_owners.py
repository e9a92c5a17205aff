"""The page's lists by owner, for a visitor who may read one prefix."""

import asyncio
import re
from html import unescape
from urllib.parse import parse_qsl

from tests.e2e.web.test_views import pytestmark, shown

__all__ = ["pytestmark"]


async def test_a_click_on_an_owner_lists_the_locks_that_the_visitor_may_read(site):
    async with site.async_client() as client:
        waits = []
        for name in ("billing/owned", "secret/owned"):
            await client.acquire(name, ttl=60, owner="both")
            waits.append(asyncio.create_task(client.acquire(name, ttl=60, wait=60, owner="after")))
            await asyncio.to_thread(shown, site, "Queue 1", lock=name)
        await client.acquire("secret/alone", ttl=60, owner="hidden")
        links = re.findall(
            r'"\?(view=locks&amp;by=.*?)"', site.view("billing", lock="billing/owned")
        )

        holds, awaits = [
            await asyncio.to_thread(
                shown, site, "billing/owned", "billing", **dict(parse_qsl(unescape(link)))
            )
            for link in links
        ]
        none = shown(site, "no lock", "billing", view="locks", by="holder", q="hidden")
        for wait in waits:
            wait.cancel()
        await asyncio.wait(waits)

    assert ("owned Held both" in holds, "owned Waiting after" in awaits) == (True, True)
    assert "secret/" not in holds + awaits + none
    assert "including any that you may not read" in holds
    assert "holds no lock that you may read" in none
