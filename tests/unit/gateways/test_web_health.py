"""What the web page says of a cluster's health, on real replicas in simulated time."""

import asyncio
from types import SimpleNamespace

import pytest

from raftlock.gateways.core.errors import Overloaded
from raftlock.gateways.web.handlers import PageHandlers
from raftlock.gateways.web.rendering import Renderer
from raftlock.gateways.web.views import nodes, shards
from raftlock_wire.answers import Period
from tests.e2e.web.conftest import text_of
from tests.unit.gateways.rig import CALLER, Cluster, Gateway, simulated, terms

FOLLOWER = {
    "id": 2, "pid": 1, "role": "follower", "term": 7, "leader": 1, "commit_index": 0, "applied_index": 0,
    "address": "n2:7401", "healthy": True, "cluster_id": "c", "locks": 0, "waiters": 0, "sessions": 0,
}  # fmt: skip


class Page(PageHandlers):
    """The page of the first of these nodes, which are of different shards."""

    def __init__(self, *linked):
        gateway = Gateway(*linked)
        super().__init__(gateway.backend(), None)
        self.clients = gateway.router.clients
        self.renderer = Renderer()

    async def _renderer(self):
        """Simulated time does not wait for a thread."""
        return self.renderer

    async def text(self, query=""):
        body, _, _ = await self.render_view(asyncio.sleep(0, CALLER), query)
        return text_of(body.decode())


def judged(status, full=""):
    period = Period(renewals=0, refusals=0, expiries=0, p50_us=None, p99_us=None, full=full)
    cluster = SimpleNamespace(members=[], activity=[period])
    is_loaded = "never_current" not in status
    visit = SimpleNamespace(
        status=status, cluster=cluster, is_overloaded=False, is_loaded=is_loaded
    )
    return nodes.health(visit)


def test_different_access_files_are_reported():
    def visit(shard, **status):
        cluster = SimpleNamespace(members=[], activity=[])
        status = FOLLOWER | {"shard": shard, "shard_count": 2, "set_id": "s", **status}
        seen = SimpleNamespace(status=status, cluster=cluster, shard=shard, why_cut_off="")
        seen.is_overloaded, seen.is_loaded, seen.for_reading = False, True, lambda: seen
        return seen

    health = nodes.health(visit(0, access="aa", gateways=[["", "aa", False], ["e:1", "bb", False]]))
    summary = shards.summary([visit(0, access="aa"), visit(1, access="bb")])

    assert health.notices == [
        ("warn", "the access files differ: bb on gateway e:1; aa on the rest")
    ]
    assert (health.verdict, summary.verdict) == ("Needs attention", "Access files differ")


def test_a_follower_says_that_its_leader_is_out_of_space():
    health = judged(FOLLOWER, full="disk")

    assert health.verdict == "Not granting locks"
    assert health.notices == [("bad", "no locks can be granted: the leader's disk is full")]


@pytest.mark.parametrize("past", [{"shard_count": 3, "set_id": ""}, {"refuses_ms": 9_000}])
def test_a_state_that_is_being_replayed_is_not_judged(past):
    assert judged(FOLLOWER | past).verdict == "Not granting locks"
    assert judged(FOLLOWER | past | {"never_current": True}).notices == []


@pytest.mark.parametrize(
    ("voters", "verdict", "warns"),
    [(1, "Healthy", True), (2, "Needs attention", True), (3, "Healthy", False)],
)
@simulated
async def test_the_page_warns_when_one_more_failure_would_stop_the_cluster(voters, verdict, warns):
    text = await Page(Cluster(voters).node()).text()

    assert f"Cluster {verdict}" in text
    assert (f"{voters} of {voters} voters are up: one more failure" in text) == warns


@simulated
async def test_a_restarted_node_without_a_majority_does_not_show_its_locks_as_free():
    cluster = Cluster(3)
    await Gateway(cluster.node()).client.acquire(terms("kept", ttl_s=600), CALLER)
    restarted = cluster.follower()
    cluster.isolate(restarted)
    cluster.start(restarted)
    page = Page(cluster.node(restarted))

    views = [await page.text(query) for query in ("", "view=locks", "lock=kept")]

    assert "Locks held Not loaded yet" in views[0]
    for text in views:
        assert "has not loaded its locks yet" in text
        assert [lie for lie in ("0 held", "Nobody", "Free", "own copy") if lie in text] == []


@simulated
async def test_a_leader_that_has_lost_its_followers_says_when():
    cluster = Cluster(3)
    page = Page(cluster.node())
    await asyncio.sleep(10)
    cluster.isolate(cluster.leader())
    await asyncio.sleep(2)

    assert "last current 2" in await page.text()


async def overloaded(*_, **__):
    raise Overloaded(unknown=False, why="overloaded (requests)", retry_after_ms=1_000)


@simulated
async def test_a_refusal_is_not_shown_as_a_partition():
    page = Page(Cluster().node(), Cluster().node())

    invalid = await page.text("shard=x")
    page.clients[1].members = overloaded
    other, its_own = await page.text(), await page.text("shard=1")
    page.clients[0].members = overloaded
    own = await page.text()

    assert "Invalid address" in invalid
    assert "2 shards Needs attention" in other
    assert "Shard 1 Overloaded" in its_own
    assert "Unavailable overloaded (requests)" in own
    assert [one for one in (invalid, other, its_own, own) if "cut off" in one.lower()] == []


@simulated
async def test_another_shard_with_a_frozen_follower_still_grants_locks():
    other = Cluster(3)
    page = Page(Cluster().node(), other.node())
    other.frozen.add(frozen := other.follower())
    await asyncio.sleep(3)

    text = await page.text("shard=1")

    assert "2 shards Needs attention" in text
    assert f"Node {frozen} Not responding" in text
    assert "2 of 3 voters are up" in text
