"""An upgraded node's gateway, and another shard that has nodes of 0.2.0."""

import re
import time
from contextlib import ExitStack

import pytest

from raftlock.client.net.reconnect import FOLLOW_LEADER_S
from raftlock.upgrade.outbound import CHANNELS_MAX
from raftlock_wire.limits import SESSIONS_PER_CONNECTION_MAX
from tests.e2e.node import wait_until
from tests.e2e.web.conftest import KEYS
from tests.upgrade.conftest import ok

WAIT = {"blocking": True, "timeout": 600}


def queue_up(site, stack, name):
    """Take a lock through shard 0. Return its holder and token, and three callers that wait for it."""
    holder, *waiters = (stack.enter_context(site.caller(site.shards[0], 1)) for _ in range(4))
    token = holder.post("acquire", name)["lockToken"]
    for count, (waiter, key) in enumerate(zip(waiters, (None, None, "key"), strict=True), 1):
        waiter.send("acquire", name, key, **WAIT)
        wait_until(lambda count=count: holder.get(f"/api/v1/locks/{name}")["waiters"] == count)
    return holder, token, waiters


def hand_over(name, holder, token, waiters):
    """The first waiter hangs up, and the others get the lock in turn."""
    waiters[0].close()
    wait_until(lambda: holder.get(f"/api/v1/locks/{name}")["waiters"] == 2)
    for waiter in waiters[1:]:
        assert holder.post("release", name, lockToken=token)["released"]
        token = ok(waiter.receive())["lockToken"]


@pytest.mark.parametrize("site", [[1, 1]], indirect=True)
def test_an_old_shard_applies_the_callers_rights_and_serves_every_read(site):
    site.upgrade(own := site.shards[0], 1)
    name = site.name_on(1)
    with (
        site.caller(own, 1, site.issuer.token()) as ann,
        site.caller(own, 1, KEYS["billing"]) as billing,
        site.caller(own, 1, "raftlock_" + "x" * 40) as stranger,
        site.caller(own, 1) as watcher,
    ):
        events = watcher.events("/api/v1/watch?prefix=")
        assert "synced" in (event["kind"] for event in events)
        for caller, status in ((billing, 403), (stranger, 401)):
            for key in (None, "key"):
                caller.send("acquire", name, key)
                assert caller.receive()[0] == status
        token = ann.post("acquire", name)["lockToken"]
        assert next(events)["lockToken"] == token
        ann.post("release", name, lockToken=token)
        assert next(events)["kind"] == "ended"

        wait_until(lambda: ann.get(f"/api/v1/audit?resource={name}")["records"])
        record = ann.get(f"/api/v1/audit?resource={name}")["records"][0]
        assert record["principal"] == "jwt:default:ann"
        assert record["address"].startswith("127.0.0.7:")
        assert b"Healthy" in ann.get("/web/view?shard=1", {"X-Raftlock-Page": "1"})


@pytest.mark.parametrize("site", [[1, 1]], indirect=True)
def test_waiters_outlast_more_keys_than_channels_or_sessions_fit(site):
    site.upgrade(site.shards[0], 1)
    name, other = site.name_on(1), site.name_on(1, "other")
    with ExitStack() as stack:
        holder, *queue = queue_up(site, stack, name)
        for n in range(max(CHANNELS_MAX, SESSIONS_PER_CONNECTION_MAX) + 1):
            holder.post("acquire", other, str(n), shared=True, ttl=1)
        hand_over(name, holder, *queue)


@pytest.mark.parametrize("site", [[1, 3]], indirect=True)
def test_a_link_stays_with_an_upgraded_follower_and_fails_over_to_an_old_node(site):
    (own, mixed), name = site.shards, site.name_on(1)
    site.upgrade(own, 1)
    site.upgrade(mixed, 1)

    def accepted():
        with site.caller(mixed, 1) as follower:
            pattern = rb'raftlock_client_connections_total{.*outcome="accepted".*} (\S+)'
            return re.findall(pattern, follower.get("/metrics"))[0]

    with ExitStack() as stack:
        caller = stack.enter_context(site.caller(own, 1))
        while (linked := caller.get("/statusz?shard=1")["id"]) != 1:
            site.restart(mixed, linked)
        site.lead(mixed, 3)
        queue = queue_up(site, stack, name)
        before = accepted()
        time.sleep(3 * FOLLOW_LEADER_S)
        assert (accepted(), caller.get("/statusz?shard=1")["id"]) == (before, 1)

        mixed.kill(1)
        hand_over(name, *queue)
