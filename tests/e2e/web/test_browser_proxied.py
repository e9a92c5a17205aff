"""The page as it is deployed: over TLS behind HAProxy, with JWTs from a JWKS URL, on a network that drops packets."""

import asyncio
import re
from contextlib import ExitStack

import pytest
from playwright.async_api import expect

from raftlock.client import AsyncClient
from tests import issuer, pem
from tests.balancer.conftest import is_ready, settings
from tests.balancer.haproxy import HOST, HaProxy
from tests.e2e.node import wait_until
from tests.e2e.processes import start_program
from tests.e2e.test_half_open import network
from tests.e2e.web.conftest import KEYS, Site
from tests.e2e.web.test_browser import HANG_MS
from tests.tools import unavailable
from tests.verification.browser import chromium, chromium_path

__all__ = ["network"]
pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@pytest.fixture
def deployed(network, tmp_path):
    """Yield the nodes, their balancer and the issuer's server, all in a network of their own."""
    site, signer = Site(tmp_path), pem.Signer(tmp_path, "members")
    with ExitStack() as stack:
        keys = stack.enter_context(issuer.served(issuer.jwks(site.signer)))
        access = tmp_path / "access.toml"
        access.write_text(access.read_text().replace("jwks.json", keys.url))
        for node_id in site.ids:
            site.environment[node_id] |= settings(signer, node_id)
        site.tls, site.starter = signer.caller("operator"), start_program
        stack.callback(site.stop_all)
        site.start_all()
        wait_until(lambda: all(is_ready(site, node_id) for node_id in site.ids))
        yield site, stack.enter_context(HaProxy(site, signer)), keys
        assert "Traceback" not in site.logs()


async def sign_in(page, url, credential):
    await page.goto(url)
    await page.get_by_label("API key or JWT").fill(credential)
    await page.keyboard.press("Enter")


def deafen(network, site, node_ids):
    """Drop all packets to these nodes' peer ports."""
    network.filter(f"tcp dport {site.peer(i).rpartition(':')[2]} drop" for i in node_ids)


async def test_signing_in_and_forcing_a_lock_through_a_balancer_and_a_partition(network, deployed):
    site, proxy, keys = deployed
    path = chromium_path() or unavailable("chromium is not on PATH")
    client = AsyncClient(site.endpoints, tls=site.tls, access_key=KEYS["ops"])
    async with chromium(path) as browser, client:
        context = await browser.new_context(ignore_https_errors=True)
        context.set_default_timeout(HANG_MS)
        page, direct = await context.new_page(), await context.new_page()
        root, token = f"https://{HOST}:{proxy.http_port}/", site.signer.token("ann")
        await client.acquire("stuck", ttl=600, renew=False)

        await sign_in(page, f"{root}?lock=stuck", issuer.Signer("unknown").token("ann"))
        await expect(page.locator("#refusal")).not_to_be_empty()
        await expect(page.locator("#unencrypted")).to_be_hidden()
        await sign_in(page, f"{root}?lock=stuck", token)
        await expect(page.locator("#principal")).to_have_text("jwt:default:ann")
        assert (bool(keys.requests), await context.cookies()) == (True, [])

        leader = await site.leader()
        await sign_in(direct, site.http(leader).replace("http", "https"), token)
        await expect(direct.locator("#verdict")).to_have_text("Healthy")
        deafen(network, site, [leader])
        await expect(direct.locator("#cut-off")).to_contain_text(re.compile(r"last current \d"))
        await asyncio.to_thread(wait_until, lambda: not proxy.is_up(leader))
        await site.leader(other_than=leader)

        await page.reload()
        await page.get_by_role("button", name="Force-release…").click()
        await page.get_by_role("radio", name="Now").check()
        await page.get_by_label("Reason").fill("during a partition")
        await page.keyboard.press("Enter")
        await expect(page.locator("#outcome")).to_contain_text("was force-released")
        await expect(page.locator("#verdict")).to_have_text("Free")

        deafen(network, site, site.ids)
        await expect(page.locator("#unreachable")).to_contain_text("own address")
        await expect(page.locator("#unreachable")).to_be_visible()
        network.filter()
        await expect(page.locator("#live")).to_be_visible()
        await expect(direct.locator("#verdict")).to_have_text("Healthy")
        await expect(page.locator("#principal")).to_have_text("jwt:default:ann")
