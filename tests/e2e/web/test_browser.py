"""The page in Chromium."""

import asyncio
import os
import re
import signal

import pytest
import pytest_asyncio
from playwright.async_api import expect

from bench.harness.process import children
from tests.e2e.node import wait_until
from tests.e2e.web.conftest import KEYS, Site
from tests.tools import unavailable
from tests.verification.browser import chromium, chromium_path

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.xdist_group("web"),
    pytest.mark.asyncio(loop_scope="module"),
]
HANG_MS = 60_000
MARKUP = "<img src=x onerror=alert(1)>\"'&amp;{{7*7}}"

expect.set_options(timeout=HANG_MS)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def browser():
    async with chromium(chromium_path() or unavailable("chromium is not on PATH")) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def page(browser):
    """A tab that must break no policy, raise no error, and ask only its own node, with no key in a URL."""
    problems, urls = [], []
    async with await browser.new_context() as context:
        context.set_default_timeout(HANG_MS)
        context.on("weberror", lambda error: problems.append(str(error.error)))
        context.on("console", lambda message: problems.append(message.text))
        context.on("request", lambda request: urls.append(request.url))
        yield await context.new_page()
    assert [text for text in problems if not text.startswith("Failed to load resource")] == []
    assert [
        url
        for url in urls
        if not url.startswith("http://127.0.0.1:") or re.search("raftlock_|eyJ", url)
    ] == []


async def sign_in(page, site, query="", *, node_id=0):
    await page.goto(f"{site.http(node_id or site.follower)}/{query}")
    await page.get_by_label("API key or JWT").fill(KEYS["ops"])
    await page.keyboard.press("Enter")
    await expect(page.locator("#principal")).to_have_text("ops")


async def test_signing_in_and_out_in_two_tabs(site, page):
    await page.goto(site.http(site.follower))
    await expect(page.get_by_label("API key or JWT")).to_be_focused()
    await page.keyboard.insert_text(site.signer.token(ttl=-3_600))
    await page.keyboard.press("Enter")
    await expect(page.locator("#refusal")).to_contain_text("expired")

    await page.get_by_label("API key or JWT").fill(f"\ufeff Bearer {site.signer.token()} ")
    await page.keyboard.press("Enter")
    await expect(page.locator("#nodes tbody tr")).to_have_count(3)
    await expect(page.locator(f"#node-{site.leader_id}")).to_contain_text("Leader")
    second = await page.context.new_page()
    await second.goto(f"{site.http(site.follower)}/?view=locks")
    await expect(second.locator("#principal")).to_have_text("jwt:default:ann")

    await second.get_by_role("button", name="Sign out").click()
    for tab in (second, page):
        await expect(tab.get_by_label("API key or JWT")).to_be_visible()
        assert await tab.evaluate("sessionStorage.length + localStorage.length") == 0
    assert await page.context.cookies() == []


@pytest.mark.parametrize("then_as", [None, "billing"])
async def test_signing_out_also_ends_a_tab_that_was_on_another_page(site, page, then_as):
    """Back must not revive its credential, even if somebody else has signed in meanwhile."""
    await sign_in(page, site)
    away = await page.context.new_page()
    await away.goto(f"{site.http(site.follower)}/?view=locks")
    await expect(away.locator("#principal")).to_have_text("ops")
    await away.goto(f"{site.http(site.leader_id)}/healthz")
    await page.get_by_role("button", name="Sign out").click()
    await expect(page.get_by_label("API key or JWT")).to_be_focused()
    sent = []
    page.context.on("request", lambda request: sent.append(request.headers.get("authorization")))
    if then_as:
        await page.keyboard.insert_text(KEYS[then_as])
        await page.keyboard.press("Enter")
        await expect(page.locator("#principal")).to_have_text(then_as)

    await away.go_back()

    for tab in (away, page):
        await expect(
            tab.locator("#principal" if then_as else "#principal, #sign-in")
        ).to_be_visible()
        assert await tab.locator("#principal").all_inner_texts() == ([then_as] if then_as else [])
        assert KEYS["ops"] not in await tab.evaluate(
            "JSON.stringify([sessionStorage, localStorage])"
        )
    assert f"Bearer {KEYS['ops']}" not in sent


async def test_a_live_search_keeps_focus_selection_and_typed_text(site, page):
    async with site.async_client() as client:
        gone = await client.acquire("live/a", ttl=60)
        await client.acquire("live/m", ttl=60, owner="selected-owner")
        await sign_in(page, site, "?view=locks")
        names = page.locator("#locks .lead")

        await page.keyboard.type("/live/ ")
        await expect(names).to_have_text(["live/a", "live/m"])
        await expect(page.locator("#q")).to_be_focused()
        link = page.get_by_role("link", name="live/m")
        await link.focus()
        await page.get_by_text("selected-owner").evaluate(
            "e => getSelection().selectAllChildren(e)"
        )
        await gone.release()
        await asyncio.gather(*(client.acquire(f"live/{name}", ttl=60) for name in "bcz"))

        await expect(names).to_have_text(["live/b", "live/c", "live/m", "live/z"])
        await expect(link).to_be_focused()
        assert await page.evaluate("String(getSelection())") == "selected-owner"
        await expect(page.locator("#q")).to_have_value("live/ ")


async def test_odd_names_stay_text_and_fit_a_phone(site, page):
    """Each is reached by its link, and force-released with the keyboard."""
    names = {
        "..": "..",
        f"{MARKUP} a+b%2F?x=1#y//\r\n\0\u202e{'w' * 300}": rf"{MARKUP} a+b%2F?x=1#y//\r\n\x00\u202e{'w' * 300}",
    }
    owner = MARKUP + "o" * 200
    await page.set_viewport_size({"width": 340, "height": 700})
    await sign_in(page, site)

    async def assert_text_that_fits():
        assert await page.locator("main img, dialog img").count() == 0
        assert await page.evaluate("document.documentElement.scrollWidth") <= 340

    async with site.async_client() as client:
        for name, written in names.items():
            await client.acquire(name, ttl=60, renew=False, owner=owner, metadata={MARKUP: owner})
            await page.goto(f"{site.http(site.follower)}/?view=locks")
            link = page.get_by_role("link", name=written, exact=True)
            await expect(link).to_be_visible()
            await assert_text_that_fits()
            await link.click()
            await expect(page.locator("h1")).to_have_text(written)
            await expect(page.locator(".metadata")).to_have_text(f"{MARKUP} {owner}")
            await assert_text_that_fits()

            await page.get_by_role("button", name="Force-release…").press("Enter")
            await page.keyboard.type(MARKUP)
            for key in ("Shift+Tab", "ArrowDown", "Tab", "Enter"):
                await page.keyboard.press(key)

            await expect(page.locator("#forcing q")).to_have_text(MARKUP)
            await assert_text_that_fits()
            assert await client.get(name) is None


async def test_a_confirmation_never_ends_a_later_holder(site, page):
    async with site.async_client() as client:
        first = await client.acquire("moving", ttl=60, owner="first")
        await sign_in(page, site, "?lock=moving")
        dialog = page.get_by_role("dialog")
        await page.get_by_role("button", name="Force-release…").click()
        await dialog.get_by_role("button", name="Force-release").click()
        await expect(dialog).to_contain_text("Give a reason")
        await page.keyboard.type("it looks stuck")

        await first.release()
        second = await client.acquire("moving", ttl=600, renew=False, owner="second")
        await expect(page.locator("#holders")).to_contain_text(str(second.token))
        await expect(dialog).to_contain_text(str(first.token))
        await page.keyboard.press("Enter")

        await expect(page.locator("#outcome")).to_contain_text("no longer held the lock")
        await expect(page.locator("#holders .state")).to_have_text("Held")

        # By default the holder keeps the lock until its lease expires.
        await page.get_by_role("button", name="Force-release…").click()
        await page.keyboard.type("this one is stuck\n")
        await expect(page.locator("#holders .state")).to_have_text("Ending")
        assert (await client.get("moving")).token == second.token


@pytest.mark.slow
async def test_a_node_that_is_cut_off_or_silent_says_so(page, tmp_path):
    """From a node without a cluster, through the loss of one member and of the majority, to a node that hangs."""
    site = Site(tmp_path)
    try:
        site.start(1)
        await open_first_node(page, site)
        await expect(page.locator("h1")).to_have_text("No cluster yet")
        site.kill(1)
        await asyncio.to_thread(site.start_all)
        leader = await site.leader()
        others = [node_id for node_id in site.ids if node_id != leader]
        async with site.async_client() as client:
            await client.acquire("kept", ttl=600, renew=False)
        await sign_in(page, site, node_id=leader)
        await expect(page.locator("#verdict")).to_have_text("Healthy")

        site.kill(others[0])
        await expect(page.locator(f"#node-{others[0]}")).to_contain_text("Not responding")
        await expect(page.locator("#notices")).to_contain_text("one more failure")

        site.signal(others[1], signal.SIGSTOP)
        await page.goto(f"{site.http(leader)}/?lock=kept")
        await expect(page.locator("#cut-off")).to_contain_text("is cut off from the cluster")
        await expect(page.locator("#verdict")).to_have_text("Held, when last known")
        await expect(page.locator("#live, [data-force]")).to_have_count(0)

        site.signal(others[1], signal.SIGCONT)
        await expect(page.locator("#live")).to_be_visible()
        (gateway,) = children(site.processes[leader].pid)
        os.kill(gateway, signal.SIGSTOP)
        await expect(page.locator("#unreachable")).to_contain_text(re.compile(r"from \d\d:\d\d"))
        await expect(page.locator("#live")).to_be_hidden()
        await expect(page.locator("[data-force]")).to_be_disabled()

        os.kill(gateway, signal.SIGCONT)
        await expect(page.locator("#unreachable")).to_be_hidden()
        site.signal(leader, signal.SIGSTOP)
        await expect(page.locator("main")).to_contain_text("this node does not respond")
        await expect(page.locator("#live, [data-force]")).to_have_count(0)
    finally:
        site.stop_all()


async def open_first_node(page, site):
    """Open node 1's page once the node listens."""

    def listens():
        try:
            return site.get(1, "/healthz")[0] == 200
        except ConnectionError:
            return False

    await asyncio.to_thread(wait_until, listens)
    await page.goto(site.http(1))
