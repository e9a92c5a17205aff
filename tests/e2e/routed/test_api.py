"""The HTTP API through nodes of other shards than the name's."""

import asyncio
import json
from itertools import chain

import pytest

from raftlock.client.net.connection import framed
from raftlock.transport.blocking import connect, receive
from raftlock.upgrade.channels import RouteAnswer, RouteAsk, decode
from raftlock_wire.shards import shard_of
from tests.e2e.routed.conftest import HANG_S, until
from tests.e2e.web.conftest import KEYS

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("routed")]


async def test_any_node_serves_every_operation_on_any_name(shards, via):
    for name in shards.names("ops"):
        grant = await via(0).hold(name, metadata={"value": "a"})
        assert (await via(1).acquire(name))["holder"]["lockToken"] == grant["lockToken"]
        assert (await via(1).post("renew", grant))["lockToken"] == grant["lockToken"]
        assert (await via(2).post("change-metadata", grant | {"metadata": {"value": "b"}}))[
            "success"
        ]
        assert (await via(0).get("Leader", f"/api/v1/leaders/{name}"))["value"] == "b"
        assert (await via(1).post("check", grant))["held"]
        assert (await via(2).post("release", grant))["released"]
        await via(2).hold(name)
        ending = {"resourceId": name, "reason": "stuck", "now": True}
        assert (await via(0).post("force-release", ending))["ended"]
        assert (await via(1).lock(name))["forcings"][0]["forcedBy"] == "ops"


async def test_each_lock_of_a_batch_is_answered_as_it_would_be_alone(shards, via):
    """A name that the caller may not read would hide the others' details, if they shared its RENEW."""
    api, ops = via(0, KEYS["billing"]), via(1)
    own = [await api.hold(name, ttl=30) for name in shards.names("billing/batch")]
    forced, ending = [await api.hold(shards.name_on(1, f"billing/{stem}")) for stem in "fe"]
    await ops.post("force-release", forced | {"reason": "stuck", "now": True})
    await ops.post("force-release", ending | {"reason": "stuck"})
    foreign, hidden = [await ops.hold(shards.name_on(1, s)) for s in ("billing/ops", "secret")]
    grants = [hidden, *own, forced, foreign, ending, own[0]]

    def steady(body):
        return {k: v for k, v in body.items() if k not in ("expiresAt", "expiresInMs", "requestId")}

    renewed = await api.many("renew", *grants)
    alone = [await api.post("renew", grant) for grant in grants]
    released = await api.many("release", *grants)

    assert list(map(steady, renewed)) == list(map(steady, alone))
    kinds = ["not-held", None, None, None, "not-held", "forbidden", "ending", None]
    assert [one.get("type") for one in renewed] == kinds
    assert renewed[4]["forcing"]["forcedBy"] == released[4]["forcing"]["forcedBy"] == "ops"
    ended = [False, True, True, True, False, "forbidden", True, True]
    assert [one.get("type", one.get("released")) for one in released] == ended
    assert [(await ops.post("check", one))["held"] for one in grants[:4]] == [True, *[False] * 3]


async def test_claims_need_one_placement_key(shards, via):
    key = shards.name_on(1, "order")
    together = [{"resourceId": f"{{{key}}}:{part}"} for part in ("pay", "ship")]
    apart = [{"resourceId": name} for name in shards.names("apart")[1:]]

    assert (await via(0).acquire(None, claims=together))["success"]
    refused = await via(0).acquire(None, claims=apart)

    assert (refused["status"], refused["field"]) == (400, "claims")
    assert "placement keys" in refused["detail"]


async def test_owning_shard_authorizes_the_caller_not_the_routing_node(shards, via):
    own, other = shards.name_on(1, "carol/a"), shards.name_on(1, "billing/a")

    await via(0, None).hold(own)
    refused = [await via(0, who).acquire(other) for who in (None, "raftlock_" + "x" * 40)]
    await via(0, KEYS["billing"]).hold(other)

    assert [problem["type"] for problem in refused] == ["forbidden", "unauthenticated"]
    found = [await via(0).lock(name) for name in (own, other)]
    assert [lock["principal"] for lock in found] == ["carol", "billing"]


async def test_a_waiter_has_the_callers_address_and_leaves_when_it_hangs_up(shards, via):
    name, api = shards.name_on(1, "address"), via(0)
    body = {"resourceId": name, "clientId": "me", "ttl": 60, "blocking": True}
    grant = await via(1).hold(name)

    _, writer = await asyncio.open_connection(*api.root[8:].split(":"), ssl=shards.carol)
    data = json.dumps(body)
    head = f"Authorization: Bearer {KEYS['ops']}\r\nContent-Type: application/json\r\nContent-Length: {len(data)}"
    writer.write(f"POST /api/v1/locks/acquire HTTP/1.1\r\nHost: x\r\n{head}\r\n\r\n{data}".encode())
    await api.has_waiters(name, 1)
    (waiter,) = (await api.lock(name))["queue"]
    assert waiter["clientAddress"] == "{}:{}".format(*writer.get_extra_info("sockname"))

    writer.transport.abort()
    await api.has_waiters(name, 0)
    await api.post("release", grant)
    assert (await api.lock(name))["type"] == "not-found"


async def test_a_key_names_one_acquire_in_its_shard_through_any_node(shards, via):
    name, neighbour = shards.name_on(1, "keyed"), shards.name_on(1, "neighbour")

    # Each retry has a refreshed JWT.
    tries = [
        await via(n, shards.issuer.token(ttl=600 + n)).acquire(name, key="k") for n in range(3)
    ]
    ann = via(0, shards.issuer.token())

    assert len({granted["lockToken"] for granted in tries}) == 1
    assert (await via(0).acquire(name, key="k"))["type"] == "held"
    assert (await ann.acquire(neighbour, key="k"))["type"] == "key-reused"
    # As docs/http.md says, another shard does not know the key.
    assert (await ann.acquire(shards.name_on(2, "keyed"), key="k"))["success"]


async def pages(api, **query):
    found, cursor = [], ""
    while cursor is not None:
        page = await api.get("Locks", "/api/v1/locks", cursor=cursor, **query)
        found.append([(lock["resourceId"], lock["lockToken"]) for lock in page["locks"]])
        cursor = page["cursor"]
    return found


async def test_lists_cover_the_set(shards, via):
    api = via(0)
    # One shard has a long run of names, more than it is asked for at once.
    run = [f"list/m{{{shards.name_on(2)}}}{n:02}" for n in range(45)]
    names = [f"list/{letter}{n}" for letter in "az" for n in range(10)] + run
    grants = await asyncio.gather(*(api.hold(name, "lister") for name in names))
    grants += [await api.hold("list/b", "lister", shared=True) for _ in range(4)]
    every = sorted((grant["resourceId"], grant["lockToken"]) for grant in grants)
    oldest = [row for row in every if row[0] != "list/b" or row[1] == grants[-4]["lockToken"]]

    for limit in (9, 40):
        by_name = await pages(api, prefix="list/", limit=limit)
        holders = await pages(api, prefix="list/", show="holders", limit=limit)
        by_owner = await pages(api, owner="lister", show="holders", limit=limit)
        assert ([*chain(*by_name)], [*chain(*holders)]) == (oldest, every)
        assert sorted([*chain(*by_owner)]) == every
        assert {len(found[0]) for found in (by_name, holders, by_owner)} == {limit}
    one = [*chain(*await pages(api, prefix="list/", shard=1))]
    assert one == [row for row in oldest if shard_of(row[0], 3) == 1]


@pytest.mark.parametrize(
    ("path", "query", "field"),
    [
        ("/api/v1/locks", {"shard": "3"}, "shard"),
        ("/api/v1/locks", {"owner": "me", "cursor": "7:a"}, "cursor"),
        ("/api/v1/watch", {"prefix": "", "shard": "-1"}, "shard"),
        ("/api/v1/audit", {"from": "5"}, "from"),
        ("/statusz", {"shard": "one"}, "shard"),
    ],
)
async def test_a_wrong_shard_or_cursor_is_named(via, path, query, field):
    problem = await via(0).get("Problem", path, **query)

    assert (problem["status"], problem["field"]) == (400, field)


async def test_a_watch_covers_the_set_and_resumes_on_any_node(shards, via):
    before, during, after = (shards.names(f"watch/{stem}") for stem in "abc")
    grants = [await via(0).hold(name) for name in before]

    async with via(0).watch(prefix="watch/") as events:
        first, *holders, _ = await events.through("synced")
        assert (first, sorted(holders)) == (
            ("reset", "start"),
            [("holder", n) for n in sorted(before)],
        )
        for name in during:
            await via(1).hold(name)
            assert await events.through("granted") == [("granted", name)]
    for name in after:
        await via(1).hold(name)
    async with via(2).watch(prefix="watch/", last_id=events.last_id) as resumed:
        missed = [event for _ in after for event in await resumed.through("granted")]
    assert sorted(missed) == [("granted", name) for name in sorted(after)]

    # One shard cannot resume. The reader forgets all holders, so it must get those of every shard.
    await via(0).post("release", grants[0])
    parts = resumed.last_id.split(",")
    for last_id in (",".join([parts[0], "other:5:0", parts[2]]), parts[0]):
        async with via(0).watch(prefix="watch/", last_id=last_id) as reset:
            seen = await reset.through("synced")
        holders = seen[seen.index(("reset", "unknown")) + 1 : -1]
        assert sorted(holders) == [("holder", n) for n in sorted(before[1:] + during + after)]


async def test_audit_queries_merge_the_shards_by_time(shards, via):
    api, names = via(0), [name for stem in "abc" for name in shards.names(f"audit/{stem}")]
    for name in names:
        await api.hold(name)

    async def read(path):
        records = []
        while path:
            page = await api.get("Records", path)
            records, path = records + page["records"], page["next"]
        return records, page

    query = "/api/v1/audit?prefix=audit/&limit=2"
    await until(lambda: read(query), lambda found: len(found[0]) >= len(names))
    records, last = await read(query)
    assert [(r["resource"], r["shard"]) for r in records] == [(n, shard_of(n, 3)) for n in names]
    assert [(part["shard"], part["oldest"]["index"]) for part in last["shards"]] == [
        (n, 1) for n in range(3)
    ]

    await api.hold(late := shards.name_on(2, "audit/late"))
    newer, _ = await until(lambda: read(f"{query}&from={last['nextFrom']}"), lambda found: found[0])
    assert [record["resource"] for record in newer] == [late]
    of_name, page = await read(f"/api/v1/audit?resource={names[1]}")
    assert ([r["principal"] for r in of_name], page["spans"]) == (
        ["ops"],
        page["shards"][0]["spans"],
    )
    assert [r["resource"] for r in (await read(f"{query}&shard=1"))[0]] == names[1::3]


async def test_status_shows_the_shard_that_is_asked_for(shards, via):
    for number, shard in enumerate(shards.shards):
        status = await via(0).get("Status", "/statusz", shard=number)

        assert (status["shard"], status["members"][0]["peer_address"]) == (number, shard.peer(1))


def test_an_old_gateway_needs_a_members_certificate_and_the_right_ids(shards):
    shard = shards.shards[1]
    status = shard.status(1)

    def why(tls, *ids):
        with connect(shard.peer(1), tls=tls, timeout_s=HANG_S) as sock:
            sock.sendall(framed(RouteAsk(*ids)))
            return decode(receive(sock, int.from_bytes(receive(sock, 4))), RouteAnswer).why

    assert why(shard.tls, status.cluster_id, status.set_id) == ""
    assert "cluster id mismatch" in why(shard.tls, "other", status.set_id)
    assert "set id mismatch" in why(shard.tls, status.cluster_id, "other")
    with pytest.raises(OSError):
        why(shards.carol, status.cluster_id, status.set_id)
