"""What a follower answers to the page's script: access rules, guards, paging, history and the leader's activity."""

import asyncio
import re
from html import unescape

import pytest

from tests.e2e.node import wait_until
from tests.e2e.web.conftest import text_of

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("web")]


def shown(site, wanted, who="ops", **query):
    """Refresh a view until it has some text, and return all its text."""
    seen = []
    try:
        wait_until(lambda: seen.append(text_of(site.view(who, **query))) or wanted in seen[-1])
    except Exception as error:
        error.add_note(seen[-1])
        raise
    return seen[-1]


def follow(site, html, link_id):
    """Return the view behind a link."""
    return site.ask("/web/view" + unescape(re.search(f'id="{link_id}" href="(.*?)"', html)[1]))[2]


def test_page_shell_is_locked_down_and_has_no_cluster_data(site):
    status, headers, html = site.ask("/", who=None, headers={"X-Raftlock-Page": None})

    policy = headers["Content-Security-Policy"]
    assert (status, headers["Cache-Control"]) == (200, "no-store")
    assert "default-src 'none'" in policy
    assert "frame-ancestors 'none'" in policy
    assert "unsafe" not in policy
    assert "127.0.0.1" not in html
    assert "//" not in html


@pytest.mark.parametrize(
    "headers",
    [
        {"X-Raftlock-Page": None},
        {"Sec-Fetch-Site": "same-site"},
        {"Origin": "http://other.example.com"},
        {"Origin": "null"},
        {"Host": "rebound.example.com", "Origin": "http://rebound.example.com"},
    ],
    ids=str,
)
def test_other_sites_can_neither_read_nor_force(site, headers):
    with site.client() as client, client.lock("guarded", ttl=60) as lock:
        body = {"resourceId": "guarded", "lockToken": lock.token, "reason": "r", "now": True}

        read = site.ask("/web/view?lock=guarded", headers=headers)
        forced = site.ask("/web/force-release", body=body, headers=headers)

        assert (read[0], forced[0], client.get("guarded").token) == (403, 403, lock.token)


def test_a_force_release_needs_the_right_a_reason_and_a_token(site):
    with site.client() as client, client.lock("billing/kept", ttl=60) as lock:
        body = {"resourceId": "billing/kept", "lockToken": lock.token, "reason": "r", "now": True}

        statuses = [
            site.ask("/web/force-release", who=None, body=body)[0],
            site.ask("/web/force-release", who="billing", body=body)[0],
            site.ask("/web/force-release", body=body | {"reason": ""})[0],
            site.ask("/web/force-release", body=body | {"lockToken": None})[0],
        ]

        assert (statuses, client.get("billing/kept").token) == ([401, 403, 400, 400], lock.token)
        assert "data-force" in site.view("ops", lock="billing/kept")
        assert "data-force" not in site.view("billing", lock="billing/kept")


async def test_a_visitor_sees_only_the_locks_that_it_may_read(site):
    """Also after someone who may read everything has filled the node's caches."""
    async with site.async_client() as client:
        waits = []
        for name in ("billing/busy", "secret/busy"):
            await client.acquire(name, ttl=60, owner="mole" if "secret" in name else "clerk")
            waits.append(asyncio.create_task(client.acquire(name, ttl=60, wait=60, owner="next")))
        await client.acquire("secret/polled", ttl=60, owner="mole")
        for _ in range(3):
            await client.acquire("secret/polled", ttl=60, wait=0)
        await asyncio.to_thread(shown, site, "3 acquires refused", lock="secret/polled")
        # On a busy machine the overview sees only a sample of the refusals.
        while "secret/polled mole" not in (everything := text_of(site.view())):
            await client.acquire("secret/polled", ttl=60, wait=0)

        views = [
            {},
            {"view": "locks"},
            {"view": "locks", "q": "s"},
            {"view": "locks", "by": "waiter", "q": "next"},
            {"lock": "secret/polled"},
        ]
        limited = [text_of(site.view("billing", **query)) for query in views]
        anonymous = [text_of(site.view(None, **query)) for query in views]
        for wait in waits:
            wait.cancel()
        await asyncio.wait(waits)

    assert everything.index("secret/busy") < everything.index("secret/polled")
    assert ["billing/busy" in text for text in limited] == [True, True, False, True, False]
    assert [text for text in limited if "secret/" in text or "mole" in text] == []
    assert "Not allowed" in limited[-1]
    assert all("API key or JWT" in text and "busy" not in text for text in anonymous)


@pytest.mark.smoke
async def test_holders_queues_and_lists_come_in_pages(site):
    """The queue is on the first page, however many holders precede it."""
    async with site.async_client() as client:
        readers = (client.acquire("paged", ttl=60, shared=True) for _ in range(25))
        await asyncio.gather(*readers, *(client.acquire(f"many/{k:02}", ttl=60) for k in range(60)))
        waits = [asyncio.create_task(client.acquire("paged", ttl=60, wait=60)) for _ in range(23)]
        await asyncio.to_thread(shown, site, "Queue 23", lock="paged")
        await asyncio.to_thread(shown, site, "many/59", view="locks", q="many/59", by="name")

        first, listed = site.view(lock="paged"), site.view(view="locks", q="many/")
        holders = [first, follow(site, first, "holder-pages-next")]
        waiters = [first, follow(site, first, "queue-pages-next")]
        names = [listed, follow(site, listed, "pages-next")]
        for wait in waits:
            wait.cancel()
        await asyncio.wait(waits)

    def rows(pages, kind):
        found = [re.findall(f'<tr id="{kind}-(.*?)"', page) for page in pages]
        assert not set(found[0]) & set(found[1])
        return [len(ids) for ids in found]

    assert (rows(holders, "holder"), rows(waiters, "waiter")) == ([20, 5], [20, 3])
    assert rows(names, "lock") == [50, 10]


def test_the_history_reaches_back_past_other_traffic(site):
    with site.client() as client:
        client.acquire("old", ttl=60, owner="first").release()
        second = client.acquire("old", ttl=60, renew=False, owner="second")
        client.acquire("old", ttl=60, wait=0.05, owner="impatient")
        client.force_release("old", second.token, reason="it hung", now=True)
        # More log entries than a search's first read.
        for _ in range(15):
            client.acquire("noise", ttl=60).release()
        client.acquire("last", ttl=60).release()
    # A follower's audit log lags by up to a second, and the search must begin after all of this.
    shown(site, "Released", lock="last")

    text = shown(site, "Searched all of this node", lock="old")

    history = text.partition("History")[2]
    assert re.search(
        "impatient.*Timed out.*second.*Force-released by ops.*it hung.*first.*Released", history
    )
    assert "Nobody holds this lock" in text


def test_a_second_force_release_does_not_hide_the_first(site):
    with site.client() as client:
        lock = client.acquire("twice", ttl=60, renew=False)
        client.force_release("twice", lock.token, reason="stuck since Monday")
        client.force_release("twice", lock.token, reason="cannot wait", now=True)

    present, _, history = shown(site, "Force-released", lock="twice").partition("History")

    assert re.search("Last force-release.*cannot wait.*blocked.*stuck since Monday", present)
    assert re.search("renewals blocked.*stuck since Monday.*cannot wait", history)


@pytest.mark.parametrize(
    ("query", "said"),
    [
        ("lock=", "0 bytes long"),
        ("lock=%FF", "not valid UTF-8"),
        (f"view=locks&q={'x' * 513}", "513 bytes long"),
        ("view=locks&by=colour", "'colour' is not allowed"),
    ],
    ids=["no name", "not UTF-8", "too long", "no such filter"],
)
def test_a_bad_address_is_explained(site, query, said):
    status, _, html = site.ask(f"/web/view?{query}")

    assert (status, said in text_of(html)) == (400, True)


@pytest.mark.slow
def test_a_follower_shows_the_latency_that_the_leader_measured(site):
    """It takes one period of ten seconds."""
    with site.client() as client:

        def measured():
            client.acquire("timed", ttl=60).release()
            return re.search(r"Grants [\d.]+ .* Median [\d.]+ m?s p99 [\d.]+", text_of(site.view()))

        wait_until(measured)
        members = client.members()

    assert len(members.members) == 3
