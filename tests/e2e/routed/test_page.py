"""The web page of one shard's node, about the other shards."""

import asyncio
import re

import pytest

from tests.e2e.routed.conftest import until
from tests.e2e.web.conftest import KEYS, text_of

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("routed")]


async def test_the_overview_has_every_shard_and_the_details_of_any(shards, via):
    name = shards.name_on(2, "page/hot")
    await via(0).hold(name, "keeper")
    assert (await via(0).acquire(name))["type"] == "held"

    text = await via(0).shown("3 shards Healthy")
    await via(0).shown(
        f"{name} keeper", f"Node 1 Healthy Leader {shards.shards[2].endpoint(1)}", shard=2
    )

    for number, shard in enumerate(shards.shards):
        assert re.search(f"Shard {number} (this node )?Healthy {shard.endpoint(1)} 1 of 1", text)


async def test_a_search_covers_the_set_within_the_rules(shards, via):
    names = shards.names("billing/page")
    await asyncio.gather(*(via(0).hold(name, "searcher") for name in names))
    billing = via(1, KEYS["billing"])

    by_name = await billing.shown("in all 3 shards", *names, view="locks", q="billing/page")
    by_owner = await via(1).shown(
        "in all 3 shards", *names, view="locks", by="holder", q="searcher"
    )

    assert re.findall(r"(billing/page-\d+) Held", by_name) == sorted(names)
    assert re.findall(r"(billing/page-\d+) Held", by_owner) == names
    assert "You may not read" in await billing.shown("Locks", view="locks", q="page/")


async def test_a_lock_of_another_shard_has_its_history_and_can_be_forced(shards, via):
    api, name = via(0), shards.name_on(1, "page/stuck")
    grant = await api.hold(name, "sleeper")
    await api.shown("Shard 1 Holders 1", lock=name)

    body, headers = grant | {"reason": "asleep", "now": True}, {"X-Raftlock-Page": "1"}
    async with api.request("POST", "/web/force-release", json=body, headers=headers) as response:
        assert await response.json() == {"ended": True}

    text = await api.shown("Searched all of the audit log on node 1 of shard 1", lock=name)
    assert "Nobody holds this lock" in text
    assert "Force-released by ops" in await api.shown("Force-released", lock=name)
    assert "Not allowed" in await via(0, KEYS["billing"]).shown("may", lock=name)


@pytest.mark.slow
async def test_the_overview_has_the_rates_of_another_shard(shards, via):
    name = shards.name_on(1, "page/busy")

    async def view():
        await via(0).post("release", await via(0).hold(name))
        return await via(0).view(shard=1)

    html = await until(view, lambda html: re.search(r"Grants [\d.]*[1-9]", text_of(html)))

    row = re.search(r'id="shard-1".*?</tr>', html, re.DOTALL)[0]
    assert re.search(r'Grants/s" class="number">[\d.]*[1-9]', row)
