"""Lists of locks and the force-release dialog in Chromium."""

import asyncio

import pytest
from playwright.async_api import expect

from raftlock.replica.access.principals import digest_of
from tests.e2e.node import wait_until
from tests.e2e.web.test_browser import browser, page, pytestmark, sign_in

__all__ = ["browser", "page", "pytestmark"]


async def test_a_search_keeps_a_typed_space_and_a_long_name_squeezes_no_column(site, page):
    async with site.async_client() as client:
        await client.acquire("wide/" + "n" * 500, ttl=60, owner="billing-worker-7 ")
        await client.acquire("wide/other", ttl=60, owner="billing-worker-7")
        await page.set_viewport_size({"width": 900, "height": 700})
        await sign_in(page, site, "?view=locks&by=holder")

        await page.locator("#q").fill("billing-worker-7 ")

        await expect(page.locator("#locks .lead")).to_have_text(["wide/" + "n" * 500])
        owner = await page.locator("#locks [data-label=Owner]").bounding_box()
        assert owner["width"] > 200
        assert await page.evaluate("document.documentElement.scrollWidth") <= 900


@pytest.mark.slow
async def test_the_dialog_closes_when_the_key_is_revoked(site, page):
    file, key = site.folder / "access.toml", f"raftlock_leaver_{'k' * 32}"
    original = file.read_text()
    with_key = original.replace("[keys]", f'[keys]\nleaver = "sha256:{digest_of(key)}"')

    def save(text):
        (new := file.with_suffix(".new")).write_text(text)
        new.replace(file)

    async with site.async_client() as client:
        await client.acquire("revoked", ttl=60, owner="confidential")
        try:
            save(with_key + '[[allow]]\nwho = ["leaver"]\nmay = ["force"]\n')
            await asyncio.to_thread(wait_until, lambda: "Held" in site.view(key, lock="revoked"))
            await page.goto(f"{site.http(site.follower)}/?lock=revoked")
            await page.get_by_label("API key or JWT").fill(key)
            await page.keyboard.press("Enter")
            await page.get_by_role("button", name="Force-release…").click()
            await expect(page.get_by_role("dialog")).to_contain_text("confidential")
        finally:
            save(original)

        await expect(page.get_by_label("API key or JWT")).to_be_focused()
        await expect(page.locator("dialog")).to_be_hidden()
        await expect(page.locator("body")).not_to_contain_text("confidential")
